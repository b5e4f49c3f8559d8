"""A proxy that accepts each connection before it knows whether the process behind it lives."""

import asyncio
import sys
from contextlib import closing, suppress


async def copy(reader, writer):
    with closing(writer), suppress(OSError):
        while data := await reader.read(65536):
            writer.write(data)


async def main(host, outer, inner):
    async def forward(reader, writer):
        with closing(writer), suppress(OSError):
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", inner)
            await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

    await (await asyncio.start_server(forward, host, outer)).serve_forever()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
