"""Sets of field paths, in the form of FieldsV1 (the JSON of ``managedFields[].fieldsV1``).

A node is a dict from path elements to nodes. Elements are ``f:<field>``, ``k:{<keys>}`` for an item of a list-map,
``v:<value>`` for an item of a set and ``i:<index>``. An empty node is a member of the set; a node with children is a
member too if it holds ``.``. The root is never a member, so an empty root is the empty set.

Sets are immutable: no function modifies its arguments, and results may share parts with them.
Upstream counterpart: structured-merge-diff's fieldpath.
"""

from collections.abc import Iterator
from functools import lru_cache
from typing import Any, Final

import orjson

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.kube.apimachinery.meta import DEEPEST
from sextant._shared.kube.apimachinery.steps import count_step, sorted_keys

type FieldSet = dict[str, Any]
SELF: Final = "."
ANY: Final = "*"


class FieldSetError(ValueError):
    """The JSON is not a field set."""


def key_element(keys: dict[str, Any]) -> str:
    return "k:" + orjson.dumps(keys, option=orjson.OPT_SORT_KEYS).decode()


def value_element(value: Any) -> str:
    return "v:" + orjson.dumps(value).decode()


def element_text(element: str) -> str:
    """Return an element as conflict messages print it: ``.spec``, ``[name="x"]``, ``[="v"]``, ``[0]``."""
    kind, _, rest = element.partition(":")
    if kind == "f":
        return f".{rest}"
    if kind == "k":
        return "[" + ",".join(f"{name}={_value_text(value)}" for name, value in orjson.loads(rest).items()) + "]"
    return f"[={_value_text(orjson.loads(rest))}]" if kind == "v" else f"[{rest}]"


def _value_text(value: Any) -> str:
    return quote(value) if isinstance(value, str) else orjson.dumps(value).decode()


def is_member(node: FieldSet) -> bool:
    return not node or SELF in node


def from_paths(*paths: tuple[str, ...]) -> FieldSet:
    """Return the set of the given paths, each a tuple of elements."""
    root: FieldSet = {}
    for path in paths:
        leaf: FieldSet = {}
        for element in reversed(path):
            leaf = {element: leaf}
        root = union(root, leaf)
    return root


def iterate(root: FieldSet) -> Iterator[tuple[str, ...]]:
    """Yield the paths of all members, a parent before its children."""
    for element, node in root.items():
        count_step()
        if element != SELF:
            if is_member(node):
                yield (element,)
            for path in iterate(node):
                yield (element, *path)


def path_text(path: tuple[str, ...]) -> str:
    count_step()
    return "".join(element_text(element) for element in path)


def has(root: FieldSet, path: tuple[str, ...]) -> bool:
    node: FieldSet | None = root
    for element in path:
        node = None if node is None else node.get(element)
    return node is not None and bool(path) and is_member(node)


def union(left: FieldSet, right: FieldSet) -> FieldSet:
    if not left or not right:
        return left or right
    return _union(left, right)


def _union(left: FieldSet, right: FieldSet) -> FieldSet:
    if left is right:
        return left
    if not left:
        return right if is_member(right) else {SELF: {}, **right}
    if not right:
        return left if SELF in left else {SELF: {}, **left}
    out = dict(left)
    for element, node in right.items():
        count_step()
        found = out.get(element)
        out[element] = node if found is None else _union(found, node)
    return out


def difference(left: FieldSet, right: FieldSet) -> FieldSet:
    """Return the members of ``left`` that are not members of ``right``; children of a removed member stay."""
    if not left or not right:
        return left
    return _minus(left, right)


def _minus(left: FieldSet, right: FieldSet) -> FieldSet:
    kept: FieldSet = {}
    for element, node in left.items():
        count_step()
        other = right.get(element)
        if element == SELF:
            continue
        found = node if other is None else _subtract(node, other)
        if found is not None:
            kept[element] = found
    return kept


def _subtract(left: FieldSet, right: FieldSet) -> FieldSet | None:
    return _node(_minus(left, right), member=is_member(left) and not is_member(right))


def _node(children: FieldSet, *, member: bool) -> FieldSet | None:
    if not children:
        return {} if member else None
    return {SELF: {}, **children} if member else children


def intersection(left: FieldSet, right: FieldSet) -> FieldSet:
    kept: FieldSet = {}
    for element, node in left.items():
        count_step()
        other = right.get(element)
        if other is not None and element != SELF:
            both = _node(intersection(node, other), member=is_member(node) and is_member(other))
            if both is not None:
                kept[element] = both
    return kept


def without_trees(root: FieldSet, *paths: tuple[str, ...]) -> FieldSet:
    """Return the field set without the given paths and their descendants."""
    for path in paths:
        root = _without(root, path) or {}
    return root


def _without(node: FieldSet, path: tuple[str, ...]) -> FieldSet | None:
    child = node.get(path[0])
    if child is None:
        return node
    rest = {element: other for element, other in node.items() if element != path[0]}
    if len(path) > 1:
        found = _without(child, path[1:])
        if found:
            rest[path[0]] = found
    return rest or None


def only_trees(root: FieldSet, paths: list[tuple[str, ...]]) -> FieldSet:
    """Return the members on the way to the given paths, and their descendants. ``ANY`` stands for any element."""
    kept: FieldSet = {}
    for element, node in root.items():
        count_step()
        rests = [path[1:] for path in paths if path[0] in (element, ANY)]
        if rests and element != SELF:
            found = _node(only_trees(node, rests), member=is_member(node)) if all(rests) else node
            if found is not None:
                kept[element] = found
    return kept


def ordered(root: FieldSet) -> FieldSet:
    """Return a field set in canonical order: ``.``, then fields, keys and values, each sorted as text."""
    out, previous, is_sorted = root, "", True
    for element, node in root.items():
        count_step()
        is_sorted = is_sorted and previous <= element
        previous = element
        if node and (found := ordered(node)) is not node:
            if out is root:
                out = dict(root)
            out[element] = found
    if is_sorted:
        return out
    reordered: FieldSet = {}
    for element in sorted_keys(out):
        count_step()
        reordered[element] = out[element]
    return reordered


def encode(root: FieldSet) -> bytes:
    return orjson.dumps(ordered(root))


def decode(text: bytes | str) -> FieldSet:
    try:
        return check(orjson.loads(text))
    except orjson.JSONDecodeError as error:
        raise FieldSetError(f"error decoding set: {error}") from None


def check(fields: Any, depth: int = 0) -> FieldSet:
    """Validate a FieldsV1 document and return it as a field set; raise ``FieldSetError`` if it is malformed.

    ``depth`` is the current nesting level, for the depth limit.

    The JSON in ``k:`` and ``v:`` elements is canonicalized, and elements with unknown prefixes are dropped.
    """
    if not isinstance(fields, dict) or depth > DEEPEST:
        raise FieldSetError("error decoding set: expected an object" if depth <= DEEPEST else "exceeded max depth")
    if not depth and _is_canonical(fields, depth):
        return fields
    out: FieldSet = {}
    for element, node in fields.items():
        count_step()
        plain = element[:2] == "f:" or element == SELF
        canonical = element if plain else _canonical(element)
        if canonical is not None:
            out[canonical] = {} if node == {} or canonical == SELF else check(node, depth + 1)
    return out


def _is_canonical(fields: FieldSet, depth: int) -> bool:
    """Whether ``check`` has nothing to change or refuse, as in every set that the server has stored."""
    for element, node in fields.items():
        count_step()
        if not isinstance(node, dict) or depth > DEEPEST:
            return False
        if element == SELF:
            if node:
                return False
        elif not (element.startswith("f:") or _canonical(element) == element):
            return False
        if node and not _is_canonical(node, depth + 1):
            return False
    return True


@lru_cache(maxsize=8192)
def _canonical(element: str) -> str | None:
    kind, mark, rest = element[:1], element[1:2], element[2:]
    if mark != ":":
        raise FieldSetError(f"missing colon: {element}")
    try:
        if kind == "k":
            keys = orjson.loads(rest)
            if not isinstance(keys, dict):
                raise FieldSetError(f"parsing key as path element: {element}")
            return key_element(keys)
        if kind == "v":
            return value_element(orjson.loads(rest))
        return f"i:{int(rest)}" if kind == "i" else None
    except ValueError as error:
        raise FieldSetError(f"parsing key as path element: {error}") from None
