"""A member that prints how its cluster changes. Start it in several terminals:

python examples/follow_views.py 127.0.0.1:7400
python examples/follow_views.py 127.0.0.1:0 127.0.0.1:7400
"""

import asyncio
import os
import sys
from functools import partial

import rapid

say = partial(print, flush=True)  # behind a pipe, Python would hold the lines back


async def main(listen: str, *seeds: str) -> None:
    async with rapid.Cluster(listen, seeds=seeds, metadata={"example": "follow_views"}) as cluster:
        say(f"I am {cluster.endpoint}; Ctrl-C to leave")
        try:
            async for change in cluster.changes():
                match change:
                    case rapid.ViewChange(view, joined, removed, updated):
                        say(f"view {view.version} of {view.cluster_id[:8]}: {view.size} members")
                        for member in joined:
                            say(f"  + {member.endpoint} {dict(member.metadata)}")
                        for removal in removed:
                            say(f"  - {removal.endpoint} {'left' if removal.left else 'failed'}")
                        for member in updated:
                            say(f"  = {member.endpoint} {dict(member.metadata)}")
                    case rapid.QuorumLost():
                        say("too many members are silent: do not rely on this view")
                    case other:
                        say(other)
        except asyncio.CancelledError:
            await cluster.leave()  # Ctrl-C: say goodbye instead of being found dead
            raise


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    try:
        asyncio.run(main(*sys.argv[1:]))
    except KeyboardInterrupt:
        pass
    except BrokenPipeError:  # the reader has exited, as `head` does, and the member has left
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        sys.exit(1)
    except rapid.RapidError as problem:
        sys.exit(f"{problem}")
