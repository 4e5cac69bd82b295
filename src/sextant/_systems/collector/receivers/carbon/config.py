"""Configuration of the ``carbon`` receiver."""

from typing import Literal

import msgspec

from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.component import Config, Duration


class Rule(Config, frozen=True):
    """A rule of the ``regex`` parser. Groups named ``key_*`` become attributes, and ``name_*`` parts of the name."""

    regexp: str = ""
    name_prefix: str = ""
    labels: dict[str, str] = msgspec.field(default_factory=dict)
    type: Literal["", "gauge", "cumulative"] = ""

    def __post_init__(self) -> None:
        for name in Regex(self.regexp).group_names:
            if name is not None and not name.startswith(("key_", "name_")):
                raise ValueError(f'capture "{name}" has an unknown prefix')


class RulesConfig(Config, frozen=True):
    """The rules of the ``regex`` parser. The first that matches a path applies."""

    rules: list[Rule] = msgspec.field(default_factory=list)
    name_separator: str = ""


class ParserConfig(Config, frozen=True):
    """How a metric's path becomes its name and attributes."""

    type: Literal["plaintext", "regex"] = "plaintext"
    config: RulesConfig = RulesConfig()

    def __post_init__(self) -> None:
        if (self.type == "regex") != bool(self.config.rules):
            raise ValueError('the parser "regex" needs rules, and "plaintext" takes none')


class CarbonConfig(Config, frozen=True):
    """Where the ``carbon`` receiver listens, and its parser."""

    endpoint: str = "localhost:2003"
    transport: Literal["tcp", "udp"] = "tcp"
    tcp_idle_timeout: Duration = Duration(30)
    parser: ParserConfig = ParserConfig()

    def __post_init__(self) -> None:
        if self.tcp_idle_timeout < 0:
            raise ValueError("'tcp_idle_timeout' must be non-negative")
