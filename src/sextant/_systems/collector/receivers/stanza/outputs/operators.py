"""Writes entries in the JSON form of stanza's ``entry.Entry``."""

import logging
import os
import sys
from typing import Final

from sextant._systems.collector.ottl.values import Time, rfc3339, to_json
from sextant._systems.collector.receivers.stanza.entry import Entry
from sextant._systems.collector.receivers.stanza.operators.base import Operator
from sextant._systems.collector.receivers.stanza.outputs.config import FileOutputConfig, OutputConfig
from sextant._systems.collector.receivers.stanza.outputs.template import EntryTemplate
from sextant._systems.collector.receivers.stanza.records import sanitized

_UNSET_TIME: Final = "0001-01-01T00:00:00Z"


class Output(Operator):
    """The ``stdout`` operator. An entry ends here, unless it cannot be written and ``on_error`` sends it on."""

    def process(self, entry: Entry, now: int) -> None:
        try:
            self._write(self._render(sanitized(entry)))
        except Exception as error:  # noqa: BLE001 - whatever it is, on_error decides
            self.fail(entry, now, error)

    def _render(self, entry: Entry) -> bytes:
        return _json_line(entry)

    def _write(self, line: bytes) -> None:
        sys.stdout.buffer.write(line)
        sys.stdout.buffer.flush()


class FileOutput(Output):
    """The ``file_output`` operator. It opens its file for each entry, so validating a configuration creates none."""

    def __init__(self, config: FileOutputConfig, logger: logging.Logger) -> None:
        super().__init__(config, logger)
        self._path = config.path
        self._template = EntryTemplate(config.format) if config.format else None

    def _render(self, entry: Entry) -> bytes:
        return _json_line(entry) if self._template is None else self._template.render(entry)

    def _write(self, line: bytes) -> None:
        with open(self._path, "ab", opener=_open_private) as file:
            file.write(line)


def _open_private(path: str, flags: int) -> int:
    # A named pipe without a reader must be an error, or it would stop the whole collector.
    return os.open(path, flags | os.O_NONBLOCK, 0o600)


def _json_line(entry: Entry) -> bytes:
    optional = {
        "attributes": entry.attributes,
        "resource": entry.resource,
        "severity_text": entry.severity_text,
        "span_id": entry.span_id,
        "trace_id": entry.trace_id,
        "trace_flags": bytes([entry.flags]) if entry.flags else b"",
    }
    document = {
        "observed_timestamp": _time_text(entry.observed),
        "timestamp": _time_text(entry.time),
        "body": entry.body,
        **{name: value for name, value in optional.items() if value},
        "severity": entry.severity,
        "scope_name": entry.scope,
    }
    members = ",".join(f'"{name}":{to_json(value)}' for name, value in document.items())  # to_json would sort them
    return f"{{{members}}}\n".encode()


def _time_text(nanoseconds: int) -> str:
    return rfc3339(Time(nanoseconds)) if nanoseconds else _UNSET_TIME


OUTPUTS: Final = {"file_output": (FileOutputConfig, FileOutput), "stdout": (OutputConfig, Output)}
