"""YAML as Kubernetes reads and prints it, on PyYAML's C parser and emitter.

Scalars follow YAML 1.1 as Go programs around Kubernetes resolve them: yes/no/on/off/y/n are booleans, 0644 is octal,
1e3 is a float; 12:30 and 2020-01-01 stay strings. Keys become strings, duplicate keys are refused. What comes out has
only JSON's types, without shared sub-objects: an alias yields a copy.
"""

import json
import re
from collections.abc import Callable
from functools import partial
from typing import Any

import yaml

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.yamlscalars import resolve_scalar

MAX_DEPTH = 1000
_FREE_ALIASED_TEXT = 16 << 20
_ALIASED_TEXT_RATIO = 10
"""Aliases may repeat ``_FREE_ALIASED_TEXT`` characters, and this many times the text that is written out."""


class YAMLError(SextantError):
    """The text is not valid YAML by Kubernetes' rules. ``line`` starts at 1, and is 0 if unknown."""

    def __init__(self, problem: str, line: int = 0) -> None:
        super().__init__(f"yaml: line {line}: {problem}" if line else f"yaml: {problem}")
        self.line = line


def load(
    text: str | bytes,
    duplicates: list[str] | None = None,
    *,
    resolve: Callable[..., Any] = resolve_scalar,
    checkpoint: Callable[[], None] | None = None,
) -> Any:
    """Parse the single document in ``text``; None if there is none.

    If ``duplicates`` is a list, duplicate keys are appended to it instead of rejected, and the last value wins.
    ``resolve`` replaces ``resolve_scalar`` for other YAML dialects. ``checkpoint`` is called between nodes.

    Raises:
        YAMLError: the text is malformed, or has more than one document.

    """
    documents = _documents(text, _Builder(duplicates, resolve, None), checkpoint)
    if len(documents) > 1:
        raise YAMLError(f"expected one document, found {len(documents)}")
    return documents[0] if documents else None


def load_all(
    text: str | bytes,
    *,
    resolve: Callable[..., Any] = resolve_scalar,
    tagged: Callable[[Any, str], Any] | None = None,
    checkpoint: Callable[[], None] | None = None,
) -> list[Any]:
    """Parse all documents of a YAML stream. An empty document becomes None.

    ``tagged`` is given each mapping or sequence that has an explicit tag, and the tag; its result takes their place.
    ``checkpoint`` is called after each step of the parser.
    """
    return _documents(text, _Builder(None, resolve, tagged), checkpoint)


def decode(data: bytes, errors: str = "strict") -> str:
    """Return the text of a YAML or JSON stream, for a caller that searches or splits it. ``load`` takes the bytes.

    Raises:
        UnicodeDecodeError: it is in none of YAML's encodings.

    """
    return data.decode(json.detect_encoding(data), errors)


def _documents(text: str | bytes, builder: _Builder, checkpoint: Callable[[], None] | None = None) -> list[Any]:
    try:
        for event in yaml.parse(text, Loader=yaml.CSafeLoader):
            builder.feed(event)
            if checkpoint is not None:
                checkpoint()
    except RecursionError:
        raise YAMLError("exceeded max depth in an alias") from None
    except (yaml.YAMLError, UnicodeDecodeError) as exc:
        raise located_error(text, exc) from exc
    return builder.documents


def located_error(text: str | bytes, failure: Exception) -> YAMLError:
    """Return the error to show for a ``failure`` of the YAML library's parser on ``text``, with its line."""
    if isinstance(failure, yaml.MarkedYAMLError):
        mark = failure.problem_mark or failure.context_mark
        return YAMLError(failure.problem or failure.context or "malformed text", mark.line + 1 if mark else 0)
    if isinstance(failure, yaml.reader.ReaderError):
        data = text.encode() if isinstance(text, str) else text
        remedy = ": save the file as UTF-8" if "UTF-8" in failure.reason else ""
        return YAMLError(failure.reason + remedy, data.count(b"\n", 0, failure.position) + 1)
    return YAMLError(" ".join(str(failure).split()))


class _Merge:
    """The YAML merge key ``<<``."""


_MERGE = _Merge()
_NO_KEY: Any = object()


class _Frame:
    """A mapping or sequence on the parser's stack."""

    __slots__ = ("anchor", "is_mapping", "key", "line", "merged", "start_size", "start_text", "tag", "value")

    def __init__(self, *, is_mapping: bool, anchor: str | None, start_size: int, start_text: int) -> None:
        self.is_mapping = is_mapping
        self.value: Any = {} if is_mapping else []
        self.key: Any = _NO_KEY
        self.line = 0
        self.merged: list[dict[str, Any]] = []
        self.anchor = anchor
        self.tag: str | None = None
        self.start_size = start_size
        self.start_text = start_text


class _Builder:
    """Builds documents from YAML parser events without recursion, and measures what aliases expand to."""

    def __init__(
        self, duplicates: list[str] | None, resolve: Callable[..., Any], tagged: Callable[[Any, str], Any] | None
    ) -> None:
        self.documents: list[Any] = []
        self._resolve = resolve
        self._tagged = tagged
        self._duplicates = duplicates
        self._stack: list[_Frame] = []
        self._anchors: dict[str, tuple[Any, int, int] | None] = {}
        self._size = 0
        self._aliased_size = 0
        self._text = 0
        self._aliased_text = 0

    def feed(self, event: Any) -> None:
        kind = type(event)
        if kind is yaml.ScalarEvent:
            self._scalar(event)
        elif kind is yaml.MappingStartEvent or kind is yaml.SequenceStartEvent:
            self._open(event, is_mapping=kind is yaml.MappingStartEvent)
        elif kind is yaml.MappingEndEvent or kind is yaml.SequenceEndEvent:
            self._close()
        elif kind is yaml.AliasEvent:
            self._alias(event)
        elif kind is yaml.DocumentStartEvent:
            self._anchors.clear()

    def _scalar(self, event: Any) -> None:
        self._size += 1
        self._text += len(event.value)
        line = event.start_mark.line + 1
        is_plain = event.implicit[0] and not event.style
        if is_plain and event.value == "<<" and self._expects_key():
            self._stack[-1].key = _MERGE
            return
        try:
            value = self._resolve(event.value, tag=event.tag, is_plain=is_plain)
        except ValueError as exc:
            raise YAMLError(str(exc), line) from exc
        if event.anchor:
            self._anchors[event.anchor] = (value, 1, len(event.value))
        self._add(value, line)

    def _open(self, event: Any, *, is_mapping: bool) -> None:
        self._size += 1
        line = event.start_mark.line + 1
        if len(self._stack) >= MAX_DEPTH:
            raise YAMLError(f"exceeded max depth of {MAX_DEPTH}", line)
        if self._expects_key():
            raise YAMLError("invalid map key: a mapping or a sequence", line)
        if event.anchor:
            self._anchors[event.anchor] = None
        self._stack.append(
            _Frame(is_mapping=is_mapping, anchor=event.anchor, start_size=self._size - 1, start_text=self._text)
        )
        self._stack[-1].line = line
        self._stack[-1].tag = event.tag

    def _close(self) -> None:
        frame = self._stack.pop()
        for merged in frame.merged:
            for key, value in merged.items():
                frame.value.setdefault(key, _copy(value))
        if frame.tag and self._tagged:
            frame.value = self._tagged(frame.value, frame.tag)
        if frame.anchor:
            self._anchors[frame.anchor] = (frame.value, self._size - frame.start_size, self._text - frame.start_text)
        self._add(frame.value, frame.line)

    def _alias(self, event: Any) -> None:
        line = event.start_mark.line + 1
        if event.anchor not in self._anchors:
            raise YAMLError(f"unknown anchor '{event.anchor}' referenced", line)
        anchored = self._anchors[event.anchor]
        if anchored is None:
            raise YAMLError(f"anchor '{event.anchor}' value contains itself", line)
        value, size, text = anchored
        self._text += text
        self._aliased_text += text
        allowed = _FREE_ALIASED_TEXT + _ALIASED_TEXT_RATIO * (self._text - self._aliased_text)
        if self._aliased_text > allowed:
            raise YAMLError(f"document contains excessive aliasing: it repeats over {allowed >> 20} MiB of text", line)
        self._size += size
        self._aliased_size += size
        if (
            self._aliased_size > 100
            and self._size > 1000
            and self._aliased_size > self._size * _alias_ratio(self._size)
        ):
            raise YAMLError("document contains excessive aliasing", line)
        self._add(_copy(value), line)

    def _expects_key(self) -> bool:
        return bool(self._stack) and self._stack[-1].is_mapping and self._stack[-1].key is _NO_KEY

    def _add(self, value: Any, line: int) -> None:
        if not self._stack:
            self.documents.append(value)
            return
        frame = self._stack[-1]
        if not frame.is_mapping:
            frame.value.append(value)
        elif frame.key is _NO_KEY:
            frame.key = self._key(frame, value, line)
        else:
            if frame.key is _MERGE:
                frame.merged += _merge_sources(value, line)
            else:
                frame.value[frame.key] = value
            frame.key = _NO_KEY

    def _key(self, frame: _Frame, value: Any, line: int) -> str:
        if isinstance(value, dict | list):
            raise YAMLError("invalid map key: a mapping or a sequence", line)
        key = value if isinstance(value, str) else _key_text(value)
        if key in frame.value:
            problem = f'key "{key}" already set in map'
            if self._duplicates is None:
                raise YAMLError(problem, line)
            self._duplicates.append(f"line {line}: {problem}")
        return key


def _merge_sources(value: Any, line: int) -> list[dict[str, Any]]:
    sources = value if isinstance(value, list) else [value]
    if not all(isinstance(source, dict) for source in sources):
        raise YAMLError("map merge requires map or sequence of maps as the value", line)
    return sources


def _alias_ratio(size: int) -> float:
    """Return the fraction of a document that alias expansion may produce: nearly 1 if small, 0.1 if huge."""
    low, high = 400_000, 4_000_000
    if size <= low:
        return 0.99
    if size >= high:
        return 0.10
    return 0.99 - 0.89 * (size - low) / (high - low)


def _copy(value: Any) -> Any:
    if type(value) is dict:
        return {key: _copy(child) for key, child in value.items()}
    if type(value) is list:
        return [_copy(child) for child in value]
    return value


def _key_text(value: Any) -> str:
    if value is None:
        return "null"
    if isinstance(value, bool):
        return "true" if value else "false"
    return f"{value:g}" if isinstance(value, float) else str(value)


class _Dumper(yaml.CSafeDumper):
    """A YAML dumper that quotes the strings which go-yaml would resolve to another type."""

    def __init__(self, stream: Any, checkpoint: Callable[[], None] | None = None, **options: Any) -> None:
        super().__init__(stream, **options)
        self._checkpoint = checkpoint

    def resolve(self, kind: Any, value: Any, implicit: Any) -> Any:
        if self._checkpoint is not None:
            self._checkpoint()
        if kind is yaml.ScalarNode and implicit[0]:
            return _tag(value)
        return super().resolve(kind, value, implicit)

    def ignore_aliases(self, data: Any) -> bool:  # noqa: ARG002 - every object is written in full
        if self._checkpoint is not None:
            self._checkpoint()
        return True


_TAGS = {bool: "bool", int: "int", float: "float", type(None): "null", str: "str"}


def _tag(text: str) -> str:
    if text == "<<":
        return "tag:yaml.org,2002:merge"
    try:
        value = resolve_scalar(text, tag=None, is_plain=True)
    except ValueError:
        value = 0.0
    return "tag:yaml.org,2002:" + _TAGS[type(value)]


def _represent_str(dumper: Any, value: str) -> Any:
    tag = "tag:yaml.org,2002:str"
    if "\n" in value:
        return dumper.represent_scalar(tag, value, style="|")
    is_plain = _tag(value) == tag and not _is_base60(value) and not _TIMESTAMP.fullmatch(value)
    return dumper.represent_scalar(tag, value, style=None if is_plain else '"')


def _represent_float(dumper: Any, value: float) -> Any:
    text = str(int(value)) if value.is_integer() and abs(value) < 1e21 else repr(value)
    return dumper.represent_scalar("tag:yaml.org,2002:" + _TAGS[type(resolve_scalar(text, None, is_plain=True))], text)


# Other YAML 1.1 readers would take these for dates.
_TIMESTAMP = re.compile(r"\d{4}-\d\d?-\d\d?([Tt\s].*)?")


def _is_base60(text: str) -> bool:
    """Whether older YAML 1.1 readers would take ``text`` for a number like 12:30."""
    head, *rest = text.split(":")
    return bool(rest) and head.lstrip("+-").isdigit() and all(part[:2].isdigit() for part in rest)


_Dumper.add_representer(str, _represent_str)
_Dumper.add_representer(float, _represent_float)


def dump(value: Any, *, sort_keys: bool = True, checkpoint: Callable[[], None] | None = None) -> str:
    """Return ``value`` as one YAML document, as kubectl prints it.

    Keys are sorted unless ``sort_keys`` is false. ``checkpoint`` is called between nodes.
    """
    dumper: Any = partial(_Dumper, checkpoint=checkpoint)
    text: str = yaml.dump(
        value, Dumper=dumper, default_flow_style=False, sort_keys=sort_keys, allow_unicode=True, width=2**31 - 1
    )
    return text.removesuffix("...\n")


def dump_all(values: list[Any]) -> str:
    """Write a stream of documents with ``---`` between them."""
    return "---\n".join(dump(value) for value in values)
