"""JSON patch (RFC 6902), as lenient as Kubernetes' library, evanphx/json-patch 4. Clients depend on that.

``replace`` adds a key that an object lacks, a negative index counts from the end of an array, and a missing ``value``
or a missing key to ``copy`` is null.
"""

import re
from collections.abc import Callable, Mapping
from itertools import product
from typing import Any

import orjson

from sextant._shared.kube.apimachinery.meta import DEEPEST, clone, is_nested_deeper
from sextant._shared.kube.apimachinery.patch.errors import PatchError, PatchKind, check_nesting
from sextant._shared.kube.apimachinery.patch.merge import differs
from sextant._shared.kube.apimachinery.steps import count_step

MAXIMUM_OPERATIONS = 10_000
# A few copies of copies would otherwise fill the memory, and many moves of a large value the time.
MAXIMUM_CARRIED_BYTES = 8 * 1024 * 1024
_APPEND = "-"
_INDEX = re.compile(r"[+-]?[0-9]{1,18}")
_MISSING = object()


def apply(doc: Any, ops: Any) -> Any:
    """Return ``doc`` with the JSON patch operations applied in order. If one fails, none takes effect."""
    if not isinstance(ops, list) or not all(isinstance(op, dict) for op in ops):
        raise PatchError("json: a JSON patch must be an array of operation objects")
    if len(ops) > MAXIMUM_OPERATIONS:
        text = f"The allowed maximum operations in a JSON patch is {MAXIMUM_OPERATIONS}, got {len(ops)}"
        raise PatchError(text, PatchKind.TOO_LARGE)
    check_nesting(ops)
    for op, name in product(ops, ("op", "path", "from")):
        if not isinstance(op.get(name), str | None):
            raise PatchError(f"error decoding patch: the {name} of an operation must be a string")
    root, carried = [clone(doc)], 0
    for op in ops:
        count_step()
        run = _operation(op)
        if op["op"] in {"copy", "move"}:
            carried += _check_carried(root, op)
            if carried > MAXIMUM_CARRIED_BYTES:
                text = f"copy and move operations carry more than {MAXIMUM_CARRIED_BYTES} bytes"
                raise PatchError(text, PatchKind.TOO_LARGE)
        run(root, op)
    check_nesting(root[0])
    return root[0]


def _check_carried(root: list[Any], op: Mapping[str, Any]) -> int:
    """Return the JSON size in bytes of the value that a ``copy`` or ``move`` operation takes from its ``from`` path.

    Raises PatchError if the value would be nested too deeply at its target.
    """
    source = _pointer(op, "from")
    found = _get(_container(root, source, op), source[-1])
    if is_nested_deeper(found, DEEPEST - len(_pointer(op, "path"))):
        raise PatchError(f"exceeded max depth of {DEEPEST}")
    return 0 if found is _MISSING else len(orjson.dumps(found))


def _operation(op: Mapping[str, Any]) -> Callable[[list[Any], Mapping[str, Any]], None]:
    found = _OPERATIONS.get(op.get("op", ""))
    if found is None:
        raise _failed(f"Unexpected kind: {op.get('op')}")
    return found


def _failed(message: str) -> PatchError:
    return PatchError(message, PatchKind.FAILED)


def _pointer(op: Mapping[str, Any], name: str) -> list[str]:
    """Parse the JSON pointer in the operation's field ``name`` into segments.

    They address the document as element 0 of a wrapper list, so that the root has a parent too.
    """
    text = op.get(name)
    if not isinstance(text, str):
        raise _failed(f"{op.get('op')} operation: missing {name}")
    if text and not text.startswith("/"):
        raise _failed(f"{op.get('op')} operation does not apply: doc is missing path: {text}: missing value")
    if text.count("/") > DEEPEST:
        raise PatchError(f"exceeded max depth of {DEEPEST}")
    return ["0", *(part.replace("~1", "/").replace("~0", "~") for part in text.split("/")[1:])]


def _container(root: list[Any], pointer: list[str], op: Mapping[str, Any]) -> Any:
    node: Any = root
    for part in pointer[:-1]:
        node = _get(node, part)
        if not isinstance(node, dict | list):
            raise _failed(f"{op['op']} operation does not apply: doc is missing path: {op.get('path')}: missing value")
    return node


def _index(part: str, *, limit: int) -> int | None:
    return int(part) % limit if _INDEX.fullmatch(part) and -limit <= int(part) < limit else None


def _get(node: Any, part: str) -> Any:
    if isinstance(node, dict):
        return node.get(part, _MISSING)
    if isinstance(node, list):
        position = _index(part, limit=len(node))
        return _MISSING if position is None else node[position]
    return _MISSING


def _insert(root: list[Any], pointer: list[str], value: Any, op: Mapping[str, Any]) -> None:
    if len(pointer) == 1:
        root[0] = value
        return
    node, part = _container(root, pointer, op), pointer[-1]
    if isinstance(node, dict):
        node[part] = value
        return
    position = len(node) if part == _APPEND else _index(part, limit=len(node) + 1)
    if position is None:
        raise _failed(f"{op['op']} operation does not apply: doc is missing path: {op.get('path')}: invalid index")
    node.insert(position, value)


def _take(root: list[Any], pointer: list[str], op: Mapping[str, Any], name: str = "path") -> Any:
    node, part = _container(root, pointer, op), pointer[-1]
    found = _get(node, part)
    if found is _MISSING:
        reason = f"unable to remove nonexistent key: {part}: missing value"
        raise _failed(f"{op['op']} operation does not apply: {name} {op.get(name)}: {reason}")
    if isinstance(node, list):
        node.pop(int(part))
    else:
        del node[part]
    return found


def _add(root: list[Any], op: Mapping[str, Any]) -> None:
    _insert(root, _pointer(op, "path"), clone(op.get("value")), op)


def _remove(root: list[Any], op: Mapping[str, Any]) -> None:
    pointer = _pointer(op, "path")
    if len(pointer) == 1:
        root[0] = None
    else:
        _take(root, pointer, op)


def _replace(root: list[Any], op: Mapping[str, Any]) -> None:
    pointer, value = _pointer(op, "path"), clone(op.get("value"))
    node = _container(root, pointer, op)
    if isinstance(node, dict):
        node[pointer[-1]] = value
    elif (position := _index(pointer[-1], limit=len(node))) is not None:
        node[position] = value
    else:
        raise _failed(f"replace operation does not apply: doc is missing key: {op['path']}: missing value")


def _move(root: list[Any], op: Mapping[str, Any]) -> None:
    source, target = _pointer(op, "from"), _pointer(op, "path")
    if target[: len(source)] == source and len(target) > len(source):
        raise _failed(f"move operation does not apply: {op['from']} cannot be moved into itself")
    _insert(root, target, _take(root, source, op, "from") if len(source) > 1 else root[0], op)


def _copy(root: list[Any], op: Mapping[str, Any]) -> None:
    source = _pointer(op, "from")
    node = _container(root, source, op)
    found = node.get(source[-1]) if isinstance(node, dict) else _get(node, source[-1])
    if found is _MISSING:
        raise _failed(f"copy operation does not apply: doc is missing from path: {op['from']}: missing value")
    _insert(root, _pointer(op, "path"), clone(found), op)


def _test(root: list[Any], op: Mapping[str, Any]) -> None:
    pointer = _pointer(op, "path")
    node = _container(root, pointer, op)
    found = node.get(pointer[-1]) if isinstance(node, dict) else _get(node, pointer[-1])
    if found is _MISSING or differs(found, op.get("value")):
        raise _failed(f"testing path {op['path']} failed: test failed")


_OPERATIONS: dict[str, Callable[[list[Any], Mapping[str, Any]], None]] = {
    "add": _add,
    "remove": _remove,
    "replace": _replace,
    "move": _move,
    "copy": _copy,
    "test": _test,
}
