"""A service as the manual shows it: shards, locks, the admin application, and no logging configuration.

The argument is a JSON object with the arguments of ``rapid.Cluster``. The secret and the token come from the
environment.
"""

import asyncio
import json
import os
import sys

import rapid
from rapid.admin import Admin


async def work(*_):
    await asyncio.Event().wait()


async def main(**options):
    cluster = rapid.Cluster(**options)
    async with (
        Admin(cluster, token=os.environ["RAPID_ADMIN_TOKEN"]).serve("0.0.0.0:7480"),
        cluster,
        rapid.shards(cluster, 12, work, name="orders"),
        rapid.locks(cluster),
    ):
        await work()


if __name__ == "__main__":
    asyncio.run(main(**json.loads(sys.argv[1])))
