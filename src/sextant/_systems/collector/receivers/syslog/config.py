"""Configuration of the ``syslog`` receiver."""

import logging
from collections.abc import Mapping
from typing import Any, Final

import msgspec

from sextant._systems.collector.component import Config, Duration, Section
from sextant._systems.collector.exporterhelper.config import RetryConfig
from sextant._systems.collector.net.config import ServerTLSConfig
from sextant._systems.collector.net.listeners import host_and_port
from sextant._systems.collector.receivers.stanza.operators.base import template
from sextant._systems.collector.receivers.stanza.operators.parser_config import SyslogSettings
from sextant._systems.collector.receivers.stanza.outputs.config import Operators
from sextant._systems.collector.receivers.stanza.pipeline import LogPipeline
from sextant._systems.collector.receivers.stanza.sizes import ByteSize
from sextant._systems.collector.receivers.stanza.splitter import Multiline, Splitter

_LEAST_LOG_BYTES: Final = 64 << 10


class InputConfig(Config, frozen=True):
    """Settings common to the TCP and UDP inputs."""

    listen_address: str = ""
    add_attributes: bool = False
    one_log_per_packet: bool = False
    encoding: str = "utf-8"
    multiline: Multiline = Multiline()
    preserve_leading_whitespaces: bool = False
    preserve_trailing_whitespaces: bool = False

    def __post_init__(self) -> None:
        if not self.listen_address:
            raise ValueError("missing required parameter 'listen_address'")
        host_and_port(self.listen_address)
        self.splitter()

    def splitter(self, trailer: str | None = None) -> Splitter:
        """Return the message splitter. A message ends at a line end, and at the ``trailer``: ``LF`` or ``NUL``.

        Raises:
            ValueError: the encoding is unknown.

        """
        return Splitter(
            self.encoding,
            self.multiline,
            keeps_leading=self.preserve_leading_whitespaces,
            keeps_trailing=self.preserve_trailing_whitespaces,
            trailer="\0" if trailer == "NUL" else "",
        )


class TCPConfig(InputConfig, frozen=True):
    """Settings of the syslog TCP input. A ``max_connections`` or ``connection_idle_timeout`` of 0 means no limit."""

    max_log_size: ByteSize = ByteSize(1 << 20)
    tls: ServerTLSConfig | None = None
    max_connections: int = 0
    connection_idle_timeout: Duration = Duration(0)

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.max_log_size < _LEAST_LOG_BYTES:
            raise ValueError(
                f"invalid value for parameter 'max_log_size', must be equal to or greater than {_LEAST_LOG_BYTES} bytes"
            )
        if self.max_connections < 0:
            raise ValueError("invalid value for parameter 'max_connections', must be greater than or equal to 0")


class UDPConfig(InputConfig, frozen=True):
    """Settings of the syslog UDP input. ``async`` and ``resolve_names`` are accepted, but names are never looked up."""

    resolve_names: bool = True
    async_: dict[str, int] = msgspec.field(name="async", default_factory=dict)


class SyslogConfig(SyslogSettings, frozen=True):
    """Configuration of the ``syslog`` receiver: parser settings, a TCP or UDP input, and the common log keys."""

    tcp: Section[TCPConfig] = None
    udp: Section[UDPConfig] = None
    on_error: str = "send"
    attributes: dict[str, str] = msgspec.field(default_factory=dict)
    resource: dict[str, str] = msgspec.field(default_factory=dict)
    operators: Operators = msgspec.field(default_factory=list)
    storage: str | None = None
    retry_on_failure: RetryConfig = RetryConfig(
        enabled=False, initial_interval=Duration(1), max_interval=Duration(30), max_elapsed_time=Duration(300)
    )

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.tcp is None and self.udp is None:
            raise ValueError("need tcp config or udp config")
        is_framed = self.enable_octet_counting or self.non_transparent_framing_trailer is not None
        if self.tcp is None and is_framed:
            raise ValueError("octet_counting and non_transparent_framing is not compatible with UDP")
        self.pipeline(logging.getLogger("sextant.telemetry.receivers.syslog.config"), warns=False)
        for value in (*self.attributes.values(), *self.resource.values()):
            template(value)

    def pipeline(self, logger: logging.Logger, *, warns: bool = True) -> LogPipeline:
        """Build the operator pipeline: the syslog parser, followed by the configured operators.

        Raises:
            ValueError: an operator's configuration is invalid.

        """
        own: Mapping[str, Any] = {
            name: getattr(self, name)
            for name in SyslogSettings.__struct_fields__
            if getattr(self, name) not in (None, "", False, 0)
        }
        return LogPipeline(
            [{"type": "syslog_parser", "on_error": self.on_error, **own}, *self.operators], logger, warns=warns
        )
