"""A member with an exclusive job. It holds its GIL for the seconds that each line of its input gives."""

import asyncio
import ctypes
import json
import sys

import rapid


async def main(plan):
    def say(*words):
        print(*words, flush=True)

    async def job(token):
        say("working")
        try:
            await asyncio.Future()
        finally:
            try:
                cluster.lease.check()
            except rapid.LeaseLost as error:
                say("interrupted:", error)

    tls = plan["secret"] and rapid.TLS.from_secret(plan["secret"])
    settings = rapid.Settings.local(**plan["settings"])
    async with (
        rapid.Cluster(plan["listen"], seeds=[plan["seed"]], settings=settings, tls=tls) as cluster,
        rapid.singleton(cluster, job, name=""),
    ):
        cluster.subscribe(lambda change: isinstance(change, rapid.Evicted) and say("evicted:", change.reason))
        while line := await asyncio.to_thread(sys.stdin.readline):
            ctypes.PyDLL(None).usleep(int(float(line) * 1e6))
            say("returned", "with a lease" if cluster.lease.valid else "without a lease")
            while not cluster.lease.valid:
                await cluster.lease.renewed()
            say("renewed")


asyncio.run(main(json.loads(sys.argv[1])))
