"""One member that uses ZooKeeper; ../README.md has the contract.

A member is an ephemeral node, and the view is the list of these nodes. ``--seed`` names a server.
``--listen`` is only the member's name: the process opens no port.
"""

from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import NodeExistsError, NoNodeError

from benchmarks.peers.contract import Printer, exit_on_signals, parser
from rapid._tools.bench.embedded.contract import begin, pause

MEMBERS = "/members"
CONNECT_TIMEOUT = 60.0


def register(client: KazooClient, name: str) -> None:
    """Create the member's node, replacing one that an earlier session left behind."""
    path = f"{MEMBERS}/{name}"
    while True:
        try:
            client.retry(client.create, path, ephemeral=True, makepath=True)
            return
        except NodeExistsError:
            found = client.retry(client.exists, path)
            if found is not None and found.ephemeralOwner == client.client_id[0]:
                # created by an attempt whose response was lost
                return
        try:
            client.retry(client.delete, path)
        except NoNodeError:
            continue  # its session has expired meanwhile


def keep_registered(client: KazooClient, name: str) -> None:
    """Recreate the node whenever its session is lost."""
    lost = False

    def state_changed(state: str) -> None:
        nonlocal lost
        if state == KazooState.LOST:
            lost = True
        elif state == KazooState.CONNECTED and lost:
            lost = False
            # a listener must not wait for the server
            client.handler.spawn(register, client, name)

    client.add_listener(state_changed)


def main() -> None:
    options = parser("One member by way of ZooKeeper.").parse_args()
    exit_on_signals()
    client = KazooClient(hosts=",".join(options.seed))
    try:
        client.start(timeout=CONNECT_TIMEOUT)
        printer = Printer(with_members=not options.no_members)
        printer.listening()
        begin(options)
        register(client, options.listen)
        keep_registered(client, options.listen)
        seen: list[str] = []

        def changed(names: list[str]) -> None:
            nonlocal seen
            if sorted(names) != seen:
                seen = sorted(names)
                printer.view(seen)

        client.ChildrenWatch(MEMBERS, changed)
        pause()
    finally:
        # closes the session, and the node goes with it
        client.stop()
        client.close()


if __name__ == "__main__":
    main()
