"""The attribute actions (insert, update, delete and so on) shared by the ``attributes`` and ``resource`` processors."""

import hashlib
import math
import re
import struct
from collections.abc import Callable, Sequence
from typing import Any, Final

from opentelemetry.proto.common.v1.common_pb2 import AnyValue

from sextant._shared.foundation.formats.regex import PatternError, Regex
from sextant._systems.collector.component import Config
from sextant._systems.collector.ottl.errors import EvalError
from sextant._systems.collector.ottl.signature import parse_float
from sextant._systems.collector.ottl.values import Map, get_value, set_value, to_text
from sextant._systems.collector.pdata.payload import Client
from sextant._systems.collector.wireplan.actions import Convert, Extract, Hash, Put
from sextant._systems.collector.wireplan.editors import DeleteKey, KeepKeys
from sextant._systems.collector.wireplan.nodes import Constant, Matcher, Node

_SETTING: Final = ("insert", "update", "upsert")
_SOURCES: Final = ("value", "from_attribute", "from_context", "default_value")
_TYPES: Final = ("int", "double", "string")


class Action(Config, frozen=True):
    """One entry of ``actions``: an operation on attributes. The ``action`` name is case-insensitive."""

    key: str = ""
    value: Any = None
    pattern: str = ""
    from_attribute: str = ""
    from_context: str = ""
    default_value: Any = None
    converted_type: str = ""
    action: str = ""


def check(actions: Sequence[Action]) -> None:
    """Validate attribute actions, rejecting any that lacks a required field or sets one that it does not use.

    Raises:
        ValueError: with upstream's message and the action's index.

    """
    for place, action in enumerate(actions):
        if problem := _problem(action):
            raise ValueError(f"error creating AttrProc {problem} at the {place}-th actions")


def _problem(action: Action) -> str:
    name = action.action.lower()
    given = [source for source in _SOURCES if getattr(action, source) not in (None, "")]
    if name not in {*_SETTING, "delete", "hash", "extract", "convert"}:
        return (
            f'due to unsupported action "{name}" (valid values: {", ".join(_SETTING)}, delete, hash, extract, convert)'
        )
    if name in {"delete", "hash"}:
        if not action.key and not action.pattern:
            return 'due to missing required field (at least one of "key" and "pattern" have to be used)'
    elif not action.key:
        return 'due to missing required field "key"'
    if name in _SETTING:
        if not given:
            return 'due to none of "value", "from_attribute", "from_context", "default_value" being set'
        if len(set(given) - {"default_value"}) > 1:
            return "due to multiple value sources being set"
    elif given:
        return f'as action "{name}" does not use {", ".join(given)}'
    if action.converted_type and name != "convert":
        return f'as action "{name}" does not use the "converted_type" field'
    if name == "convert" and action.converted_type not in _TYPES:
        return (
            f'due to invalid value "{action.converted_type}" in field "converted_type" (valid values: '
            f"{', '.join(_TYPES)})"
        )
    return _pattern_problem(name, action.pattern)


def _pattern_problem(name: str, pattern: str) -> str:
    if name not in {"delete", "hash", "extract"}:
        return f'as action "{name}" does not use the "pattern" field' if pattern else ""
    if name == "extract" and not pattern:
        return 'due to missing required field "pattern" for action "extract"'
    try:
        groups = Regex(pattern).group_names
    except PatternError:
        return f'as field "pattern" has invalid pattern: "{pattern}"'
    if name == "extract" and not groups:
        return 'as field "pattern" contains no named matcher groups'
    if name == "extract" and None in groups:
        return 'as field "pattern" contains at least one unnamed matcher group'
    return ""


type Change = Callable[[Map, Client], None]


def compile_actions(actions: Sequence[Action]) -> Change:
    """Compile actions to a function that applies them to an attribute map, given the payload's client."""
    changes = [_COMPILE[action.action.lower()](action) for action in actions]

    def apply(attributes: Map, client: Client) -> None:
        for change in changes:
            change(attributes, client)

    return apply


def plan_actions(actions: Sequence[Action], role: int) -> list[Node]:
    """Compile actions to the nodes of a wire plan, which edit the attributes that ``role`` selects."""
    nodes: list[Node] = []
    for action in actions:
        name, pattern = action.action.lower(), Regex(action.pattern)
        matcher = Matcher(pattern.search) if action.pattern else None
        if name in _SETTING:
            nodes.append(Put(role, action, from_client))
        elif name == "hash":
            nodes.append(Hash(role, action.key, matcher, _digest))
        elif name == "extract":
            nodes.append(Extract(role, action.key, pattern.named_groups))
        elif name == "convert":
            nodes.append(Convert(role, action.key, action.converted_type, _converted))
        else:
            nodes += [DeleteKey(role, Constant(action.key))] if action.key else []
            nodes += [] if matcher is None else [KeepKeys(role, matcher, kept=False)]
    return nodes


def from_client(key: str, client: Client) -> str | None:
    """Return the client's value for a ``from_context`` key, or None if it has none.

    The key is ``metadata.NAME``, ``auth.NAME`` or ``client.address``.
    """
    if key == "client.address":
        return client.host
    if key.startswith("auth."):
        found = client.auth.get(key.removeprefix("auth."))
        if isinstance(found, str):
            return found
        return ";".join(found) if isinstance(found, list | tuple) and found else None
    values = client.metadata.get(key.removeprefix("metadata.").lower())
    return ";".join(values) if values else None


def _source(action: Action) -> Callable[[Map, Client], AnyValue | None]:
    """Return a function that gets an action's new value, falling back to ``default_value``."""
    fixed, default = (None if value is None else _value(value) for value in (action.value, action.default_value))

    def get(attributes: Map, client: Client) -> AnyValue | None:
        found = fixed
        if action.from_attribute:
            found = attributes.find(action.from_attribute)
        elif action.from_context:
            text = from_client(action.from_context, client)
            found = None if text is None else _value(text)
        return default if found is None else found

    return get


def _value(raw: Any) -> AnyValue:
    made = AnyValue()
    set_value(made, raw)
    return made


def _setting(action: Action) -> Change:
    get, key, how = _source(action), action.key, action.action.lower()

    def change(attributes: Map, client: Client) -> None:
        found = attributes.find(key)
        if (found is None and how == "update") or (found is not None and how == "insert"):
            return
        value = get(attributes, client)
        if value is not None:
            copy = _value(None)
            copy.CopyFrom(value)
            attributes.entry(key).CopyFrom(copy)

    return change


def _delete(action: Action) -> Change:
    pattern = Regex(action.pattern) if action.pattern else None

    def change(attributes: Map, _: Client) -> None:
        if action.key:
            attributes.remove(action.key)
        if pattern is not None:
            attributes.keep_if(lambda pair: not pattern.search(pair.key))

    return change


def _hash(action: Action) -> Change:
    pattern = Regex(action.pattern) if action.pattern else None

    def change(attributes: Map, _: Client) -> None:
        for pair in attributes:
            if pair.key == action.key:
                pair.value.string_value = hashed(pair.value)
            if pattern is not None and pattern.search(pair.key):
                pair.value.string_value = hashed(pair.value)

    return change


def hashed(value: AnyValue) -> str:
    """Return a value's SHA-256 for the ``hash`` action, encoding the value to bytes as the Collector does."""
    return _digest(get_value(value))


def _digest(value: Any) -> str:
    match value:
        case str() as text:
            data = text.encode()
        case bool() as flag:
            data = bytes([flag])
        case int() as number:
            data = struct.pack("<q", number)
        case float() as number:
            data = struct.pack("<d", number)
        case _:
            return ""
    return hashlib.sha256(data).hexdigest()


def _extract(action: Action) -> Change:
    pattern = Regex(action.pattern)

    def change(attributes: Map, _: Client) -> None:
        text = attributes.get(action.key)
        groups = pattern.named_groups(text) if isinstance(text, str) else None
        for name, value in (groups or {}).items():
            attributes.put(name, value or "")

    return change


def _convert(action: Action) -> Change:
    def change(attributes: Map, _: Client) -> None:
        found = attributes.find(action.key)
        if found is not None:
            converted = _converted(get_value(found), action.converted_type)
            if converted is not None:
                set_value(found, converted)

    return change


def _converted(value: Any, kind: str) -> str | int | float | None:
    """Convert a value to the type ``kind`` for the ``convert`` action. None means that it stays unchanged."""
    if kind == "string":
        return to_text(value)
    if not isinstance(value, str | bool | int | float):
        return None
    try:
        number = parse_float(value) if isinstance(value, str) else float(value)
    except EvalError:
        return None
    if kind == "double":
        return number
    if isinstance(value, str):
        whole = int(value) if re.fullmatch(r"[+-]?0{0,100}[0-9]{1,19}", value) else None
    else:
        whole = int(value) if math.isfinite(number) else None
    return whole if whole is not None and -(1 << 63) <= whole < 1 << 63 else None


_COMPILE: Final[dict[str, Callable[[Action], Change]]] = {
    **dict.fromkeys(_SETTING, _setting),
    "delete": _delete,
    "hash": _hash,
    "extract": _extract,
    "convert": _convert,
}
