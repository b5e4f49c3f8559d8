"""Sets up the host that the argument names, and only then imports the story."""

import sys
from importlib import import_module


def tell(*arguments):
    import_module("story").tell(*arguments)


def gevent():
    import_module("gevent.monkey").patch_all()
    tell()


def gevent_with_threads():
    import_module("gevent.monkey").patch_all(thread=False)
    tell()


def eventlet():
    import_module("eventlet").monkey_patch(thread=False)
    tell()


def uvloop():
    import_module("uvloop").run(import_module("story").tell_async())


def freezegun():
    freeze_time = import_module("freezegun").freeze_time
    with freeze_time("2024-01-01"):
        import_module("story")
    tell(lambda: freeze_time("2024-01-01"))


def time_machine():
    tell(lambda: import_module("time_machine").travel("2124-01-01"))


def sentry():
    sdk, errors = import_module("sentry_sdk"), []

    class Transport(sdk.Transport):
        def capture_envelope(self, envelope):
            errors.extend(filter(None, [envelope.get_event()]))

    sdk.init("http://key@127.0.0.1/1", transport=Transport)
    tell()
    sdk.capture_message("planted")
    assert [error.get("message") for error in errors] == ["planted"], errors


def ipykernel():
    manager, client = import_module("jupyter_client.manager").start_new_kernel()
    try:
        client.execute_interactive("import story; await story.tell_async()")
    finally:
        client.stop_channels()
        manager.shutdown_kernel(now=True)


globals()[sys.argv[1]]()
