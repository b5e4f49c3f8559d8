"""A join that must time out for a certain cause, on a machine of any speed."""

import re

import pytest

import rapid

JOIN_TIMEOUTS = (0.7, 4.0, 20.0)


async def fail_to_join(listen, cause, settings=(), **options):
    """Return the ``JoinError`` of a new member, whose text must match the pattern ``cause``.

    On a busy machine a short ``join_timeout`` ends before the cause has arrived. Then the next member waits
    longer. A member that is admitted fails the test at once.
    """
    for seconds in JOIN_TIMEOUTS:
        given = rapid.Settings.local(join_timeout=seconds, **dict(settings))
        with pytest.raises(rapid.JoinError) as failure:
            async with rapid.Cluster(listen, settings=given, **{"bootstrap_expect": 1, **options}):
                pass
        if re.search(cause, str(failure.value)):
            break
    failure.match(cause)
    return failure.value
