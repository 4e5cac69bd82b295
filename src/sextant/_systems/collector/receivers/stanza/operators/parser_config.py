"""The settings of parser operators and of their blocks."""

from collections.abc import Mapping
from datetime import UTC
from typing import Any, Final, Literal

import msgspec

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.collector.component import Config, Section
from sextant._systems.collector.ottl.functions.gotime import go_layout
from sextant._systems.collector.ottl.functions.zones import default_zone
from sextant._systems.collector.receivers.stanza.fields import Field, RootableField
from sextant._systems.collector.receivers.stanza.operators.config import OperatorConfig
from sextant._systems.collector.receivers.stanza.operators.severity import SeverityBlock
from sextant._systems.collector.receivers.stanza.sizes import ByteSize
from sextant._systems.collector.receivers.stanza.syslog import Syslog
from sextant._systems.collector.receivers.stanza.times import ReadTime, by_epoch, by_layout, read_native, zone
from sextant._systems.collector.receivers.stanza.tolerance import TolerantConfig

_COMMON: Final = ("type", "id", "output", "on_error", "if")
_TRAILERS: Final = {None: "", "LF": "\n", "NUL": "\0"}
_PROTOCOLS: Final = ("rfc3164", "rfc5424", "none")


class TimeBlock(TolerantConfig, frozen=True):
    """The ``timestamp`` block: the source field and its layout."""

    parse_from: Field | None = None
    layout: str = ""
    layout_type: str = "strptime"
    location: str = ""
    time_zone_locations: dict[str, str] = msgspec.field(default_factory=dict)
    drop_field: bool = False

    def __post_init__(self) -> None:
        self.reader()

    def reader(self) -> ReadTime:
        """Return the timestamp parser.

        Raises:
            ValueError: the layout, or a time zone, is unknown.

        """
        if self.parse_from is None:
            raise ValueError("missing required parameter 'parse_from'")
        if self.layout_type == "native":
            return read_native
        if not self.layout:
            raise ValueError("missing required configuration parameter `layout`")
        if self.layout_type == "epoch":
            return by_epoch(self.layout)
        if self.layout_type not in {"", "strptime", "gotime"}:
            raise ValueError(
                f"unsupported layout_type {self.layout_type}: valid values are 'strptime', 'gotime', and 'epoch'"
            )
        is_go = self.layout_type == "gotime"
        if self.time_zone_locations and ("MST" if is_go else "%Z") not in self.layout:
            raise ValueError(
                "'time_zone_locations' requires the layout to contain a timezone abbreviation directive"
                f' (%Z for strptime / MST for gotime), but layout "{self.layout}" has none'
            )
        others = {name: zone(value, UTC) for name, value in self.time_zone_locations.items()}
        layout = go_layout(self.layout) if is_go else self.layout
        return by_layout(layout, zone(self.location, default_zone(self.layout)), others)


class FieldBlock(TolerantConfig, frozen=True):
    """A block that only names a source field."""

    parse_from: Field | None = None


class TraceBlock(TolerantConfig, frozen=True):
    """The ``trace`` block: the fields that hold the hexadecimal trace and span IDs."""

    trace_id: Section[FieldBlock] = None
    span_id: Section[FieldBlock] = None
    trace_flags: Section[FieldBlock] = None


class ParserConfig(OperatorConfig, frozen=True):
    """Settings common to parsers: the source field, the destination field and the embedded blocks."""

    parse_from: Field = Field("body")
    parse_to: RootableField = RootableField("attributes")
    body: Field | None = None
    drop_field: bool = False
    timestamp: TimeBlock | None = None
    severity: SeverityBlock | None = None
    trace: TraceBlock | None = None
    scope_name: FieldBlock | None = None

    def __post_init__(self) -> None:
        super().__post_init__()
        if self.body is not None and self.parse_to == Field("body"):
            raise ValueError("`parse_to: body` not allowed when `body` is configured")


class JsonParserConfig(ParserConfig, frozen=True):
    """Configuration of ``json_parser``. All numbers become floats unless ``parse_ints`` is true."""

    parse_ints: bool = False


class RegexParserConfig(ParserConfig, frozen=True):
    """Configuration of ``regex_parser``. The pattern must have named groups."""

    regex: str = ""
    cache: dict[str, int] | None = None

    def __post_init__(self) -> None:
        super().__post_init__()
        if not self.regex:
            raise ValueError("missing required field 'regex'")
        try:
            names = Regex(self.regex).group_names
        except PatternError as error:
            raise ValueError(f"compiling regex: {error}") from error
        if not any(names):
            raise ValueError(
                "no named capture groups in regex pattern: use named capture groups like '^(?P<my_key>.*)$'"
            )


class CsvParserConfig(ParserConfig, frozen=True):
    """Configuration of ``csv_parser``. The column names are given directly, or read from an attribute."""

    header: str = ""
    header_attribute: str = ""
    delimiter: str = ","
    header_delimiter: str = ""
    lazy_quotes: bool = False
    ignore_quotes: bool = False

    def __post_init__(self) -> None:
        super().__post_init__()
        if bool(self.header) == bool(self.header_attribute):
            problem = "only one of" if self.header else "missing required field, one of"
            raise ValueError(f"{problem} `header` or `header_attribute` must be set")
        if self.lazy_quotes and self.ignore_quotes:
            raise ValueError("only one of 'ignore_quotes' or 'lazy_quotes' can be true")
        for name in ("delimiter", "header_delimiter"):
            value = getattr(self, name)
            if value and (len(value) != 1 or value in "\r\n"):
                raise ValueError(f"invalid '{name}': '{value}'")


class KeyValueParserConfig(ParserConfig, frozen=True):
    """Configuration of ``key_value_parser``. Pairs are separated by spaces unless ``pair_delimiter`` is set."""

    delimiter: str = "="
    pair_delimiter: str = ""

    def __post_init__(self) -> None:
        super().__post_init__()
        if not self.delimiter:
            raise ValueError("delimiter is a required parameter")
        if self.delimiter == (self.pair_delimiter or " "):
            raise ValueError("delimiter and pair_delimiter cannot be the same value")


class JsonArrayParserConfig(ParserConfig, frozen=True):
    """Configuration of ``json_array_parser``. An optional ``header`` gives names to the array's elements."""

    header: str = ""


class ContainerConfig(ParserConfig, frozen=True):
    """Configuration of the ``container`` operator. Without a ``format``, it is detected for each line."""

    format: Literal["", "docker", "crio", "containerd"] = ""
    add_metadata_from_filepath: bool = True
    max_log_size: ByteSize = ByteSize(1 << 20)


class SyslogSettings(Config, frozen=True):
    """The syslog settings shared by the operator and the receiver."""

    protocol: str = ""
    location: str = "UTC"
    enable_octet_counting: bool = False
    allow_skip_pri_header: bool = False
    allow_rfc3339_timestamp: bool = False
    allow_second_fractions: bool = False
    non_transparent_framing_trailer: str | None = None
    max_octets: int = 0

    def __post_init__(self) -> None:
        self.reader()

    def trailer(self) -> str:
        """Return the character that may follow a message and is no part of it, or "" if there is none."""
        return _TRAILERS[self.non_transparent_framing_trailer]

    def reader(self) -> Syslog:
        """Return the syslog message parser.

        Raises:
            ValueError: the settings are incomplete or contradictory.

        """
        protocol, trailer = self.protocol.lower(), self.non_transparent_framing_trailer
        if not protocol:
            raise ValueError("missing field 'protocol'")
        if protocol not in _PROTOCOLS:
            raise ValueError(f"unsupported protocol version: {protocol}")
        if trailer is not None and self.enable_octet_counting:
            raise ValueError("only one of octet_counting or non_transparent_framing can be enabled")
        if trailer is not None and protocol != "rfc5424":
            raise ValueError("non_transparent_framing is only compatible with protocol rfc5424")
        if trailer not in _TRAILERS:
            raise ValueError(f"invalid non_transparent_framing_trailer '{trailer}'. Must be either 'LF' or 'NUL'")
        for name in ("allow_rfc3339_timestamp", "allow_second_fractions"):
            if getattr(self, name) and protocol != "rfc3164":
                raise ValueError(f"{name} is only compatible with protocol rfc3164")
        return Syslog(
            protocol,
            zone(self.location, UTC),
            self.enable_octet_counting,
            self.allow_skip_pri_header,
            self.allow_rfc3339_timestamp,
            self.allow_second_fractions,
        )


class SyslogParserConfig(ParserConfig, frozen=True):
    """Configuration of ``syslog_parser``, with the syslog settings inlined."""

    syslog: SyslogSettings | None = None

    @classmethod
    def prepared(cls, raw: Mapping[str, Any]) -> dict[str, Any]:
        """Move the inlined syslog keys into the ``syslog`` section."""
        own = {key: value for key, value in raw.items() if key in SyslogSettings.__struct_fields__}
        return {**super().prepared({key: value for key, value in raw.items() if key not in own}), "syslog": own}


class BlockConfig(OperatorConfig, frozen=True):
    """Configuration of an operator that consists of one parser block, whose keys are inlined."""

    @classmethod
    def prepared(cls, raw: Mapping[str, Any]) -> dict[str, Any]:
        """Move the inlined parser keys into ``block``, leaving the common operator keys at the top level."""
        common = super().prepared({key: value for key, value in raw.items() if key in _COMMON})
        return {**common, "block": {key: value for key, value in raw.items() if key not in _COMMON}}


class TimeParserConfig(BlockConfig, frozen=True):
    """Configuration of ``time_parser``, with the keys of a parser's ``timestamp`` block."""

    block: TimeBlock | None = None


class SeverityParserConfig(BlockConfig, frozen=True):
    """Configuration of ``severity_parser``, with the keys of a parser's ``severity`` block."""

    block: SeverityBlock | None = None


class TraceParserConfig(BlockConfig, frozen=True):
    """Configuration of ``trace_parser``, with the keys of a parser's ``trace`` block."""

    block: TraceBlock = TraceBlock()


class ScopeNameParserConfig(BlockConfig, frozen=True):
    """Configuration of ``scope_name_parser``, with the keys of a parser's ``scope_name`` block."""

    block: FieldBlock = FieldBlock()
