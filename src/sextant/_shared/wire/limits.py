"""Limits on every size, count and duration that a peer controls."""

from dataclasses import dataclass

from sextant._shared.foundation.platform import limits

RESERVED_FILES = 256
MAX_OPEN_FILES = limits.MAX_OPEN_FILES
SESSION_PATIENCE_SECONDS = 4 * 3600.0
"""How long the client of an exec, attach or port-forward may leave output unread, as when a pager shows it."""
_USUAL_OPEN_FILES = 1024


@dataclass(frozen=True, slots=True)
class HeadLimits:
    """Limits on the start line and headers of a message."""

    target_bytes: int = 32 * 1024
    head_bytes: int = 64 * 1024
    fields: int = 256


@dataclass(frozen=True, slots=True)
class H2Limits:
    """Bounds of one HTTP/2 connection, for either side; times are seconds.

    A connection's memory is bounded by ``connection_window`` plus ``incomplete_message_bytes`` plus
    ``header_list_bytes`` per stream, plus ``unsent_bytes`` and the replies under way when that is reached.
    """

    concurrent_streams: int = 250
    """The maximum number of streams that are open or whose handler is still running. Further ones are refused."""
    stream_window: int = 1024 * 1024
    connection_window: int = 16 * 1024 * 1024
    """The connection-level flow control window: request bytes that may be buffered for handlers."""
    header_list_bytes: int = 64 * 1024
    header_fields: int = 256
    header_bomb_bytes: int = 1024 * 1024
    """The decoded header list size that closes the connection. Between the normal limit and this, the reply is 431."""
    header_block_bytes: int = 128 * 1024
    """The maximum encoded size of a header block, across all its frames."""
    continuation_frames: int = 16
    young_seconds: float = 1.0
    """A stream reset before it is this old and before its reply has begun counts as a rapid reset."""
    reset_burst: int = 200
    resets_per_second: float = 100.0
    idle_frame_burst: int = 1000
    idle_frames_per_second: float = 100.0
    """The rate limit for frames that make no progress: empty, unknown, on closed streams, or tiny window updates."""
    settings_per_minute: int = 50
    unsent_bytes: int = 64 * 1024 * 1024
    """The buffered response bytes beyond which the peer's new streams are refused."""
    incomplete_message_bytes: int = 64 * 1024 * 1024
    """Max bytes of incomplete gRPC messages over all streams; beyond it calls end with RESOURCE_EXHAUSTED."""
    unsent_answers: int = 500
    """The maximum number of unsent replies to PING, SETTINGS and stream errors, for a peer that does not read."""
    busy_ping_seconds: float = 5.0
    idle_ping_seconds: float = 20.0
    ping_strikes: int = 3
    """The number of PINGs tolerated that violate the minimum ping intervals with nothing sent in between."""
    keepalive_seconds: float | None = 30.0
    """The idle time after which a keepalive PING is sent; None disables it."""
    keepalive_timeout_seconds: float = 15.0
    max_age_seconds: float | None = None
    """The age at which a server gracefully closes a connection, so that clients rebalance."""
    max_age_grace_seconds: float | None = None
    """How long open streams may then take before the connection is cut."""
    max_idle_seconds: float | None = None
    """How long a server keeps a connection without streams. PINGs do not prolong it."""
    pings_without_streams: bool = False
    """Whether a client sends keepalive PINGs on an idle connection too."""


@dataclass(frozen=True, slots=True)
class Limits:
    """The size, count and time limits of one HTTP server. Times are in seconds."""

    head: HeadLimits = HeadLimits()
    h2: H2Limits = H2Limits()
    http2: bool = True
    """Whether the server accepts HTTP/2 from clients that choose it."""
    handshakes_per_second: float = 500.0
    """The rate limit and burst size for accepting TLS connections. Further ones wait in the listen backlog."""
    read_ahead_bytes: int = 64 * 1024
    """Unread input of one connection beyond which the server stops reading from it."""
    discarded_body_bytes: int = 256 * 1024
    """The maximum unread request body that is discarded in order to reuse the connection."""
    stream_pending_bytes: int = 4 * 1024 * 1024
    """The maximum buffered output of a stream. Beyond it, the next write aborts the stream."""
    websocket_message_bytes: int = 16 * 1024 * 1024
    header_seconds: float = 10.0
    idle_seconds: float = 300.0
    body_seconds: float = 10.0
    """How long a handler waits for body bytes in total, plus a second per KiB that did arrive."""
    stall_seconds: float = 30.0
    """How long a peer may refuse to read pending output before it counts as stalled."""
    handshake_seconds: float = 10.0
    linger_seconds: float = 1.0
    """How long to wait for more input to discard after a final response, so that no TCP reset destroys it."""
    drain_seconds: float = 5.0
    resolution_seconds: float = 0.25
    """The timer resolution: how late a timeout may fire."""
    connections: int | None = None
    """The server's connection limit. None uses the process's open file limit, less up to 256 for other uses.

    A soft limit below 1024 is raised first.
    """
    connections_per_peer: int = 1000
    """The connection limit per remote address. Unix and loopback peers count only towards ``connections``."""
    keeps_tls_buffers: bool = True
    """Whether a TLS connection keeps its buffers while idle. That saves system calls, and costs up to 600 KB each."""
    max_linger_seconds: float = 30.0
    """How long input is discarded after a final HTTP/1.1 response while the peer keeps sending."""

    def max_connections(self) -> int:
        if self.connections is not None:
            return self.connections
        files = limits.open_files()
        if files < _USUAL_OPEN_FILES:  # macOS starts a process with 256
            files = raise_open_files()
        return files - min(RESERVED_FILES, files // 2)


@dataclass(frozen=True, slots=True)
class ClientLimits:
    """The size, count and time limits of one HTTP client. Times are in seconds."""

    head: HeadLimits = HeadLimits(head_bytes=256 * 1024, fields=1024)
    h2: H2Limits = H2Limits(header_list_bytes=256 * 1024, header_fields=1024)
    connections: int = 256
    """The maximum number of open connections. Further requests wait for one."""
    h2_connections: int = 8
    """The maximum number of HTTP/2 connections. Another is opened when the others have no free streams."""
    idle_connections: int = 32
    idle_seconds: float = 90.0
    connect_seconds: float = 30.0
    read_ahead_bytes: int = 256 * 1024
    response_bytes: int = 512 * 1024 * 1024
    """The maximum size of a response body read by ``request``. ``stream`` has no limit."""
    websocket_message_bytes: int = 16 * 1024 * 1024
    lenient_responses: bool = False
    """Whether to accept the malformed HTTP/1.1 responses that Go's client accepts. Only scrapes do."""


def raise_open_files(wanted: int = MAX_OPEN_FILES) -> int:
    """Raise the soft limit of open files towards ``wanted`` and return it. Called at process start."""
    return limits.raise_open_files(wanted)
