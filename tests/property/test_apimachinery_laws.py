"""Laws of apimachinery that hold for every document, not only for the examples of the unit tests."""

import contextlib
import math
from decimal import ROUND_UP, Decimal

import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from sextant._shared.kube.apimachinery import fieldset, managedfields, typed
from sextant._shared.kube.apimachinery.fields import FieldRequirement, FieldSelector, parse_field_selector
from sextant._shared.kube.apimachinery.jsonpath import JSONPathError, compile_template
from sextant._shared.kube.apimachinery.labels import Requirement, Selector, SelectorError, parse_selector
from sextant._shared.kube.apimachinery.meta import clone
from sextant._shared.kube.apimachinery.patch import PatchError, merge, strategic_merge
from sextant._shared.kube.apimachinery.patch import json as jsonpatch
from sextant._shared.kube.apimachinery.quantity import Quantity, QuantityError
from sextant._shared.kube.apimachinery.schema import check_structural, compile_schema
from sextant._shared.kube.apimachinery.status import StatusError

pytestmark = pytest.mark.slow

KEYS = st.sampled_from(["a", "b", "name", "spec", "items", "x-y"])
TEXT = st.text(max_size=4)
SCALARS = (
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**63 - 1)
    | st.floats(allow_nan=False, allow_infinity=False)
    | TEXT
)
JSON = st.recursive(
    SCALARS, lambda inner: st.lists(inner, max_size=3) | st.dictionaries(KEYS, inner, max_size=4), max_leaves=12
)
OBJECTS = st.dictionaries(KEYS, JSON, max_size=4)


def without_nulls(value):
    if isinstance(value, dict):
        return {key: without_nulls(item) for key, item in value.items() if item is not None}
    return value


@given(OBJECTS, OBJECTS)
@pytest.mark.long
def test_a_merge_diff_applied_gives_the_new_document(old, new):
    new = without_nulls(new)
    assert not merge.differs(merge.apply(old, merge.diff(old, new)), new)


@given(OBJECTS, OBJECTS)
def test_merge_patches_are_idempotent_and_leave_their_inputs_alone(doc, patch):
    before = repr((doc, patch))
    once = merge.apply(doc, patch)
    assert merge.apply(once, patch) == once
    assert repr((doc, patch)) == before


# Documents of one small schema with every kind of list and map.
NAMES = st.sampled_from(["p", "q", "r", "s"])
ITEMS = st.lists(
    st.fixed_dictionaries({"name": NAMES}, optional={"image": TEXT, "n": st.integers(0, 9)}),
    max_size=4,
    unique_by=lambda item: item["name"],
)
LABELS = st.dictionaries(NAMES, TEXT, max_size=3)
SPECS = st.fixed_dictionaries(
    {},
    optional={
        "replicas": st.integers(0, 5),
        "labels": LABELS,
        "selector": LABELS,
        "items": ITEMS,
        "set": st.lists(NAMES, max_size=4, unique=True),
        "args": st.lists(NAMES, max_size=3),
        "inner": st.fixed_dictionaries({}, optional={"deep": ITEMS, "flag": st.booleans()}),
    },
)
ITEM_LIST = {
    "type": "array",
    "x-kubernetes-list-type": "map",
    "x-kubernetes-list-map-keys": ["name"],
    "x-kubernetes-patch-strategy": "merge",
    "x-kubernetes-patch-merge-key": "name",
    "items": {
        "type": "object",
        "properties": {"name": {"type": "string"}, "image": {"type": "string"}, "n": {"type": "integer", "default": 1}},
    },
}
SPEC = {
    "type": "object",
    "properties": {
        "replicas": {"type": "integer", "default": 1},
        "labels": {"type": "object", "additionalProperties": {"type": "string"}},
        "selector": {"type": "object", "x-kubernetes-map-type": "atomic", "additionalProperties": {"type": "string"}},
        "items": ITEM_LIST,
        "set": {
            "type": "array",
            "x-kubernetes-list-type": "set",
            "x-kubernetes-patch-strategy": "merge",
            "items": {"type": "string"},
        },
        "args": {"type": "array", "items": {"type": "string"}},
        "inner": {"type": "object", "properties": {"deep": ITEM_LIST, "flag": {"type": "boolean"}}},
    },
}
ROOT = {
    "type": "object",
    "properties": {
        "apiVersion": {"type": "string"},
        "kind": {"type": "string"},
        "metadata": {"type": "object", "properties": {"name": {"type": "string"}, "uid": {"type": "string"}}},
        "spec": SPEC,
    },
}
SCHEMA = compile_schema(ROOT)
SPEC_SCHEMA = compile_schema(SPEC)


@given(SPECS, SPECS)
def test_strategic_patches_are_idempotent(doc, patch):
    once = strategic_merge.apply(doc, patch, SPEC_SCHEMA)
    assert strategic_merge.apply(once, patch, SPEC_SCHEMA) == once


@given(SPECS, SPECS, SPECS)
def test_a_three_way_patch_reaches_what_was_wanted(original, modified, live):
    result = strategic_merge.apply(live, strategic_merge.three_way(original, modified, live, SPEC_SCHEMA), SPEC_SCHEMA)
    assert strategic_merge.three_way(modified, modified, result, SPEC_SCHEMA) == {}
    for key in ("replicas", "args"):
        if key in modified:
            assert result[key] == modified[key]
        elif key in original:
            assert key not in result


def resource(spec):
    return {"apiVersion": "x/v1", "kind": "W", "metadata": {"name": "w"}, "spec": spec}


def apply(live, spec, manager, *, force=True, now="2026-01-01T00:00:00Z"):
    done = managedfields.apply(
        live, resource(spec), manager=manager, api_version="x/v1", schema=SCHEMA, force=force, now=now
    )
    done["metadata"]["uid"] = "u"
    return done


@given(SPECS, SPECS)
def test_applying_twice_changes_nothing(other, spec):
    live = apply(apply(None, other, "other"), spec, "me")
    assert apply(live, spec, "me", force=False, now="2027-01-01T00:00:00Z") == live


@given(SPECS, SPECS)
@pytest.mark.long
def test_after_a_forced_apply_the_document_holds_all_that_was_applied(other, spec):
    live = apply(apply(None, other, "other"), spec, "me")
    assert managed_set(live, "me") == fieldset.ordered(
        fieldset.difference(typed.field_set(resource(spec), SCHEMA), STRIPPED)
    )
    change = typed.compare(typed.merge(live, resource(spec), SCHEMA), live, SCHEMA)
    assert change.is_same


STRIPPED = fieldset.from_paths(("f:apiVersion",), ("f:kind",), ("f:metadata", "f:name"))


def managed_set(live, manager):
    return next(
        (entry["fieldsV1"] for entry in live["metadata"].get("managedFields", []) if entry["manager"] == manager), {}
    )


@given(SPECS, SPECS)
def test_what_one_applier_drops_leaves_the_fields_of_others_untouched(mine, theirs):
    live = apply(apply(None, theirs, "other"), mine, "me")
    dropped = apply(live, {}, "me")
    present = typed.compare({}, dropped, SCHEMA).added
    assert [path for path in fieldset.iterate(managed_set(live, "other")) if not fieldset.has(present, path)] == []
    assert managed_set(dropped, "other") == managed_set(live, "other")


@given(SPECS, SPECS)
@pytest.mark.long
def test_comparisons_are_antisymmetric_and_disjoint(left, right):
    there, back = typed.compare(left, right, SPEC_SCHEMA), typed.compare(right, left, SPEC_SCHEMA)
    assert there.added == back.removed
    assert there.modified == back.modified
    assert not fieldset.intersection(there.added, there.modified)
    assert typed.compare(left, left, SPEC_SCHEMA).is_same


@given(SPECS, SPECS)
def test_an_updater_owns_what_it_changed_and_times_follow_changes(old, new):
    live = resource(old)
    managedfields.track_update(live, None, manager="a", api_version="x/v1", schema=SCHEMA, now="2026-01-01T00:00:00Z")
    live["metadata"]["uid"] = "u"
    edited = {**clone(live), "spec": new}
    managedfields.track_update(edited, live, manager="b", api_version="x/v1", schema=SCHEMA, now="2026-01-02T00:00:00Z")
    if old == new:
        assert edited["metadata"].get("managedFields") == live["metadata"].get("managedFields")
    change = typed.compare(live["spec"], new, SPEC_SCHEMA)
    changed = fieldset.union(change.modified, change.added)
    mine = managed_set(edited, "b").get("f:spec", {})
    assert fieldset.difference(changed, mine) == {}


ELEMENTS = st.sampled_from(["f:a", "f:b", 'k:{"name":"x"}', 'v:"y"', "i:0"])
SETS = st.recursive(
    st.just({}), lambda inner: st.dictionaries(ELEMENTS | st.just("."), inner, max_size=4), max_leaves=10
)


def normal(node):
    return {element: {} if element == "." else normal(inner) for element, inner in node.items()}


ROOTS = SETS.map(normal).map(lambda node: {element: inner for element, inner in node.items() if element != "."})


def members(root):
    return set(fieldset.iterate(root))


@given(ROOTS, ROOTS)
def test_field_sets_obey_set_algebra(left, right):
    assert members(fieldset.union(left, right)) == members(left) | members(right)
    assert members(fieldset.intersection(left, right)) == members(left) & members(right)
    assert members(fieldset.difference(left, right)) == members(left) - members(right)
    assert members(fieldset.decode(fieldset.encode(left))) == members(left)


@given(OBJECTS)
def test_walkers_never_raise_and_pruning_and_defaulting_are_idempotent(doc):
    for schema in (SPEC_SCHEMA, SCHEMA):
        copied = clone(doc)
        schema.validate(copied)
        schema.decode_errors(copied)
        found = schema.unknown_fields(copied)
        assert copied == doc
        assert schema.prune(copied) == found
        assert schema.prune(copied) == []
        schema.default(copied)
        again = clone(copied)
        schema.default(again)
        assert again == copied
        schema.decode(copied)


@given(OBJECTS)
@pytest.mark.long
def test_any_json_may_be_taken_for_a_schema(node):
    check_structural(node)


@given(
    OBJECTS,
    st.lists(
        st.fixed_dictionaries(
            {
                "op": st.sampled_from(["add", "remove", "replace", "move", "copy", "test"]),
                "path": st.sampled_from(["", "/a", "/a/0", "/a/-", "/name/a", "/b"]),
            },
            optional={"from": st.sampled_from(["", "/a", "/b"]), "value": JSON},
        ),
        max_size=6,
    ),
)
def test_json_patches_apply_or_raise_their_own_error(doc, ops):
    before = repr((doc, ops))
    with contextlib.suppress(PatchError):
        jsonpatch.apply(doc, ops)
    assert repr((doc, ops)) == before


@given(OBJECTS, OBJECTS)
@pytest.mark.long
def test_strategic_patches_of_any_shape_apply_or_raise_their_own_error(doc, patch):
    with contextlib.suppress(PatchError):
        strategic_merge.apply(doc, patch, SPEC_SCHEMA)


@given(OBJECTS, OBJECTS)
@pytest.mark.long
def test_apply_of_any_shape_gives_a_document_or_a_status(live, spec):
    current = {"apiVersion": "x/v1", "kind": "W", "metadata": {"uid": "u"}, "spec": live}
    with contextlib.suppress(StatusError):
        apply(current, spec, "me")


AMOUNTS = st.decimals(min_value=-(10**12), max_value=10**12, allow_nan=False, places=9)


@given(AMOUNTS, AMOUNTS)
def test_quantities_add_and_compare_like_decimals(left, right):
    one, other = Quantity.parse(f"{left:f}"), Quantity.parse(f"{right:f}")
    assert (one + other).nanos == int((left + right) * 10**9)
    assert (one - other).nanos == int((left - right) * 10**9)
    assert (one < other) == (left < right)
    assert one.value() == int(left.to_integral_value(ROUND_UP))


@given(AMOUNTS, st.sampled_from(["", "n", "u", "m", "k", "M", "Ki", "Mi", "e3", "E-2"]))
def test_the_canonical_text_of_a_quantity_reads_back_equal(amount, suffix):
    found = Quantity.parse(f"{amount:f}{suffix}")
    assert Quantity.parse(str(found)) == found
    assert str(Quantity.parse(str(found))) == str(found)
    scale = {
        "n": Decimal("1e-9"),
        "u": Decimal("1e-6"),
        "m": Decimal("0.001"),
        "k": 1000,
        "M": 10**6,
        "Ki": 1024,
        "Mi": 1 << 20,
        "e3": 1000,
        "E-2": Decimal("0.01"),
    }
    exact = amount * scale.get(suffix, 1) * 10**9
    assume(abs(exact) < 2**63 * 10**9)
    assert found.nanos == (math.ceil(exact) if exact >= 0 else math.floor(exact))


@given(st.text("0123456789.eEiKMGnum+- x", max_size=12))
def test_any_text_is_a_quantity_or_an_error(text):
    try:
        Quantity.parse(text)
    except QuantityError:
        return


LABEL = st.from_regex(r"\A[a-z]([-a-z0-9]{0,5}[a-z0-9])?\Z")
REQUIREMENTS = st.one_of(
    st.builds(
        lambda key, op, value: Requirement(key, op, (value,)),
        LABEL,
        st.sampled_from(["=", "==", "!="]),
        LABEL | st.just(""),
    ),
    st.builds(
        lambda key, op, values: Requirement(key, op, tuple(sorted(values))),
        LABEL,
        st.sampled_from(["in", "notin"]),
        st.sets(LABEL | st.just(""), min_size=1, max_size=3),
    ),
    st.builds(Requirement, LABEL, st.sampled_from(["exists", "!"]), st.just(())),
    st.builds(
        lambda key, op, value: Requirement(key, op, (str(value),)),
        LABEL,
        st.sampled_from(["gt", "lt"]),
        st.integers(0, 2**63 - 1),
    ),
)


@given(st.lists(REQUIREMENTS, max_size=4))
def test_label_selectors_read_back_what_they_print(requirements):
    selector = Selector(tuple(sorted(requirements, key=lambda requirement: requirement.key)))
    assert parse_selector(str(selector)) == selector


@given(st.text("ab=!,()<> \tin", max_size=20))
def test_any_text_is_a_label_selector_or_an_error(text):
    try:
        parse_selector(text).matches({"a": "b"})
    except SelectorError:
        return


@given(st.lists(st.tuples(LABEL, st.sampled_from(["=", "!="]), st.text(max_size=5)), max_size=3))
def test_field_selectors_read_back_what_they_print(terms):
    selector = FieldSelector(tuple(FieldRequirement(*term) for term in terms))
    assert set(parse_field_selector(str(selector)).requirements) == set(selector.requirements)


@settings(max_examples=300)
@given(st.text("{}[]().*?@$'\"\\:,0123ab= <!|range end", max_size=24), OBJECTS)
def test_any_text_is_a_template_or_an_error(text, doc):
    try:
        compile_template(text).render(doc)
    except JSONPathError:
        return
