"""Schema-aware operations for server-side apply: field sets, comparison and merging.

Upstream counterpart: structured-merge-diff's typed values. For values without a schema, objects are granular and lists
are atomic. Upstream compares Go structs, in which some unset fields are null. Objects here leave those out, so a
comparison takes a schema's ``null_fields`` as null where they are absent.
"""

from typing import Any, Final, NamedTuple

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import fieldset
from sextant._shared.kube.apimachinery.fieldset import SELF, FieldSet, element_text, key_element, value_element
from sextant._shared.kube.apimachinery.meta import DEEPEST
from sextant._shared.kube.apimachinery.schema import Schema
from sextant._shared.kube.apimachinery.steps import count_step, sorted_keys

# Defaults that Go code gives to fields which are keys of lists; the schemas of built-in kinds do not carry them.
_KEY_DEFAULTS = {"protocol": "TCP"}
# The other keys in built-in types default to Go's zero value, except these.
_OPTIONAL_KEYS = frozenset(
    {
        ("AllocatedDeviceStatus", "shareID"),
        ("FlowSchemaCondition", "type"),
        ("ObjectReference", "name"),
        ("PriorityLevelConfigurationCondition", "type"),
    }
)
# Struct fields that upstream's types always hold, even when nothing is set in them: nobody can add or remove them.
_ALWAYS_THERE = frozenset({"metadata", "spec", "status", "template", "jobTemplate", "strategy", "updateStrategy"})
_MISSING: Final[Any] = object()
_SCALARS: Final = frozenset({str, int, float, bool})
_EXPECTED: Final[dict[str, tuple[str, tuple[type, ...]]]] = {
    "string": ("string", (str,)),
    "boolean": ("boolean", (bool,)),
    "integer": ("numeric (int or float)", (int, float)),
    "number": ("numeric (int or float)", (int, float)),
    "object": ("map", ()),
    "array": ("list", ()),
}
_GO_TYPES: Final[dict[type, str]] = {
    str: "string",
    bool: "bool",
    int: "int64",
    float: "float64",
    list: "[]interface {}",
    dict: "map[string]interface {}",
}
_FIELD_ELEMENTS: Final[dict[object, str]] = {}
_MOST_INTERNED: Final = 2048
_LONGEST_INTERNED: Final = 64


class TypedError(ValueError):
    """A document does not match its schema. ``str`` lists every mismatch, as upstream does."""

    def __init__(self, problems: list[str]) -> None:
        super().__init__(problems[0] if len(problems) == 1 else "\n  ".join(["errors:", *problems]))


def is_atomic_list(schema: Schema | None) -> bool:
    return schema is None or schema.kind_of != "array" or schema.list_type == "atomic"


def is_atomic_map(schema: Schema | None) -> bool:
    return schema is not None and schema.map_type == "atomic"


def child_of(schema: Schema | None, key: str) -> Schema | None:
    return schema.properties.get(key, schema.additional) if schema is not None else None


def items_of(schema: Schema | None) -> Schema | None:
    return schema.items if schema is not None else None


def _field_element(key: object) -> str:
    """Return the path element of a field. Short ones are interned, since most objects have the same fields."""
    element = _FIELD_ELEMENTS.get(key)
    if element is None:
        element = f"f:{key}"
        if len(_FIELD_ELEMENTS) >= _MOST_INTERNED:
            _FIELD_ELEMENTS.clear()
        if len(element) <= _LONGEST_INTERNED:
            _FIELD_ELEMENTS[key] = element
    return element


def item_element(item: Any, schema: Schema) -> str:
    """Return the FieldsV1 path element of a list item: ``k:{keys}`` in a list-map, ``v:value`` in a set.

    ``schema`` is the schema of the list.
    """
    count_step()
    if schema.list_type == "set":
        if isinstance(item, list):
            raise TypedError([": not supported: associative list with lists as elements"])
        if isinstance(item, dict) or item is None:
            what = "an explicit null" if item is None else "a map type"
            raise TypedError([f": associative list without keys has an element that's {what}"])
        return value_element(item)
    if item is None:
        raise TypedError([": associative list with keys may not have a null element"])
    if not isinstance(item, dict):
        raise TypedError([": associative list with keys may not have non-map elements"])
    keys = {}
    for name in schema.list_map_keys:
        if name in item:
            keys[name] = item[name]
        elif (default := _key_default(schema, name)) is not None:
            keys[name] = default
    if not keys:
        names = " ".join(f'"{name}"' for name in schema.list_map_keys)
        text = f"associative list with keys has an element that omits all key fields [{names}]"
        raise TypedError([f": {text} (and doesn't have default values for any key fields)"])
    return key_element(keys)


def _key_default(schema: Schema, name: str) -> Any:
    field = child_of(schema.items, name)
    declared = field.node.get("default") if field is not None else None
    if declared is not None:
        return declared
    item = schema.items
    if field is None or item is None or not item.type_name or (item.type_name, name) in _OPTIONAL_KEYS:
        return _KEY_DEFAULTS.get(name)
    return _KEY_DEFAULTS.get(name, 0 if field.kind_of == "integer" else "")


def _check(depth: int) -> None:
    count_step()
    if depth > DEEPEST:
        raise TypedError([f"exceeded max depth of {DEEPEST}"])


def field_set(doc: JSONObject, schema: Schema | None, *, strict: bool = False) -> FieldSet:
    """Return the set of field paths that ``doc`` sets, as recorded in managedFields.

    With ``strict``, undeclared fields, values of a wrong type and duplicate list items raise TypedError.
    """
    if strict and (problems := _problems(doc, schema, 0, is_open=False)):
        raise TypedError(problems)
    return _map_fields(doc, schema, 0)


def _problems(value: Any, schema: Schema | None, depth: int, *, is_open: bool) -> list[str]:
    """Return how a value departs from its schema, with paths that start at it. A null fits everywhere.

    ``is_open`` says that an enclosing object preserves unknown fields, which here holds for all below it.
    """
    if value is None or schema is None:
        return []
    _check(depth)
    kind = schema.kind_of
    if isinstance(value, dict) and kind == "object":
        return _map_problems(value, schema, depth, is_open=is_open or schema.preserves_unknown)
    if isinstance(value, list) and kind == "array":
        return _list_problems(value, schema, depth, is_open=is_open or schema.preserves_unknown)
    name, types = _expected(schema)
    # Upstream prints some of the values themselves, which may be a Secret's.
    return [] if not name or type(value) in types else [f": expected {name}, got {_GO_TYPES.get(type(value))}"]


def _expected(schema: Schema) -> tuple[str, tuple[type, ...]]:
    """Return upstream's name for the type of a schema, and the scalars that fit it. Without a name, anything does."""
    if schema.type_name and schema.preserves_unknown:
        return "", ()
    if schema.is_int_or_string or (schema.kind_of == "string" and schema.format not in ("", "byte")):
        return "any scalar", (str, int, float, bool)
    return _EXPECTED.get(schema.kind_of, ("", ()))


def _map_problems(value: JSONObject, schema: Schema, depth: int, *, is_open: bool) -> list[str]:
    problems: list[str] = []
    declared, additional = schema.properties, schema.additional
    for key, item in value.items():
        count_step()
        child = declared.get(key, additional)
        if child is None:
            if declared and not is_open and not schema.node.get("additionalProperties"):
                problems.append(f".{key}: field not declared in schema")
        elif type(item) is str and child.kind_of == "string":
            continue
        elif found := _problems(item, child, depth + 1, is_open=is_open and not child.type_name):
            problems += [f".{key}{problem}" for problem in found]
    return problems


def _list_problems(value: list[Any], schema: Schema, depth: int, *, is_open: bool) -> list[str]:
    problems: list[str] = []
    seen: set[str] = set()
    for position, item in enumerate(value):
        count_step()
        try:
            element = f"i:{position}" if is_atomic_list(schema) else item_element(item, schema)
        except TypedError as error:
            return [*problems, f": element {position}{error}"]
        if element in seen:
            problems.append(f": duplicate entries for key {element_text(element)}")
        seen.add(element)
        if found := _problems(item, schema.items, depth + 1, is_open=is_open):
            problems += [element_text(element) + problem for problem in found]
    return problems


def _fields(value: Any, schema: Schema | None, depth: int) -> FieldSet | None:
    """Return the field set of one value, or None if the value contributes no fields."""
    _check(depth)
    if isinstance(value, dict) and not is_atomic_map(schema):
        return _map_fields(value, schema, depth) or None
    if isinstance(value, list) and schema is not None and not is_atomic_list(schema):
        return _list_fields(value, schema, depth) or None
    return {}


def _map_fields(value: JSONObject, schema: Schema | None, depth: int) -> FieldSet:
    out: FieldSet = {}
    declared = schema.properties if schema is not None else {}
    for key, item in value.items():
        count_step()
        if type(item) in _SCALARS:
            out[f"f:{key}"] = {}
            continue
        node = _fields(item, child_of(schema, key), depth + 1)
        if item == {} or key not in declared:
            node = _with_self(node)
        if node is not None:
            out[f"f:{key}"] = node
    return out


def _with_self(node: FieldSet | None) -> FieldSet:
    return node if node is not None and (not node or SELF in node) else {SELF: {}, **node} if node else {}


def _list_fields(value: list[Any], schema: Schema, depth: int) -> FieldSet:
    """Items that share a key are owned as one, without their parts."""
    return {
        element: _with_self(_fields(items[0], schema.items, depth + 1)) if len(items) == 1 else {}
        for element, items in _by_element(value, schema).items()
    }


def with_nulls(value: Any, schema: Schema | None) -> Any:
    """Return a stored object with the nulls that Go writes for unset fields."""
    if schema is None or not isinstance(value, dict):
        return value
    count_step()
    out = dict(value)
    structs = schema.struct_fields
    for key in value:
        if key in structs:
            item, struct = value[key], structs[key]
            out[key] = [with_nulls(one, struct) for one in item] if type(item) is list else with_nulls(item, struct)
    for name in schema.null_fields:
        out.setdefault(name, None)
    return out


def present(fields: FieldSet, value: Any, schema: Schema | None) -> FieldSet:
    """Return the ``fields`` that ``value`` really has, without the nulls that a comparison assumes."""
    count_step()
    if isinstance(value, list) and schema is not None and fields:
        parts = {element: items[0] for element, items in _by_element(value, schema).items()}
    elif isinstance(value, dict) and fields:
        parts = {f"f:{key}": item for key, item in value.items()}
    else:
        return fields
    return {
        element: present(node, parts.get(element), _child_by_element(schema, element))
        for element, node in fields.items()
        if element == SELF or element in parts
    }


class Comparison(NamedTuple):
    """The fields added, modified and removed between two documents. The sets are disjoint."""

    removed: FieldSet
    modified: FieldSet
    added: FieldSet

    @property
    def is_same(self) -> bool:
        return not (self.removed or self.modified or self.added)


_SAME = Comparison({}, {}, {})
# A node of a comparison: like the sets, but ``None`` where there is nothing.
type _Nodes = tuple[FieldSet | None, FieldSet | None, FieldSet | None]
_NOTHING: _Nodes = (None, None, None)


def compare(old: JSONObject, new: JSONObject, schema: Schema | None) -> Comparison:
    if equal(old, new):
        return _SAME
    removed, modified, added = _compare_maps(old, new, schema, 0)
    return Comparison(removed or {}, modified or {}, added or {})


def _compare(old: Any, new: Any, schema: Schema | None, depth: int) -> _Nodes:
    _check(depth)
    if old is _MISSING:
        return None, None, _whole(new, schema, depth)
    if new is _MISSING:
        return _whole(old, schema, depth), None, None
    if old == new and type(old) is type(new):
        return _NOTHING
    maps = isinstance(old, (dict, type(None))) and isinstance(new, (dict, type(None))) and bool(old or new)
    if maps and not is_atomic_map(schema):
        return _compare_maps(old or {}, new or {}, schema, depth)
    lists = isinstance(old, (list, type(None))) and isinstance(new, (list, type(None))) and bool(old or new)
    if lists and schema is not None and not is_atomic_list(schema):
        return _compare_lists(old or [], new or [], schema, depth)
    return _parts(old, schema, depth), {}, _parts(new, schema, depth)


def _parts(value: Any, schema: Schema | None, depth: int) -> FieldSet | None:
    """Return the fields that come or go when an object takes the place of another type of value, or yields it."""
    if not isinstance(value, dict):
        return None
    return {element: node for element, node in _whole(value, schema, depth).items() if element != SELF} or None


def _compare_maps(old: JSONObject, new: JSONObject, schema: Schema | None, depth: int) -> _Nodes:
    parts = []
    for key, before in old.items():
        count_step()
        after = new.get(key, _MISSING)
        if before is after or (before == after and type(before) is type(after)):
            continue
        child = child_of(schema, key)
        parts.append((f"f:{key}", _compare(before, _there(after, key, child, schema), child, depth + 1)))
    for key, after in new.items():
        count_step()
        if key not in old:
            child = child_of(schema, key)
            parts.append((_field_element(key), _compare(_there(_MISSING, key, child, schema), after, child, depth + 1)))
    return _gather(parts)


def _there(value: Any, key: str, schema: Schema | None, parent: Schema | None) -> Any:
    if value is not _MISSING or schema is None:
        return value
    if parent is not None and key in parent.null_fields:
        return None
    if key == "template" and parent is not None and parent.type_name == "ReplicationControllerSpec":
        return value  # a pointer, unlike other pod templates
    return {} if key in _ALWAYS_THERE and schema.type_name else value


def _gather(parts: list[tuple[str, _Nodes]]) -> _Nodes:
    removed: FieldSet = {}
    modified: FieldSet = {}
    added: FieldSet = {}
    for element, (lost, changed, gained) in parts:
        count_step()
        if lost is not None:
            removed[element] = lost
        if changed is not None:
            modified[element] = changed
        if gained is not None:
            added[element] = gained
    return removed or None, modified or None, added or None


def _by_element(value: list[Any], schema: Schema) -> dict[str, list[Any]]:
    found: dict[str, list[Any]] = {}
    for item in value:
        found.setdefault(item_element(item, schema), []).append(item)
    return found


def _compare_lists(old: list[Any], new: list[Any], schema: Schema, depth: int) -> _Nodes:
    before, after = _by_element(old, schema), _by_element(new, schema)
    return _gather(
        [
            (element, _compare_items(before.get(element, []), after.get(element, []), schema.items, depth))
            for element in [*before, *(element for element in after if element not in before)]
        ]
    )


def _compare_items(old: list[Any], new: list[Any], schema: Schema | None, depth: int) -> _Nodes:
    """Compare the old and new items of an associative list that have the same key.

    Duplicates of a key are treated together as one atomic value.
    """
    if len(old) <= 1 and len(new) <= 1:
        return _compare(old[0] if old else _MISSING, new[0] if new else _MISSING, schema, depth + 1)
    if len(old) > 1 and len(new) > 1:
        return _NOTHING if old == new else (None, {}, None)
    if len(old) > 1:
        return {}, None, _whole(new[0], schema, depth + 1) if new else None
    return _whole(old[0], schema, depth + 1) if old else None, None, {}


def _whole(value: Any, schema: Schema | None, depth: int) -> FieldSet:
    """Return the field set of a value that was added or removed entirely: the value itself and all its descendants."""
    _check(depth)
    if isinstance(value, dict) and value and not is_atomic_map(schema):
        _check(depth + 1)
        member: FieldSet = {}
        out: FieldSet = {SELF: member}
        for key in sorted_keys(value):  # which saves `fieldset.ordered` a copy
            count_step()
            item = value[key]
            node = _whole(item, child_of(schema, key), depth + 1) if isinstance(item, (dict, list)) else member
            out[_field_element(key)] = node
        if schema is not None:
            for name in schema.null_fields:
                out.setdefault(_field_element(name), member)
        return out
    if isinstance(value, list) and value and schema is not None and not is_atomic_list(schema):
        out = {SELF: {}}
        for element, found in _by_element(value, schema).items():
            out[element] = _whole(found[0], schema.items, depth + 1) if len(found) == 1 else {}
        return out
    return {}


def merge(live: Any, applied: Any, schema: Schema | None, depth: int = 0) -> Any:
    """Merge ``applied`` into ``live`` and return the result.

    ``applied`` must have passed ``field_set(strict=True)``.
    """
    _check(depth)
    if isinstance(live, dict) and isinstance(applied, dict) and (live or applied) and not is_atomic_map(schema):
        out = dict(live)
        for key, item in applied.items():
            count_step()
            plain = type(item) in _SCALARS or key not in live
            out[key] = item if plain else merge(live[key], item, child_of(schema, key), depth + 1)
        return out
    if isinstance(live, list) and isinstance(applied, list) and schema is not None and not is_atomic_list(schema):
        return _merge_lists(live, applied, schema, depth)
    # Where the parts have owners of their own, a null stands for an empty object or list, and that removes nothing.
    if applied is None and live and isinstance(live, (dict, list)):
        is_atomic = is_atomic_map(schema) if isinstance(live, dict) else is_atomic_list(schema)
        return None if is_atomic else live
    return applied


def _merge_lists(live: list[Any], applied: list[Any], schema: Schema, depth: int) -> list[Any]:
    """Merge two associative lists by item key.

    Applied items follow the applied order, and items that are only in ``live`` keep their positions around them.
    """
    left = [item_element(item, schema) for item in live]
    right = [item_element(item, schema) for item in applied]
    theirs, ours = dict(zip(right, applied, strict=True)), _unique(left, live)
    shared = [element for element in right if element in ours]
    out: list[Any] = []
    done: set[str] = set()
    i = j = at = 0

    def take(element: str) -> None:
        done.add(element)
        before = ours.get(element)
        out.append(theirs[element] if before is None else merge(before, theirs[element], schema.items, depth + 1))

    while i < len(left) or j < len(right):
        count_step()
        wanted = shared[at] if at < len(shared) else None
        if i < len(left) and j < len(right) and left[i] == right[j]:
            take(right[j])
            i, j, at = i + 1, j + 1, at + 1
        elif i < len(left) and j < len(right) and left[i] in theirs and wanted is not None and wanted != left[i]:
            i += 1
        elif i < len(left) and left[i] not in theirs:
            out.append(live[i])
            i += 1
        else:
            if i < len(left) and left[i] in done:
                i += 1
            if j < len(right):
                take(right[j])
                at += right[j] == wanted
                j += 1
    return out


def _unique(elements: list[str], items: list[Any]) -> dict[str, Any]:
    """Map each list item's path element to the item. A duplicated element maps to None, so that it is not merged."""
    found: dict[str, Any] = {}
    for element, item in zip(elements, items, strict=True):
        found[element] = None if element in found else item
    return found


def remove(
    value: Any, gone: FieldSet, schema: Schema | None, owned: FieldSet | None = None, *, leaves_null: bool = False
) -> Any:
    """Return ``value`` without the paths in the field set ``gone``, or None if that leaves it empty.

    A nested object or list that becomes empty is kept if it is itself in ``owned``, and removed otherwise. With
    ``leaves_null`` it becomes null in either case, as upstream.
    """
    if isinstance(value, dict) and value and not is_atomic_map(schema):
        return _remove_fields(value, gone, schema, owned or {}, leaves_null=leaves_null) or None
    if isinstance(value, list) and value and schema is not None and not is_atomic_list(schema):
        return _remove_items(value, gone, schema, owned or {}, leaves_null=leaves_null) or None
    return value


def _remove_fields(
    value: JSONObject, gone: FieldSet, schema: Schema | None, owned: FieldSet, *, leaves_null: bool
) -> JSONObject:
    kept: JSONObject = {}
    for key, item in value.items():
        count_step()
        node = gone.get(f"f:{key}")
        if node is None:
            kept[key] = item
        elif not fieldset.is_member(node):
            own = owned.get(f"f:{key}")
            left = remove(item, node, child_of(schema, key), own, leaves_null=leaves_null)
            if left is not None or item is None or leaves_null:
                kept[key] = left
            elif own is not None and fieldset.is_member(own):
                kept[key] = type(item)()
    return kept


def _remove_items(value: list[Any], gone: FieldSet, schema: Schema, owned: FieldSet, *, leaves_null: bool) -> list[Any]:
    kept = []
    for item in value:
        element = item_element(item, schema)
        node = gone.get(element)
        if node is None:
            kept.append(item)
        elif not fieldset.is_member(node):
            kept.append(remove(item, node, schema.items, owned.get(element), leaves_null=leaves_null))
    return kept


def with_named_fields(root: FieldSet, schema: Schema | None) -> FieldSet:
    """Return the field set with every schema-declared field that is an ancestor of a member added as a member."""
    out: FieldSet = {}
    for element, node in root.items():
        count_step()
        if element == SELF or not node:
            out[element] = node
            continue
        named = element.startswith("f:")
        child = child_of(schema, element[2:]) if named else items_of(schema)
        found = with_named_fields(node, child)
        declared = named and schema is not None and element[2:] in schema.properties
        out[element] = {SELF: {}, **found} if declared and SELF not in found else found
    return out


def reconciled(root: FieldSet, schema: Schema | None) -> FieldSet:
    """Adjust a field set to schema changes: children of a now atomic field are replaced by the field itself."""
    out = root
    for element, node in root.items():
        count_step()
        if not node or element == SELF:
            continue
        child = _child_by_element(schema, element)
        found = {} if child is not None and _is_atomic(child) else reconciled(node, child)
        if found is not node:
            out = {**out, element: found}
    return out


def _child_by_element(schema: Schema | None, element: str) -> Schema | None:
    return child_of(schema, element[2:]) if element.startswith("f:") else items_of(schema)


def _is_atomic(schema: Schema) -> bool:
    if schema.kind_of == "array":
        return is_atomic_list(schema)
    return schema.kind_of == "object" and is_atomic_map(schema)


def equal(left: Any, right: Any) -> bool:
    """Compare as JSON, where 1 and true differ."""
    return left == right and orjson.dumps(left, option=orjson.OPT_SORT_KEYS) == orjson.dumps(
        right, option=orjson.OPT_SORT_KEYS
    )
