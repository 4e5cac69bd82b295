"""etcdctl's output formats: simple, JSON, fields and protobuf.

Bytes are printed raw, quoted in ``fields``, and as base64 in ``json``.
"""

import base64
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import orjson

from sextant._shared.wire.proto.codec import Field, Fields, Kind, Message
from sextant._tools.cli.commands.store.errors import BAD_FEATURE, CommandError
from sextant._tools.cli.commands.store.quoting import quote

FORMS = ("simple", "json", "fields", "table", "protobuf")
type Line = str | bytes


@dataclass(frozen=True, slots=True)
class Reply:
    """A raw server response."""

    message: Message
    fields: Fields


@dataclass(frozen=True, slots=True)
class Output:
    """The selected output format."""

    form: str = "simple"
    is_hex: bool = False

    def show(self, reply: Reply, simple: Iterable[Line], document: Callable[[Fields], object] | None = None) -> None:
        """Print an etcd response in the selected output format.

        ``simple`` holds the lines for the ``simple`` format. ``document``, if given, builds the JSON for commands where
        etcdctl does not print the plain response.
        """
        if self.form == "simple":
            print_lines(simple)
        elif self.form == "json":
            # only ids of members are told apart by their looks
            is_hex = self.is_hex and reply.message.name.startswith("Member")
            whole = json_of(reply.message, reply.fields, is_hex=is_hex)
            print_json(whole if document is None else document(reply.fields))
        elif self.form == "fields":
            print_lines(field_lines(reply.message, reply.fields, is_hex=self.is_hex))
        elif self.form == "protobuf":
            sys.stdout.buffer.write(reply.message.encode(reply.fields))
            sys.stdout.buffer.flush()
        else:
            self.refuse()

    def show_rows(
        self, header: Sequence[str], rows: Sequence[Sequence[str]], documents: object, fields: Iterable[Line]
    ) -> None:
        """Print tabular results in the selected output format.

        ``simple`` and ``table`` print ``rows``, the latter under ``header``; ``json`` prints ``documents``; and
        ``fields`` prints the lines in ``fields``.
        """
        if self.form == "simple":
            print_lines(", ".join(row) for row in rows)
        elif self.form == "table":
            print_lines(table_lines(header, rows))
        elif self.form == "json":
            print_json(documents)
        elif self.form == "fields":
            print_lines(fields)
        else:
            self.refuse()

    def refuse(self) -> None:
        raise CommandError(f"{self.form} not supported as output format", BAD_FEATURE)

    def shown(self, data: bytes) -> bytes:
        """Format a key or value for display: as hexadecimal escapes with ``--hex``, otherwise unchanged."""
        return b"".join(b"\\x%02x" % byte for byte in data) if self.is_hex else data


def print_lines(lines: Iterable[Line]) -> None:
    out = sys.stdout.buffer
    for line in lines:
        out.write((line if isinstance(line, bytes) else line.encode(errors="surrogateescape")) + b"\n")
    out.flush()


def print_json(document: object) -> None:
    print_lines([orjson.dumps(document)])


def json_of(message: Message, fields: Fields, *, is_hex: bool = False) -> dict[str, Any]:
    """Convert a protobuf message as Go's ``encoding/json`` does: numeric enums, base64 bytes, no zero values.

    ``message`` is its schema and ``fields`` its values. With ``is_hex``, IDs are written in hexadecimal.
    """
    found: dict[str, Any] = {}
    for field in message.fields:
        value = fields.get(field.name)
        if value is None or (not value and field.message is None):
            continue
        if not field.is_repeated:
            found[field.name] = _json_value(field, value, is_hex)
        elif value:
            found[field.name] = [_json_value(field, item, is_hex) for item in value]
    return {"Response": found} if message.name == "ResponseOp" else found


def _json_value(field: Field, value: Any, is_hex: bool) -> object:
    if field.message is not None:
        return json_of(field.message, value, is_hex=is_hex)
    if field.kind is Kind.BYTES:
        return base64.b64encode(value).decode()
    return f"{value:x}" if is_hex and _is_id(field) else value


def _is_id(field: Field) -> bool:
    return field.kind is Kind.UINT64 and field.name.lower().endswith("id")


_LABELS = {"dbSize": "DBSize", "alarm": "AlarmType", "peerURLs": "PeerURL", "clientURLs": "ClientURL", "keys": "Key"}
# a line for each in place of one for all
_SPREAD = frozenset({"peerURLs", "clientURLs", "keys"})
# a revision of 0 is none: of a header that has no say in it
_ONLY_IF_THERE = frozenset({"revision", "error"})


def field_lines(message: Message, fields: Fields, prefix: str = "", *, is_hex: bool = False) -> Iterator[str]:
    """Yield a message in etcdctl's ``fields`` format: one line per field, including nested and zero-valued ones."""
    for field in message.fields:
        value = fields.get(field.name)
        if field.message is not None:
            inner = (value or []) if field.is_repeated else [] if value is None else [value]
            for element in inner:
                yield from field_lines(
                    field.message, element, "Prev" if field.name.startswith("prev_") else prefix, is_hex=is_hex
                )
                if field.message.name in {"Member", "AlarmMember"}:
                    yield ""
        elif value or field.name not in _ONLY_IF_THERE:
            yield from _field_line(field, value, prefix, is_hex)


def _field_line(field: Field, value: Any, prefix: str, is_hex: bool) -> Iterator[str]:
    label = f'"{prefix}{_LABELS.get(field.name) or _go_name(field.name)}" :'
    if field.name in _SPREAD:
        yield from (f"{label} {_shown(field, item, is_hex)}" for item in value or ())
    elif field.is_repeated:
        yield " ".join([label, *(_shown(field, item, is_hex) for item in value or ())])
    else:
        yield f"{label} {_shown(field, value, is_hex)}"


def _shown(field: Field, value: Any, is_hex: bool) -> str:
    if field.kind in {Kind.BYTES, Kind.STRING}:
        return quote(value if isinstance(value, bytes) else (value or "").encode())
    if field.kind is Kind.BOOL:
        return str(bool(value)).lower()
    if field.enum is not None:
        return next(name for name, number in field.enum.items() if number == (value or 0))
    if is_hex and _is_id(field):
        return f"{value or 0:x}"
    return f"{value or 0:016x}" if is_hex and field.name in {"ID", "lease"} else str(value or 0)


def _go_name(name: str) -> str:
    """Convert a protobuf field name to its Go name: ``cluster_id`` becomes ``ClusterID``."""
    return "".join("ID" if part == "id" else part[:1].upper() + part[1:] for part in name.split("_"))


def table_lines(header: Sequence[str], rows: Sequence[Sequence[str]]) -> Iterator[str]:
    """Yield the lines of a bordered table like etcdctl's, with centred headers and right-aligned values."""
    names = [name.replace("_", " ").upper() for name in header]
    widths = [max(map(len, column)) for column in zip(names, *rows, strict=True)]
    rule = "+" + "+".join("-" * (width + 2) for width in widths) + "+"
    yield rule
    yield _row(_centred(name, width) for name, width in zip(names, widths, strict=True))
    yield rule
    for row in rows:
        yield _row(cell.rjust(width) for cell, width in zip(row, widths, strict=True))
    yield rule


def _row(cells: Iterable[str]) -> str:
    return f"| {' | '.join(cells)} |"


def _centred(text: str, width: int) -> str:
    left = (width - len(text)) // 2
    return (" " * left + text).ljust(width)
