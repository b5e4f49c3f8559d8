"""One member of a casty cluster as a process; the contract is in ../README.md."""

import asyncio
import signal

from casty import ActorSystem, Cluster, MemberChanged

from benchmarks.peers.contract import Printer, exit_on_signals, parser
from rapid._tools.bench.embedded.contract import begin


class ViewObserver:
    """Prints the view at each change. A member counts until it is declared dead or has left."""

    def __init__(self, me: str, printer: Printer) -> None:
        self._me = me
        self._printer = printer
        # by address and incarnation, because the news of an end may follow that of a restart
        self._nodes: set[tuple[str, object]] = set()
        self._printed: set[str] = set()

    def wants(self, kind: type, /) -> bool:
        return kind is MemberChanged

    def __call__(self, event: MemberChanged, /) -> None:
        node = (event.node.address, event.node.incarnation)
        if event.status in ("dead", "left"):
            self._nodes.discard(node)
        else:
            self._nodes.add(node)
        self.print_changed_view()

    def print_changed_view(self) -> None:
        members = {self._me} | {address for address, _ in self._nodes}
        if members != self._printed:
            self._printed = members
            self._printer.view(members)


async def run(listen: str, seeds: list[str], printer: Printer) -> None:
    """Be a member with the default settings until SIGTERM or SIGINT, and then leave."""
    observer = ViewObserver(listen, printer)
    async with ActorSystem(cluster=Cluster(bind=listen, seeds=tuple(seeds)), observer=observer):
        stopping = asyncio.Event()
        for number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, stopping.set)
        observer.print_changed_view()
        await stopping.wait()


def main() -> None:
    options = parser("One member of a casty cluster.").parse_args()
    exit_on_signals()
    printer = Printer(with_members=not options.no_members)
    # casty binds its port when it joins, so binding counts as join time
    printer.listening()
    begin(options)
    asyncio.run(run(options.listen, options.seed, printer))


if __name__ == "__main__":
    main()
