"""Names, labels and object metadata."""

import pytest

from sextant._shared.kube.apimachinery import validation
from sextant._shared.kube.apimachinery.field import Path

METADATA = Path("metadata")


@pytest.mark.parametrize(
    ("check", "good", "bad"),
    [
        (validation.dns1123_label, ["a", "a-1", "1" * 63], ["", "A", "-a", "a-", "a.b", "a" * 64, "a\n"]),
        (validation.dns1123_subdomain, ["a.b-c.1", "x" * 253], ["", "a..b", "A.b", "a_b", "a" * 254]),
        (validation.dns1035_label, ["a1"], ["1a", "a_", "A"]),
        (validation.qualified_name, ["a", "A.b_c-1", "x.io/y"], ["", "/a", "a/", "a/b/c", "-a", "X.io/y", "a" * 64]),
        (validation.label_value, ["", "a", "A_.-1"], ["-a", "a b", "a" * 64]),
        (validation.config_map_key, ["a.b", "_x"], ["", ".", "..", "..a", "a/b"]),
        (validation.env_var_name, ["A", "a.b", "1a"], ["", "a=b", "ä"]),
        (validation.port_name, ["http", "a-1"], ["", "1", "a--b", "-a", "A", "x" * 16]),
        (validation.path_segment, ["system:x", "A b"], [".", "..", "a/b", "a%"]),
    ],
)
def test_names(check, good, bad):
    assert {name: check(name) for name in good if check(name)} == {}
    assert [name for name in bad if not check(name)] == []


def test_texts_are_upstreams():
    assert validation.dns1123_label("a.b") == ["must not contain dots"]
    assert validation.dns1123_subdomain("A") == [
        (
            "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must "
            "start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is "
            r"'[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')"
        )
    ]


@pytest.mark.parametrize(
    ("meta", "namespaced", "expected"),
    [
        ({"name": "a"}, False, []),
        ({"name": "a", "namespace": "b"}, True, []),
        ({}, False, ["metadata.name: Required value: name or generateName is required"]),
        ({"name": "a", "namespace": "b"}, False, ["metadata.namespace: Forbidden: not allowed on this type"]),
        ({"name": "a"}, True, ["metadata.namespace: Required value"]),
        ({"name": "a", "generateName": "a-"}, False, []),
        (
            {"name": "a", "ownerReferences": [{"apiVersion": "v1", "kind": "Event", "name": "x", "uid": "u"}]},
            False,
            None,
        ),
        ({"name": "a", "finalizers": ["orphan", "foregroundDeletion"]}, False, None),
        ({"name": "a", "managedFields": [{"operation": "Guess"}]}, False, None),
        ({"name": "a", "annotations": {"k": "x" * 262144}}, False, None),
    ],
)
def test_metadata_of_new_objects(meta, namespaced, expected):
    errors = validation.validate_object_meta(meta, namespaced, validation.dns1123_subdomain, METADATA)
    if expected is None:
        assert len(errors) == 1
    else:
        assert [str(error) for error in errors] == expected


def test_only_one_owner_may_be_the_controller():
    owner = {"apiVersion": "v1", "kind": "Pod", "name": "x", "uid": "u", "controller": True}
    errors = validation.validate_owner_references([owner, {**owner, "name": "y"}], METADATA)
    assert "Only one reference can have Controller set to true" in str(errors[0])
    assert 'Found "true" in references for Pod/x and Pod/y' in str(errors[0])


def test_metadata_of_updates():
    old = {"name": "a", "uid": "1", "resourceVersion": "5", "generation": 2, "deletionTimestamp": "t", "finalizers": []}
    assert validation.validate_object_meta_update(old, old, METADATA) == []
    new = {**old, "uid": "2", "resourceVersion": "", "generation": 1, "finalizers": ["x/y"]}
    assert [str(error) for error in validation.validate_object_meta_update(new, old, METADATA)] == [
        (
            "metadata.finalizers: Forbidden: no new finalizers can be added if the object is being deleted, "
            'found new finalizers []string{"x/y"}'
        ),
        'metadata.resourceVersion: Invalid value: "": must be specified for an update',
        "metadata.generation: Invalid value: 1: must not be decremented",
        'metadata.uid: Invalid value: "2": field is immutable',
    ]


def test_selectors_in_specs_are_checked():
    selector = {"matchLabels": {"a": "-"}, "matchExpressions": [{"key": "k", "operator": "In"}, {"operator": "Near"}]}
    errors = [error.field for error in validation.validate_label_selector(selector, Path("spec.selector"))]
    assert errors == [
        "spec.selector.matchLabels",
        "spec.selector.matchExpressions[0].values",
        "spec.selector.matchExpressions[1].operator",
        "spec.selector.matchExpressions[1].key",
        "spec.selector.matchExpressions[1].key",
    ]


def test_field_managers_are_short_and_printable():
    assert validation.validate_field_manager("kubectl", Path("fieldManager")) == []
    assert len(validation.validate_field_manager("x" * 129, Path("fieldManager"))) == 1
    assert "U+000A (at position 1)" in str(validation.validate_field_manager("a\n", Path("fieldManager"))[0])
