"""The cache example, with a self-check that fails while the file ``sick`` exists, and a page of its state."""

import asyncio
import sys
from functools import partial
from pathlib import Path
from unittest.mock import patch

from aiohttp import web

import rapid
from examples import cache


def create_app(replica, create=cache.create_app):
    async def show(request):
        values = {key: entry.value for key, entry in replica.entries.items()}
        ring = cache.ring_of(replica.view)
        return web.json_response({"size": replica.view.size, "ring": len(ring.members), "values": values})

    app = create(replica)
    app.router.add_get("/test/state", show)
    return app


if __name__ == "__main__":
    checked = partial(rapid.Cluster, self_check=lambda: not Path("sick").exists())
    with patch.object(rapid, "Cluster", checked), patch.object(cache, "create_app", create_app):
        sys.exit(asyncio.run(cache.main(*sys.argv[1:])))
