"""Configuration of the ``journald`` receiver, and the ``journalctl`` command that follows from it."""

import logging
import re
from typing import Final, Literal

import msgspec

from sextant._shared.foundation.path_access import ReadPath
from sextant._systems.collector.component import Config, Duration
from sextant._systems.collector.exporterhelper.config import RetryConfig
from sextant._systems.collector.receivers.stanza.operators.base import template
from sextant._systems.collector.receivers.stanza.outputs.config import Operators
from sextant._systems.collector.receivers.stanza.pipeline import LogPipeline

_FIELD: Final = re.compile(r"[_A-Z][_A-Z0-9]*")


class JournaldConfig(Config, frozen=True):
    """Configuration of the ``journald`` receiver: the journals, the filters and the operators."""

    directory: ReadPath[str | None] = None
    files: ReadPath[list[str]] = msgspec.field(default_factory=list)
    namespace: str = ""
    merge: bool = False
    start_at: Literal["end", "beginning"] = "end"
    units: list[str] = msgspec.field(default_factory=list)
    identifiers: list[str] = msgspec.field(default_factory=list)
    matches: list[dict[str, str]] = msgspec.field(default_factory=list)
    priority: str = "info"
    grep: str = ""
    dmesg: bool = False
    all: bool = False
    convert_message_bytes: bool = False
    convert_to_semantic_conventions: bool = False
    include_log_record_original: bool = False
    root_path: ReadPath[str] = ""
    journalctl_path: ReadPath[str] = "journalctl"
    attributes: dict[str, str] = msgspec.field(default_factory=dict)
    resource: dict[str, str] = msgspec.field(default_factory=dict)
    operators: Operators = msgspec.field(default_factory=list)
    storage: str | None = None
    retry_on_failure: RetryConfig = RetryConfig(enabled=False, initial_interval=Duration(1))

    def __post_init__(self) -> None:
        for name in (name for match in self.matches for name in match):
            if not _FIELD.fullmatch(name):
                raise ValueError(f"'{name}' is not a valid Systemd field name")
        if self.convert_to_semantic_conventions:
            raise ValueError("'convert_to_semantic_conventions' is not supported: move the fields with 'operators'")
        if self.root_path and not (self.root_path.startswith("/") and self.journalctl_path.startswith("/")):
            raise ValueError("'root_path' and 'journalctl_path' must be absolute paths when 'root_path' is set")
        LogPipeline(self.operators, logging.getLogger("sextant.telemetry.receivers.journald.config"), warns=False)
        for value in (*self.attributes.values(), *self.resource.values()):
            template(value)

    def command(self, cursor: str) -> list[str]:
        """Return the command that prints the entries after ``cursor``. No value can be taken for another option."""
        words = ["chroot", self.root_path] if self.root_path else []
        words += [self.journalctl_path, "--utc", "--output=json", "--follow", f"--priority={self.priority}"]
        words.append("--no-tail" if cursor or self.start_at == "beginning" else "--lines=0")
        values = {
            "after-cursor": [cursor],
            "unit": self.units,
            "identifier": self.identifiers,
            "grep": [self.grep],
            "namespace": [self.namespace],
            "directory": [self.directory or ""],
            "file": [] if self.directory else self.files,
        }
        words += [f"--{option}={value}" for option, given in values.items() for value in given if value]
        words += [f"--{option}" for option in ("dmesg", "all", "merge") if getattr(self, option)]
        for number, match in enumerate(filter(None, self.matches)):
            words += ["+"] if number else []
            words += [f"{name}={value}" for name, value in sorted(match.items())]
        return words
