"""A service as the manual shows it: shards, locks, the admin application, and no logging configuration.

The argument is a JSON object with the arguments of ``rapid.Cluster``, and ``hold``: a lock that it takes and
never releases. The secret and the token come from the environment.
"""

import asyncio
import json
import os
import sys

import rapid
from rapid.admin import Admin


async def work(*_):
    await asyncio.Event().wait()


async def main(hold=None, **options):
    cluster = rapid.Cluster(**options)
    async with (
        Admin(cluster, token=os.environ["RAPID_ADMIN_TOKEN"]).serve("0.0.0.0:7480"),
        cluster,
        rapid.shards(cluster, 12, work, name="orders"),
        rapid.locks(cluster) as locks,
    ):
        if hold is not None:
            async with locks.hold(hold):
                await work()
        await work()


if __name__ == "__main__":
    asyncio.run(main(**json.loads(sys.argv[1])))
