"""Receives what the real exporters send, on loopback, and keeps the names of spans and errors."""

import io
import json
import socket
import ssl
import threading
import zlib
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple
from urllib.parse import parse_qs, urlsplit

import msgpack
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

from rapid._base.grpc_import import grpc
from tests.support.processes import run_command

NEW_RELIC_ANSWERS = {
    "preconnect": {"redirect_host": "127.0.0.1"},
    "connect": {
        "agent_run_id": "1",
        "account_id": "1",
        "trusted_account_key": "1",
        "primary_application_id": "1",
        "sampling_target": 100_000,
        "event_harvest_config": {
            "report_period_ms": 500,
            "harvest_limits": {"span_event_data": 10_000, "error_event_data": 100},
        },
    },
}


def find_fields(message, number, *below):
    """Yield the values at a path of field numbers in a message of protobuf."""
    for field in UnknownFieldSet(Empty.FromString(message)):
        if field.field_number == number:
            yield from find_fields(field.data, *below) if below else [field.data]


def find_attributes(message, number):
    """Return the texts among the attributes of OTLP at a field number."""
    return {
        next(find_fields(one, 1)).decode(): next(find_fields(one, 2, 1), b"").decode()
        for one in find_fields(message, number)
    }


class Report(NamedTuple):
    """An exception, as Sentry or OpenTelemetry shows it."""

    message: str
    user: str | None
    name: str | None
    trace: str | None
    body: object = None


class Collector:
    def __init__(self):
        self.spans = []
        self.errors = []
        self.reports = []
        self.addresses = {}

    def add(self, name, failed=False):
        self.spans.append(name)
        if failed:
            self.errors.append(name)

    def receive(self, url, body):
        """Read one request, and return the answer."""
        if url.path == "/v1/traces":
            self.read_otlp(body)
        elif url.path == "/api/1/envelope/":
            self.read_sentry(io.BytesIO(body))
        elif url.path == "/v0.4/traces":
            for trace in msgpack.unpackb(body):
                for span in trace:
                    self.add(span["resource"], span.get("error"))
        elif url.path == "/intake/v2/events":
            self.read_elastic(body)
        elif url.path == "/agent_listener/invoke_raw_method":
            return self.read_new_relic(parse_qs(url.query)["method"][0], json.loads(body))
        return {"version": "8.15.0", "rate_by_service": {}}

    def read_otlp(self, body, context=None):
        for span in find_fields(body, 1, 2, 2):  # resource_spans, scope_spans, spans
            (name,), status = find_fields(span, 5), find_fields(span, 15, 3)
            # not every name has the route, but the attributes have the path
            paths = {text for text in find_fields(span, 9, 2, 1) if text.startswith(b"/")}
            self.add(b" ".join([name, *sorted(paths)]).decode(), 2 in status)
            user, trace = find_attributes(span, 9).get("user.id"), next(find_fields(span, 1)).hex()
            for event in find_fields(span, 11):
                if message := find_attributes(event, 3).get("exception.message"):
                    self.reports.append(Report(message, user, name.decode(), trace))
        return b""

    def read_sentry(self, envelope):
        envelope.readline()
        for line in envelope:
            header = json.loads(line)
            item = envelope.read(header["length"] + 1)
            if header["type"] == "span":
                for span in json.loads(item)["items"]:
                    self.add(span["name"], span["status"] == "error")
            elif header["type"] == "event":
                event = json.loads(item)
                raised = [(one["type"], one["value"]) for one in event.get("exception", {}).get("values", ())]
                self.errors.append(str(raised or event.get("logentry")))
                user, trace = event.get("user", {}).get("id"), event["contexts"]["trace"]["trace_id"]
                body = event.get("request", {}).get("data")
                self.reports += [
                    Report(text, user, event.get("transaction"), trace, body) for _, text in raised
                ]

    def read_elastic(self, body):
        for line in body.splitlines():
            ((kind, event),) = json.loads(line).items()
            if kind in ("span", "transaction"):
                self.add(event["name"], kind == "span" and event.get("outcome") == "failure")
            elif kind == "error":
                self.errors.append((event.get("exception") or event["log"])["message"])

    def read_new_relic(self, method, payload):
        if method == "span_event_data":
            self.spans += [event[0]["name"] for event in payload[2]]
        elif method == "error_event_data":
            self.errors += [event[0]["error.message"] for event in payload[2]]
        return {"return_value": NEW_RELIC_ANSWERS.get(method)}


class Handler(BaseHTTPRequestHandler):
    def answer(self):
        length = int(self.headers.get("Content-Length", 0))
        body, answer = self.rfile.read(length), {}
        if len(body) < length:
            return  # the sender was killed
        try:
            if self.headers.get("Content-Encoding") in ("gzip", "deflate"):
                body = zlib.decompress(body, zlib.MAX_WBITS | 32)
            answer = self.server.collector.receive(urlsplit(self.path), body)
        except Exception as error:
            self.server.collector.errors.append(f"cannot read {self.path}: {error!r}")
        data = b"" if self.path == "/v1/traces" else json.dumps(answer).encode()
        with suppress(OSError):
            self.send_response(200)
            self.send_header("Content-Length", str(len(data)))
            self.end_headers()
            self.wfile.write(data)

    do_GET = do_POST = do_PUT = answer  # noqa: N815 - http.server needs these names

    def log_message(self, *_):
        pass


@contextmanager
def serve_http(collector, tls=None):
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.collector = collector
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


@contextmanager
def serve_grpc(collector):
    methods = {"Export": grpc.unary_unary_rpc_method_handler(collector.read_otlp)}
    service = grpc.method_handlers_generic_handler(
        "opentelemetry.proto.collector.trace.v1.TraceService", methods
    )
    with ThreadPoolExecutor(1) as pool:
        server = grpc.server(pool, [service])
        port = server.add_insecure_port("127.0.0.1:0")
        server.start()
        try:
            yield port
        finally:
            server.stop(None).wait()


@contextmanager
def collecting(folder):
    """Yield a collector that listens for all exporters. New Relic's needs TLS."""
    command = (
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=collector"
        " -addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out certificate.pem"
    )
    run_command(*command.split(), cwd=folder)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(folder / "certificate.pem", folder / "key.pem")
    collector = Collector()
    with ExitStack() as stack, socket.socket(type=socket.SOCK_DGRAM) as udp:
        udp.bind(("127.0.0.1", 0))
        collector.addresses = {
            "http": f"127.0.0.1:{stack.enter_context(serve_http(collector))}",
            "grpc": f"127.0.0.1:{stack.enter_context(serve_grpc(collector))}",
            "udp": f"127.0.0.1:{udp.getsockname()[1]}",
            "https_port": stack.enter_context(serve_http(collector, tls)),
            "certificate": folder / "certificate.pem",
        }
        yield collector
