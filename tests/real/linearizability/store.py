"""A store of registers that refuses old fencing tokens. Its Unix socket is reachable in every partition."""

import asyncio
import json
from contextlib import closing

from rapid import FencingToken


class Store:
    def __init__(self) -> None:
        self.registers: dict[int, tuple[FencingToken, str]] = {}

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            if not (line := await reader.readline()).endswith(b"\n"):
                return
            shard, text, write = json.loads(line)
            token = FencingToken.parse(text)
            newest, value = self.registers.get(shard, (token, ""))
            if token < newest:
                return
            self.registers[shard] = token, write or value
            writer.write(value.encode() + b"\n")


async def access(path: str, shard: int, token: FencingToken, write: str) -> str:
    """Return a register's value, fence out older tokens, and write the register unless ``write`` is empty."""
    reader, writer = await asyncio.open_unix_connection(path)
    with closing(writer):
        writer.write(json.dumps([shard, str(token), write]).encode() + b"\n")
        if not (line := await reader.readline()):
            raise PermissionError(f"the store has seen a newer token than {token}")
        return line.decode().rstrip("\n")
