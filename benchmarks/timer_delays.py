"""How late do the timers of idle members fire? The yardstick in tests/virtual/availability uses these
quantiles.
"""

import asyncio
from concurrent.futures import ProcessPoolExecutor
from itertools import chain, repeat
from unittest.mock import patch

import rapid
from rapid._tools.bench.addresses import free_addresses
from rapid.detection.delays import Delays

SIZE, SECONDS = 20, 60.0


async def listen(address: str, seed: str) -> list[float]:
    async with rapid.Cluster(address, seeds=[seed]) as cluster:
        await cluster.wait_for(SIZE, timeout=60)
        with patch.object(Delays, "on_timer", autospec=True, side_effect=Delays.on_timer) as timers:
            await asyncio.sleep(SECONDS)
    return [max(0.0, now - due) for (_, due, now), _ in timers.call_args_list]


def run_member(address: str, seed: str) -> list[float]:
    return asyncio.run(listen(address, seed))


def main() -> None:
    addresses = free_addresses(SIZE)
    with ProcessPoolExecutor(SIZE) as pool:
        delays = sorted(chain.from_iterable(pool.map(run_member, addresses, repeat(addresses[0]))))
    print(f"{len(delays)} timers")
    for quantile in 0.5, 0.9, 0.99, 0.999, 1.0:
        print(f"{quantile:6}: {1000 * delays[round(quantile * (len(delays) - 1))]:.1f} ms")


if __name__ == "__main__":
    main()
