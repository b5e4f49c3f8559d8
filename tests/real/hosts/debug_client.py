"""An editor's side of the Debug Adapter Protocol."""

import json
from itertools import count


class DebugClient:
    def __init__(self, stream):
        self._stream, self._numbers = stream, count(1)

    def send(self, command, **arguments):
        body = {"seq": next(self._numbers), "type": "request", "command": command, "arguments": arguments}
        data = json.dumps(body).encode()
        self._stream.write(b"Content-Length: %d\r\n\r\n%s" % (len(data), data))
        self._stream.flush()

    def wait_for(self, name):
        """Return the body of the next event or response of this name."""
        while True:
            size = int(self._stream.readline().split()[1])
            message = json.loads(self._stream.read(size + 2))
            assert message.get("success", True), message
            if name in (message.get("event"), message.get("command")):
                return message.get("body")

    def attach(self):
        self.send("initialize", adapterID="python", pathFormat="path")
        self.wait_for("initialize")
        self.send("attach", justMyCode=False)
        self.wait_for("initialized")
        self.send("configurationDone")
        self.wait_for("attach")
