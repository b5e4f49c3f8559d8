"""The options of gRPC's servers and channels.

gRPC ignores options that it does not know, and some do less than their names say. So
tests/member/transport/test_grpc_options.py observes their effects, with the oldest and the newest grpcio.
"""

from rapid._member.transport.capacity import MAX_CONNECTIONS
from rapid.settings import Settings, stretch

type Options = list[tuple[str, int]]

RECEIVE_SLACK = 1024
"""Bytes by which a frame may exceed its limit before gRPC rejects it. Up to there, this library rejects and
counts it."""
HANDSHAKE_TIMEOUT = 20.0
"""Seconds that a new connection may take for the HTTP/2 handshake before it is closed."""
UNUSED_TIMEOUT = 30.0
"""Seconds after which a connection from a peer is closed when it has no stream; it may take twice as long.
gRPC wakes several threads at this interval for each connection, also for one that is in use."""
KEEPALIVE = 5.0
"""Seconds without data after which a connection to a peer is pinged, and seconds that the answer may take. So
a broken connection is found, and replaced once the link is healed, without waiting for TCP's timeouts."""
KEEPALIVE_INTERVALS = 2.5
"""Probe intervals before that ping, if they take longer. A reliable subject is probed in every second
interval, and pings in between would double an idle member's traffic."""
SERVER_KEEPALIVE = 60.0
"""Seconds without data after which a connection from a peer is pinged. A living peer pings earlier."""
SERVER_PING_TIMEOUT = 10.0
"""Seconds that a peer may take to answer the server's keepalive ping."""
CALL_FRAME = 1024 * 1024 + 4096
"""The most bytes in a frame of calls: 1 MiB, and room for headers. Each frame costs a dozen wake-ups of
threads, and reading a larger one would delay the protocol."""
CALL_WINDOW = 2 * CALL_FRAME
"""Bytes that a peer may send on a stream before this member has read them. At 30 ms that is 66 MB/s."""


def server_options(settings: Settings, connections: int) -> Options:
    """Return the options of a server that accepts this many connections."""
    return [
        # gRPC has one limit for all methods, so the streams of the protocol check their lower one themselves
        *_common_options(max(settings.message_limit, CALL_FRAME), SERVER_KEEPALIVE, SERVER_PING_TIMEOUT),
        ("grpc.so_reuseport", 0),
        ("grpc.http2.lookahead_bytes", CALL_WINDOW),
        # a peer needs one stream, and may open the next while it is closing the last
        ("grpc.max_concurrent_streams", 2),
        ("grpc.max_allowed_incoming_connections", connections),
        # by default gRPC cancels new streams once 1,000 wait for the interpreter, or one has waited for 30 s
        ("grpc.server.max_pending_requests", MAX_CONNECTIONS),
        ("grpc.server_max_unrequested_time_in_server", int(stretch(UNUSED_TIMEOUT, settings))),
        ("grpc.max_connection_idle_ms", _milliseconds(stretch(UNUSED_TIMEOUT, settings))),
        ("grpc.server_handshake_timeout_ms", _milliseconds(stretch(HANDSHAKE_TIMEOUT, settings))),
        # peers ping after some time without data, which gRPC must not treat as abuse
        ("grpc.http2.max_ping_strikes", 0),
        ("grpc.keepalive_permit_without_calls", 1),
    ]


def channel_options(settings: Settings, connect_timeout: float) -> Options:
    """Return the options of a channel to a peer."""
    keepalive = max(KEEPALIVE, KEEPALIVE_INTERVALS * settings.probe_interval)
    return _channel_options(settings.message_limit, connect_timeout, keepalive)


def call_channel_options(connect_timeout: float) -> Options:
    """Return the options of a channel that carries calls."""
    return [
        *_channel_options(CALL_FRAME, connect_timeout, KEEPALIVE),
        ("grpc.http2.lookahead_bytes", CALL_WINDOW),
    ]


def _channel_options(frame_limit: int, connect_timeout: float, keepalive: float) -> Options:
    return [
        *_common_options(frame_limit, keepalive, KEEPALIVE),
        # each channel has its own connection, and connects at once, without the backoff of an earlier one
        ("grpc.use_local_subchannel_pool", 1),
        ("grpc.enable_http_proxy", 0),
        ("grpc.initial_reconnect_backoff_ms", 100),
        # despite its name, this is the time that an attempt to connect may take
        ("grpc.min_reconnect_backoff_ms", _milliseconds(connect_timeout)),
        ("grpc.max_reconnect_backoff_ms", 1000),
        ("grpc.http2.max_pings_without_data", 0),
        ("grpc.enable_retries", 0),
    ]


def _common_options(frame_limit: int, keepalive: float, ping_timeout: float) -> Options:
    return [
        ("grpc.enable_channelz", 0),
        ("grpc.max_receive_message_length", RECEIVE_SLACK + frame_limit),
        ("grpc.max_send_message_length", frame_limit),
        # a fixed window bounds what gRPC buffers for each connection
        ("grpc.http2.bdp_probe", 0),
        ("grpc.keepalive_time_ms", _milliseconds(keepalive)),
        # The first timeout covers data that TCP could not deliver. An unanswered ping falls under the second,
        # which is a minute by default.
        ("grpc.keepalive_timeout_ms", _milliseconds(ping_timeout)),
        ("grpc.http2.ping_timeout_ms", _milliseconds(ping_timeout)),
    ]


def _milliseconds(seconds: float) -> int:
    return int(seconds * 1000)
