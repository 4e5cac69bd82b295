"""Strict YAML decoding of configuration. Unknown keys and mistyped values are reported with their line numbers."""

import base64
import binascii
import logging
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from types import UnionType
from typing import Any, Final, TypeVar, Union, get_args, get_origin

import yaml

from sextant.foundation.yamlscalars import resolve_scalar
from sextant.prometheus.config.fields import HIDDEN, Declared, Settings, SettingsError, Unsigned, Unsigned64, declared
from sextant.prometheus.config.scalars import FileName, Secret

S = TypeVar("S", bound=Settings)

MAX_DEPTH: Final = 100
MOST_NODES: Final = 5_000_000
"""Maximum number of YAML nodes after alias expansion."""

_UNKNOWN_FIELD: Final = "not found in type"
_PREFIX: Final = "tag:yaml.org,2002:"
_GO_TYPES: Final = {str: "string", bool: "bool", int: "int", float: "float64", Unsigned: "uint", Unsigned64: "uint64"}
_TAGS: Final = {str: "!!str", bool: "!!bool", int: "!!int", float: "!!float"}
_UNSET: Final = object()

Node = Any
Kinds = Mapping[str, type[Settings]]
"""Section types by YAML key that are supplied at load time: the service discovery mechanisms."""


class Unmarshaler:
    """Decodes one YAML document, collecting all type errors so that they are reported together."""

    def __init__(self, kinds: Kinds) -> None:
        self.kinds = kinds
        self.problems: list[str] = []
        self._nodes = 0
        self._depth = 0

    def section(self, node: Node, kind: type[S]) -> S:
        """Decode a mapping into a section, and validate it if it had no type errors."""
        known = len(self.problems)
        found = kind(line=_line(node))
        if not isinstance(node, yaml.MappingNode):
            self._mismatch(node, kind.go_type)
            return found
        self._fill(found, node)
        if len(self.problems) == known:
            try:
                found.check()
            except SettingsError as error:
                raise error if error.line else SettingsError(str(error), found.line) from None
        return found

    def _fill(self, section: Settings, node: Node) -> None:
        targets = _targets(section)
        seen: set[str] = set()
        for key, value, is_merged in self._items(node):
            name = key.value
            if name in seen:
                if not is_merged:
                    self.problems.append(f"line {_line(key)}: field {name} already set in type {section.go_type}")
                continue
            seen.add(name)
            target = targets.get(name)
            if target is not None:
                owner, item = target
                self._set(owner, item, value)
            elif name in self.kinds and (found := _found_kinds(section)) is not None:
                found.add(name, self._list(value, self.kinds[name], f"empty or null section in {name}"))
            else:
                self.problems.append(f"line {_line(key)}: field {name} {_UNKNOWN_FIELD} {section.go_type}")

    def _set(self, owner: Settings, item: Declared, node: Node) -> None:
        value = self.value(node, item.type, item.empty)
        if value is not _UNSET:
            setattr(owner, item.name, value)

    def value(self, node: Node, kind: Any, empty: str = "") -> Any:
        """Read a node as a value of ``kind``."""
        self._nodes += 1
        if self._nodes > MOST_NODES:
            raise SettingsError("yaml: document contains excessive aliasing", _line(node))
        self._depth += 1
        try:
            if self._depth > MAX_DEPTH:
                raise SettingsError(f"yaml: exceeded max depth of {MAX_DEPTH}", _line(node))
            return self._value(node, kind, empty)
        finally:
            self._depth -= 1

    def _value(self, node: Node, kind: Any, empty: str) -> Any:
        origin, arguments = get_origin(kind), get_args(kind)
        if origin in (Union, UnionType):
            return (
                None if _is_null(node) else self.value(node, next(a for a in arguments if a is not type(None)), empty)
            )
        if _is_null(node):
            return _nothing(kind)
        if origin is list:
            return self._list(node, arguments[0], empty)
        if origin is dict:
            return self._mapping(node, arguments[1])
        if isinstance(kind, type) and issubclass(kind, Settings):
            return self.section(node, kind)
        if kind is Any:
            return _plain(node)
        return self._scalar(node, kind)

    def _list(self, node: Node, kind: Any, empty: str) -> Any:
        if _is_null(node):
            return []
        if not isinstance(node, yaml.SequenceNode):
            self._mismatch(node, f"[]{_go_type(kind)}")
            return _UNSET
        items = []
        for item in node.value:
            if empty and _is_null(item):
                raise SettingsError(empty, _line(item))
            value = self.value(item, kind)
            if value is not _UNSET:
                items.append(value)
        return items

    def _mapping(self, node: Node, kind: Any) -> Any:
        if not isinstance(node, yaml.MappingNode):
            self._mismatch(node, f"map[string]{_go_type(kind)}")
            return _UNSET
        found: dict[str, Any] = {}
        for key, item, is_merged in self._items(node):
            name = _text(key)
            if name in found:
                if not is_merged:
                    self.problems.append(f'line {_line(key)}: key "{name}" already set in map')
                continue
            value = self.value(item, kind)
            found[name] = "" if value is _UNSET else value
        return found

    def _scalar(self, node: Node, kind: Any) -> Any:
        if not isinstance(node, yaml.ScalarNode):
            self._mismatch(node, _go_type(kind))
            return _UNSET
        if kind in (str, Secret, FileName):
            return kind(_text(node))
        if kind not in _GO_TYPES:
            text = _text(node)
            try:
                return kind(text) if issubclass(kind, StrEnum) else kind.parse(text)
            except ValueError as exc:
                raise SettingsError(str(exc), _line(node)) from exc
        value = _resolved(node)
        if kind is float and type(value) is int:
            return float(value)
        is_unsigned = kind in (Unsigned, Unsigned64)
        if (kind is int or is_unsigned) and type(value) is float and value.is_integer():
            value = int(value)
        if type(value) is not (int if is_unsigned else kind) or (is_unsigned and value < 0):
            self._mismatch(node, _go_type(kind))
            return _UNSET
        return value

    def _items(self, node: Node) -> Iterator[tuple[Node, Node, bool]]:
        """Yield keys and values, and whether each comes from a YAML merge (``<<``).

        The mapping's own keys come first.
        """
        merged: list[Node] = []
        for key, value in node.value:
            if key.tag == f"{_PREFIX}merge":
                merged += value.value if isinstance(value, yaml.SequenceNode) else [value]
            elif isinstance(key, yaml.ScalarNode):
                yield key, value, False
            else:
                raise SettingsError("yaml: invalid map key: a mapping or a sequence", _line(key))
        for source in merged:
            if not isinstance(source, yaml.MappingNode):
                raise SettingsError("yaml: map merge requires map or sequence of maps as the value", _line(source))
            for key, value, _ in self._items(source):
                yield key, value, True

    def _mismatch(self, node: Node, wanted: str) -> None:
        if isinstance(node, yaml.ScalarNode):
            text = node.value if len(node.value) <= 10 else f"{node.value[:7]}..."
            found = f"{_TAGS.get(type(_resolved(node)), '!!null')} `{text}`"
        else:
            found = "!!seq" if isinstance(node, yaml.SequenceNode) else "!!map"
        self.problems.append(f"line {_line(node)}: cannot unmarshal {found} into {wanted}")


@dataclass(slots=True, kw_only=True)
class FoundKinds(Settings):
    """The decoded ``*_configs`` sections whose types were passed to ``load``, by YAML key."""

    by_key: dict[str, list[Any]] = field(default_factory=dict, metadata=HIDDEN)

    def add(self, key: str, sections: Any) -> None:
        if sections is not _UNSET:
            self.by_key[key] = sections


def load(text: str | bytes, kind: type[S], kinds: Kinds | None = None, *, is_strict: bool = True) -> S:
    """Decode a YAML document into a section; an empty one gives the defaults. ``is_strict`` rejects unknown fields.

    Raises:
        SettingsError: the text is not YAML, or Prometheus would reject it.

    """
    try:
        documents = yaml.compose_all(text, Loader=yaml.CSafeLoader)
        node, second = next(documents, None), next(documents, None)
    except yaml.MarkedYAMLError as exc:
        mark = exc.problem_mark or exc.context_mark
        line = mark.line + 1 if mark else 0
        raise SettingsError(f"yaml: line {line}: {exc.problem or exc.context or 'malformed text'}") from exc
    except (yaml.YAMLError, UnicodeDecodeError, RecursionError) as exc:
        raise SettingsError(f"yaml: {' '.join(str(exc).split())}") from exc
    if second is not None and not _is_null(second):
        logging.getLogger(__name__).warning("line %d: only the first YAML document is read", _line(second))
    reader = Unmarshaler(kinds or {})
    found: S = reader.section(yaml.MappingNode(f"{_PREFIX}map", []) if node is None or _is_null(node) else node, kind)
    if problems := [problem for problem in reader.problems if is_strict or _UNKNOWN_FIELD not in problem]:
        raise SettingsError("\n  ".join(["yaml: unmarshal errors:", *problems]))
    return found


def _targets(section: Settings) -> dict[str, tuple[Settings, Declared]]:
    """Map each YAML key to the field that it sets and the (possibly inlined) section that owns the field."""
    targets: dict[str, tuple[Settings, Declared]] = {}
    for item in declared(type(section)):
        if item.inline:
            targets.update(_targets(getattr(section, item.name)))
        else:
            targets[item.key] = (section, item)
    return targets


def _found_kinds(section: Settings) -> FoundKinds | None:
    values = (getattr(section, item.name) for item in declared(type(section)) if item.inline)
    return next((value for value in values if isinstance(value, FoundKinds)), None)


def _line(node: Node) -> int:
    return node.start_mark.line + 1 if node.start_mark is not None else 0


def _is_null(node: Node) -> bool:
    return isinstance(node, yaml.ScalarNode) and node.tag == f"{_PREFIX}null"


def _nothing(kind: Any) -> Any:
    """Return the value of a field set to null: Go's zero value for scalar types."""
    if kind in (str, bool, int, float, Secret, FileName):
        return kind()
    if kind in (Unsigned, Unsigned64):
        return 0
    if isinstance(kind, type) and issubclass(kind, StrEnum) and "" in kind._value2member_map_:
        return kind("")
    if hasattr(kind, "null_text"):
        return kind.parse(kind.null_text)
    return _UNSET


def _text(node: Node) -> str:
    text: str = node.value
    if node.tag != f"{_PREFIX}binary":
        return text
    try:
        return base64.b64decode("".join(text.split()), validate=True).decode("utf-8", "surrogateescape")
    except binascii.Error as exc:
        raise SettingsError("yaml: !!binary value contains invalid base64 data", _line(node)) from exc


def _resolved(node: Node) -> Any:
    if node.style or node.tag == f"{_PREFIX}str":
        return node.value
    try:
        return resolve_scalar(node.value, None, is_plain=True)
    except ValueError:
        return float(node.value.replace(".", ""))  # .inf and .nan


def _plain(node: Node) -> Any:
    if isinstance(node, yaml.ScalarNode):
        return _resolved(node)
    if isinstance(node, yaml.SequenceNode):
        return [_plain(item) for item in node.value]
    return {_text(key): _plain(value) for key, value in node.value}


def _go_type(kind: Any) -> str:
    if get_origin(kind) is list:
        return f"[]{_go_type(get_args(kind)[0])}"
    if get_origin(kind) is dict:
        return f"map[string]{_go_type(get_args(kind)[1])}"
    if isinstance(kind, type) and issubclass(kind, Settings):
        return kind.go_type
    return _GO_TYPES.get(kind, "string")
