"""JSON, merge and strategic merge patches."""

import pytest

from sextant._shared.kube.apimachinery.patch import PatchError, PatchKind, merge, strategic_merge
from sextant._shared.kube.apimachinery.patch import json as jsonpatch
from sextant._shared.kube.apimachinery.schema import compile_schema

PORTS = {
    "type": "array",
    "x-kubernetes-patch-strategy": "merge",
    "x-kubernetes-patch-merge-key": "port",
    "items": {"type": "object", "properties": {"port": {"type": "integer"}, "name": {"type": "string"}}},
}
SCHEMA = compile_schema(
    {
        "type": "object",
        "properties": {
            "finalizers": {"type": "array", "items": {"type": "string"}, "x-kubernetes-patch-strategy": "merge"},
            "args": {"type": "array", "items": {"type": "string"}},
            "strategy": {
                "type": "object",
                "x-kubernetes-patch-strategy": "retainKeys",
                "properties": {"type": {"type": "string"}, "rolling": {"type": "object"}},
            },
            "selector": {"type": "object", "x-kubernetes-patch-strategy": "replace"},
            "containers": {
                "type": "array",
                "x-kubernetes-patch-strategy": "merge",
                "x-kubernetes-patch-merge-key": "name",
                "items": {
                    "type": "object",
                    "properties": {"name": {"type": "string"}, "image": {"type": "string"}, "ports": PORTS},
                },
            },
            "labels": {"type": "object", "additionalProperties": {"type": "string"}},
        },
    }
)
A, B, C = ({"name": name, "image": f"{name}:1"} for name in "abc")


@pytest.mark.parametrize(
    ("doc", "ops", "expected"),
    [
        ({"a": 1}, [], {"a": 1}),
        ({}, [{"op": "add", "path": "/a", "value": 1}], {"a": 1}),
        ({"a": [1]}, [{"op": "add", "path": "/a/-", "value": 2}], {"a": [1, 2]}),
        ({"a": [1]}, [{"op": "add", "path": "/a/0", "value": 2}], {"a": [2, 1]}),
        ({"a/b": 1, "c~d": 2}, [{"op": "remove", "path": "/a~1b"}, {"op": "remove", "path": "/c~0d"}], {}),
        ({"a": [1, 2]}, [{"op": "remove", "path": "/a/0"}], {"a": [2]}),
        ({"a": [1]}, [{"op": "replace", "path": "/a/0", "value": 3}], {"a": [3]}),
        ({"a": 1}, [{"op": "move", "from": "/a", "path": "/b"}], {"b": 1}),
        (
            {"a": [1]},
            [{"op": "copy", "from": "/a", "path": "/b"}, {"op": "add", "path": "/b/-", "value": 2}],
            {"a": [1], "b": [1, 2]},
        ),
        ({"a": {"x": 1.0}}, [{"op": "test", "path": "/a", "value": {"x": 1}}], {"a": {"x": 1.0}}),
        ({}, [{"op": "test", "path": "/a", "value": None}], {}),
        ({"a": 1}, [{"op": "replace", "path": "", "value": {"b": 2}}], {"b": 2}),
        # Beyond the RFC, as in Kubernetes. The CSI snapshotter sets a first status with the first of these.
        ({}, [{"op": "replace", "path": "/status", "value": {"ready": True}}], {"status": {"ready": True}}),
        ({"a": [1, 2]}, [{"op": "replace", "path": "/a/-1", "value": 3}], {"a": [1, 3]}),
        ({"a": [1, 2]}, [{"op": "remove", "path": "/a/-2"}], {"a": [2]}),
        ({"a": [1, 2]}, [{"op": "add", "path": "/a/-1", "value": 3}], {"a": [1, 2, 3]}),
        ({"a": [1, 2]}, [{"op": "add", "path": "/a/01", "value": 3}], {"a": [1, 3, 2]}),
        ({"a": 1}, [{"op": "replace", "path": "/a"}, {"op": "add", "path": "/b"}], {"a": None, "b": None}),
        ({}, [{"op": "copy", "from": "/a", "path": "/b"}], {"b": None}),
    ],
)
def test_json_patches(doc, ops, expected):
    before = repr(doc)
    assert jsonpatch.apply(doc, ops) == expected
    assert repr(doc) == before


@pytest.mark.parametrize(
    ("ops", "kind"),
    [
        ({"op": "add"}, PatchKind.INVALID),
        ([1], PatchKind.INVALID),
        ([{"op": "spin", "path": "/a"}], PatchKind.FAILED),
        ([{"op": "add", "value": 1}], PatchKind.FAILED),
        ([{"op": []}], PatchKind.INVALID),
        ([{"op": "test", "path": "/a", "value": 2}], PatchKind.FAILED),
        ([{"op": "test", "path": "/n", "value": True}], PatchKind.FAILED),
        ([{"op": "remove", "path": "/x"}], PatchKind.FAILED),
        ([{"op": "replace", "path": "/x/y", "value": 1}], PatchKind.FAILED),
        ([{"op": "replace", "path": "/n/y", "value": 1}], PatchKind.FAILED),
        ([{"op": "replace", "path": "/a/1", "value": 1}], PatchKind.FAILED),
        ([{"op": "test", "path": "/a/1", "value": None}], PatchKind.FAILED),
        ([{"op": "add", "path": "/x/y", "value": 1}], PatchKind.FAILED),
        ([{"op": "add", "path": "/a/5", "value": 1}], PatchKind.FAILED),
        ([{"op": "add", "path": "/a/-3", "value": 1}], PatchKind.FAILED),
        ([{"op": "move", "from": "/a", "path": "/a/b"}], PatchKind.FAILED),
        ([{"op": "copy", "from": "/a/1", "path": "/y"}], PatchKind.FAILED),
        ([{"op": "test", "path": "/a", "value": [1]}] * 10_001, PatchKind.TOO_LARGE),
    ],
)
def test_json_patches_that_fail(ops, kind):
    with pytest.raises(PatchError) as caught:
        jsonpatch.apply({"a": [1], "n": 1}, ops)
    assert caught.value.kind is kind
    assert caught.value.code == kind.value


def test_merge_patches_follow_the_rfc():
    doc = {"a": "b", "c": {"d": "e", "f": "g"}, "l": [1, 2]}
    patch = {"a": "z", "c": {"f": None, "h": {"i": None, "j": 1}}, "l": [3]}
    assert merge.apply(doc, patch) == {"a": "z", "c": {"d": "e", "h": {"j": 1}}, "l": [3]}
    assert merge.apply({"a": [1]}, {"a": {"b": "c"}}) == {"a": {"b": "c"}}
    with pytest.raises(PatchError):
        merge.apply(doc, [1])


def test_merge_diffs_are_small():
    old, new = {"a": 1, "b": {"c": 1, "d": 2}, "l": [1]}, {"b": {"c": 1, "d": 3}, "l": [1], "n": True}
    assert merge.diff(old, new) == {"a": None, "b": {"d": 3}, "n": True}
    assert merge.diff({"a": 1}, {"a": True}) == {"a": True}


@pytest.mark.parametrize(
    ("doc", "patch", "expected"),
    [
        (
            {"containers": [A, B]},
            {"containers": [{"name": "b", "image": "b:2"}]},
            {"containers": [A, {"name": "b", "image": "b:2"}]},
        ),
        ({"containers": [A, B]}, {"containers": [C]}, {"containers": [C, A, B]}),
        ({"containers": [A, B]}, {"containers": [{"name": "a", "$patch": "delete"}]}, {"containers": [B]}),
        ({"containers": [A, B]}, {"containers": [C, {"$patch": "replace"}]}, {"containers": [C]}),
        ({"containers": [A]}, {"containers": None}, {}),
        ({}, {"hard": {"cpu": None, "pods": "1"}}, {"hard": {"pods": "1"}}),
        (
            {"containers": [{"name": "a", "ports": [{"port": 1, "name": "x"}]}]},
            {"containers": [{"name": "a", "ports": [{"port": 2}, {"port": 1, "name": None}]}]},
            {"containers": [{"name": "a", "ports": [{"port": 2}, {"port": 1}]}]},
        ),
        (
            {"containers": [A, B, C]},
            {
                "$setElementOrder/containers": [{"name": "c"}, {"name": "a"}],
                "containers": [{"name": "a", "image": "a:2"}],
            },
            {"containers": [B, C, {"name": "a", "image": "a:2"}]},
        ),
        ({"finalizers": ["x", "y"]}, {"finalizers": ["z", "x"]}, {"finalizers": ["z", "x", "y"]}),
        ({"finalizers": ["x", "y"]}, {"$deleteFromPrimitiveList/finalizers": ["x"]}, {"finalizers": ["y"]}),
        (
            {"finalizers": ["x", "y"]},
            {
                "$setElementOrder/finalizers": ["z", "y"],
                "$deleteFromPrimitiveList/finalizers": ["x"],
                "finalizers": ["z"],
            },
            {"finalizers": ["z", "y"]},
        ),
        ({"args": ["x"]}, {"args": ["y"]}, {"args": ["y"]}),
        (
            {"strategy": {"type": "R", "rolling": {"n": 1}}},
            {"strategy": {"$retainKeys": ["type"], "type": "C"}},
            {"strategy": {"type": "C"}},
        ),
        (
            {"strategy": {"type": "R", "rolling": {"n": 1}}},
            {"strategy": {"$retainKeys": ["type"], "rolling": None, "type": "C"}},
            {"strategy": {"type": "C"}},
        ),
        ({"selector": {"a": "1"}}, {"selector": {"b": "2"}}, {"selector": {"b": "2"}}),
        ({"labels": {"a": "1"}}, {"labels": {"$patch": "replace", "b": "2"}}, {"labels": {"b": "2"}}),
        ({"labels": {"a": "1"}}, {"labels": {"$patch": "delete"}}, {"labels": {}}),
        (
            {},
            {"labels": {"$patch": "merge", "a": "1"}, "containers": [{"name": "x", "$patch": "delete"}, A]},
            {"containers": [A]},
        ),
        ({"labels": {"a": "1"}}, {"labels": {"a": None, "b": "2"}}, {"labels": {"b": "2"}}),
        ({"unknown": [1]}, {"unknown": [2]}, {"unknown": [2]}),
    ],
)
def test_strategic_patches(doc, patch, expected):
    before = repr((doc, patch))
    assert strategic_merge.apply(doc, patch, SCHEMA) == expected
    assert repr((doc, patch)) == before


@pytest.mark.parametrize(
    ("patch", "message"),
    [
        ([], "must be an object"),
        ({"labels": {"$patch": "explode"}}, "unknown patch type: explode"),
        ({"containers": [{"image": "x"}]}, "does not contain declared merge key: name"),
        (
            {
                "containers": [{"name": "b"}, {"name": "a"}],
                "$setElementOrder/containers": [{"name": "a"}, {"name": "b"}],
            },
            "order in patch list",
        ),
        ({"strategy": {"$retainKeys": ["type"], "rolling": {}}}, "retainKeys"),
        ({"$deleteFromPrimitiveList/finalizers": "x"}, "expected a list"),
        ({"containers": ["x"]}, "types are not identical"),
    ],
)
def test_strategic_patches_that_fail(patch, message):
    with pytest.raises(PatchError, match=message):
        strategic_merge.apply(
            {"labels": {"a": "1"}, "containers": [A], "strategy": {"type": "R"}, "finalizers": ["x"]}, patch, SCHEMA
        )


def test_patches_nested_too_deeply_are_refused():
    patch = {}
    for _ in range(2000):
        patch = {"a": patch}
    for apply in (merge.apply, lambda doc, change: strategic_merge.apply(doc, change, SCHEMA)):
        with pytest.raises(PatchError, match="exceeded max depth"):
            apply({}, patch)


def test_three_way_patches_delete_only_what_was_applied_before():
    original = {"labels": {"mine": "1", "gone": "1"}, "containers": [A, B], "finalizers": ["x"]}
    modified = {"labels": {"mine": "2"}, "containers": [{"name": "a", "image": "a:2"}, C], "finalizers": ["y"]}
    live = {
        "labels": {"mine": "1", "gone": "1", "theirs": "1"},
        "containers": [{**A, "pull": "Always"}, B, {"name": "sidecar"}],
        "finalizers": ["x", "z"],
    }
    patch = strategic_merge.three_way(original, modified, live, SCHEMA)
    assert strategic_merge.apply(live, patch, SCHEMA) == {
        "labels": {"mine": "2", "theirs": "1"},
        "containers": [{"name": "a", "image": "a:2", "pull": "Always"}, {"name": "sidecar"}, C],
        "finalizers": ["y", "z"],
    }
    assert {"name": "b", "$patch": "delete"} in patch["containers"]


def test_three_way_patches_are_empty_when_nothing_changed():
    doc = {"labels": {"a": "1"}, "containers": [A, B], "strategy": {"type": "R"}}
    live = {**doc, "status": {"x": 1}, "containers": [A, {**B, "pull": "Always"}]}
    assert strategic_merge.three_way(doc, doc, live, SCHEMA) == {}


def test_three_way_patches_retain_keys_where_the_schema_asks():
    live = {"strategy": {"type": "R", "rolling": {"n": 1}}}
    patch = strategic_merge.three_way({}, {"strategy": {"type": "C"}}, live, SCHEMA)
    assert patch == {"strategy": {"type": "C", "$retainKeys": ["type"]}}
    assert strategic_merge.apply(live, patch, SCHEMA) == {"strategy": {"type": "C"}}


def test_large_lists_merge_in_linear_time():
    many = [{"name": f"n{i}", "image": "x"} for i in range(5000)]
    patch = {"containers": [{"name": f"n{i}", "image": "y"} for i in range(4999, -1, -1)]}
    merged = strategic_merge.apply({"containers": many}, patch, SCHEMA)["containers"]
    assert merged == patch["containers"]
