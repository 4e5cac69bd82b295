"""Strict YAML decoding of configuration. Unknown keys and mistyped values are reported with their line numbers."""

import base64
import binascii
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from types import GenericAlias, NoneType
from typing import TYPE_CHECKING, Any, Final, get_args, get_origin

import yaml

from sextant._shared.foundation.decoding import UNSET, Decoder, Shape, Target, alternatives
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.formats.yamlio import located_error
from sextant._shared.foundation.formats.yamlscalars import resolve_scalar
from sextant._shared.promlib.config.fields import (
    HIDDEN,
    FieldSpec,
    Settings,
    SettingsError,
    Unsigned,
    Unsigned64,
    declared,
)
from sextant._shared.promlib.config.scalars import FileName, Secret

if TYPE_CHECKING:
    import logging
else:
    logging = DeferredModule("logging")


MAX_DEPTH: Final = 100
MAX_NODES: Final = 5_000_000
"""Maximum number of YAML nodes after alias expansion."""

_UNKNOWN_FIELD: Final = "not found in type"
_PREFIX: Final = "tag:yaml.org,2002:"
_GO_TYPES: Final = {str: "string", bool: "bool", int: "int", float: "float64", Unsigned: "uint", Unsigned64: "uint64"}
_NODES: Final = {
    Shape.STRUCT: yaml.MappingNode,
    Shape.MAP: yaml.MappingNode,
    Shape.LIST: yaml.SequenceNode,
    Shape.SCALAR: yaml.ScalarNode,
}
_TAGS: Final = {str: "!!str", bool: "!!bool", int: "!!int", float: "!!float"}

Node = Any
type Kinds = Mapping[str, type[Settings]]
"""The service discovery configuration classes, by YAML key such as ``http_sd_configs``.

The caller passes them to ``load``.
"""


class Unmarshaler(Decoder):
    """Decodes one YAML document, collecting all type errors so that they are reported together."""

    struct_type = Settings

    def __init__(self, kinds: Kinds) -> None:
        super().__init__()
        self.kinds = kinds
        self._nodes = 0
        self._depth = 0

    def section[S: Settings](self, node: Node, kind: type[S]) -> S:
        """Decode a YAML mapping into the configuration class ``kind``.

        The result is validated unless it had type errors.
        """
        known = len(self.problems)
        found = kind(line=_line(node))
        if not isinstance(node, yaml.MappingNode):
            self.problems.append(self._mismatch(node, Target(kind)))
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
        for key, value, is_merged in _pairs(node):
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
                found.add(
                    name,
                    self.decode(
                        value, Target(GenericAlias(list, self.kinds[name]), (), [], f"empty or null section in {name}")
                    ),
                )
            else:
                self.problems.append(f"line {_line(key)}: field {name} {_UNKNOWN_FIELD} {section.go_type}")

    def _set(self, owner: Settings, item: FieldSpec, node: Node) -> None:
        value = self.value(node, item.type, item.empty)
        if value is not UNSET:
            setattr(owner, item.name, value)

    def value(self, node: Node, kind: Any, empty: str = "") -> Any:
        """Decode a YAML node as the Python type ``kind``. ``empty`` is the error message for a null list item."""
        return self.decode(node, Target(kind, null_item_error=empty))

    def decode(self, raw: Node, target: Target) -> Any:
        self._nodes += 1
        if self._nodes > MAX_NODES:
            raise SettingsError("yaml: document contains excessive aliasing", _line(raw))
        self._depth += 1
        try:
            if self._depth > MAX_DEPTH:
                raise SettingsError(f"yaml: exceeded max depth of {MAX_DEPTH}", _line(raw))
            return super().decode(raw, target)
        finally:
            self._depth -= 1

    def _is_null(self, raw: Node) -> bool:
        return _is_null(raw)

    def _null(self, target: Target) -> Any:
        zero = None if NoneType in alternatives(target.kind) else _nothing(target.kind)
        return target.default if zero is UNSET else zero

    def _plain(self, raw: Node) -> Any:
        return _plain(raw)

    def _fits(self, raw: Node, kind: Any) -> bool:
        if not isinstance(raw, _NODES[self._shape(kind)]):
            return False
        if kind is str or kind not in _GO_TYPES:
            return True
        value = _resolved(raw)
        if kind is bool or type(value) not in (int, float):
            return type(value) is kind
        return kind is float or ((type(value) is int or value.is_integer()) and (kind is int or value >= 0))

    def _mismatch(self, raw: Node, target: Target) -> str:
        if isinstance(raw, yaml.ScalarNode):
            text = raw.value if len(raw.value) <= 10 else f"{raw.value[:7]}..."
            found = f"{_TAGS.get(type(_resolved(raw)), '!!null')} `{text}`"
        else:
            found = "!!seq" if isinstance(raw, yaml.SequenceNode) else "!!map"
        return f"line {_line(raw)}: cannot unmarshal {found} into {_go_type(alternatives(target.kind)[0])}"

    def _entries(self, raw: Node) -> Iterator[tuple[str, Node]]:
        seen: set[str] = set()
        for key, item, is_merged in _pairs(raw):
            if (name := _text(key)) not in seen:
                seen.add(name)
                yield name, item
            elif not is_merged:
                self.problems.append(f'line {_line(key)}: key "{name}" already set in map')

    def _items(self, raw: Node, target: Target) -> Iterator[Node]:
        for item in raw.value:
            if target.null_item_error and _is_null(item):
                raise SettingsError(target.null_item_error, _line(item))
            yield item

    def _scalar(self, raw: Node, target: Target) -> Any:
        kind = target.kind
        if kind in (str, Secret, FileName):
            return kind(_text(raw))
        if kind in _GO_TYPES:
            return kind(_resolved(raw))
        try:
            return kind(_text(raw)) if issubclass(kind, StrEnum) else kind.parse(_text(raw))
        except ValueError as exc:
            raise SettingsError(str(exc), _line(raw)) from exc

    def _struct(self, raw: Node, target: Target) -> Any:
        return self.section(raw, target.kind)


@dataclass(slots=True, kw_only=True)
class DiscoveryConfigs(Settings):
    """The decoded service discovery configurations (``static_configs`` and ``*_sd_configs``), by YAML key."""

    by_key: dict[str, list[Any]] = field(default_factory=dict, metadata=HIDDEN)

    def add(self, key: str, sections: Any) -> None:
        if sections is not UNSET:
            self.by_key[key] = sections


def load[S: Settings](text: str | bytes, kind: type[S], kinds: Kinds | None = None, *, is_strict: bool = True) -> S:
    """Decode a YAML document into the configuration class ``kind``.

    An empty document gives the defaults. ``kinds`` holds the service discovery configuration classes by YAML key.
    ``is_strict`` rejects unknown fields.

    Raises:
        SettingsError: the text is not YAML, or Prometheus would reject it.

    """
    try:
        documents = yaml.compose_all(text, Loader=yaml.CSafeLoader)
        node, second = next(documents, None), next(documents, None)
    except (yaml.YAMLError, UnicodeDecodeError, RecursionError) as exc:
        raise SettingsError(str(located_error(text, exc))) from exc
    if second is not None and not _is_null(second):
        logger = logging.getLogger("sextant.scrape.settings.decode")
        logger.warning("line %d: only the first YAML document is read", _line(second))
    reader = Unmarshaler(kinds or {})
    found: S = reader.section(yaml.MappingNode(f"{_PREFIX}map", []) if node is None or _is_null(node) else node, kind)
    if problems := [problem for problem in reader.problems if is_strict or _UNKNOWN_FIELD not in problem]:
        raise SettingsError("\n  ".join(["yaml: unmarshal errors:", *problems]))
    return found


def _targets(section: Settings) -> dict[str, tuple[Settings, FieldSpec]]:
    """Map each YAML key to the field that it sets and the (possibly inlined) section that owns the field."""
    targets: dict[str, tuple[Settings, FieldSpec]] = {}
    for item in declared(type(section)):
        if item.inline:
            targets.update(_targets(getattr(section, item.name)))
        else:
            targets[item.key] = (section, item)
    return targets


def _found_kinds(section: Settings) -> DiscoveryConfigs | None:
    values = (getattr(section, item.name) for item in declared(type(section)) if item.inline)
    return next((value for value in values if isinstance(value, DiscoveryConfigs)), None)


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
    return UNSET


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


def _pairs(node: Node) -> Iterator[tuple[Node, Node, bool]]:
    """Yield keys and values, and whether each comes from a YAML merge (``<<``). The mapping's own keys come first."""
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
        for key, value, _ in _pairs(source):
            yield key, value, True
