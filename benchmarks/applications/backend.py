"""A backend's web server. Its cluster member is a separate process."""

import asyncio
import sys

from benchmarks.peers.contract import exit_with_stdin, report


async def main(http: str) -> None:
    from examples.service_discovery.backend import serve

    server = await serve(http)
    report("listening")
    async with server:
        await server.serve_forever()


if __name__ == "__main__":
    exit_with_stdin()
    asyncio.run(main(sys.argv[1]))
