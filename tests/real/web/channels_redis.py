"""Runs the tests of channels_redis's pub/sub layer against RapidChannelLayer.

    python -m tests.real.web.channels_redis [REPOSITORY]

They are only in its repository, which is cloned to a temporary directory. Nothing of it is changed: the
modules that the tests import are replaced.
"""

import subprocess
import sys
import tempfile
from pathlib import Path
from types import ModuleType

import pytest

REPOSITORY = "https://github.com/django/channels_redis"
NOT_APPLICABLE = {
    "test_layer_close": "a named channel",
    "test_receive_on_non_owned_general_channel": "a named channel",
    "test_loop_instance_channel_layer_reference": "internals",
    "test_serialize": "internals",
    "test_deserialize": "internals",
    "test_multi_event_loop_garbage_collection": "internals",
    "test_auto_reconnect": "internals",
}


class Plugin:
    def __init__(self, directory):
        self.directory, self.layers = directory, []

    def create_layer(self, hosts):
        from rapid.integrations.channels import RapidChannelLayer

        self.layers.append(RapidChannelLayer(self.directory))
        return self.layers[-1]

    def pytest_configure(self):
        for name in ("channels_redis", "channels_redis.pubsub", "channels_redis.utils"):
            module = sys.modules[name] = ModuleType(name)
            vars(module).update(RedisPubSubChannelLayer=self.create_layer, _close_redis=None)

    def pytest_collection_modifyitems(self, items):
        for item in items:
            if item.name in NOT_APPLICABLE:
                item.add_marker(pytest.mark.skip(f"it needs {NOT_APPLICABLE[item.name]}"))

    def pytest_runtest_logfinish(self):
        from asgiref.sync import async_to_sync

        while self.layers:
            async_to_sync(self.layers.pop().close)()


def main(repository=REPOSITORY):
    with tempfile.TemporaryDirectory() as folder:
        clone = Path(folder, "clone")
        subprocess.run(["git", "clone", "--quiet", repository, clone], check=True)
        (empty := Path(folder, "pytest.ini")).touch()
        options = ["-c", str(empty), "--noconftest", "--asyncio-mode=auto", "--import-mode=importlib", "-q"]
        return pytest.main([*options, str(clone / "tests/test_pubsub.py")], [Plugin(Path(folder, "members"))])


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
