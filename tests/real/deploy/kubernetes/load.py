"""Stands in for kube-proxy and its clients: sends requests to the ready endpoints of the services."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException


class Load:
    """Counts from the moment at which the service first has an endpoint. No request is repeated."""

    def __init__(self, node):
        self.served = 0
        self.lost = []
        """The address and the reason of each failure. The address is None if no pod was ready."""
        self._node = node

    @contextmanager
    def running(self):
        stopping = threading.Event()

        def send():
            while not stopping.wait(0.1):
                self._send_round()

        with ThreadPoolExecutor() as threads:
            task = threads.submit(send)
            try:
                yield self
            finally:
                stopping.set()
                task.result()

    def _send_round(self):
        ready = [
            (endpoint["addresses"][0], one["ports"][0]["port"])
            for one in self._node.slices
            for endpoint in one["endpoints"] or ()
            if endpoint["conditions"]["ready"]
        ]
        if self.served and not ready:
            self.lost.append((None, "no endpoint"))
        for address, port in ready:
            try:
                with closing(HTTPConnection(address, port, timeout=10)) as connection:
                    connection.request("GET", "/")
                    if (status := connection.getresponse().status) != 200:
                        raise HTTPException(status)
                self.served += 1
            except (OSError, HTTPException) as error:
                self.lost.append((address, repr(error)))
