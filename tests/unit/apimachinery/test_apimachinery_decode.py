"""Decoding built-in kinds: unknown fields, Go's type errors, canonical forms."""

import pytest

from sextant._shared.kube.apimachinery.schema import compile_schema

REF = "#/components/schemas/"
DEFINITIONS = {
    "Deployment": {
        "type": "object",
        "properties": {
            "apiVersion": {"type": "string"},
            "kind": {"type": "string"},
            "metadata": {"$ref": REF + "ObjectMeta"},
            "spec": {"$ref": REF + "DeploymentSpec"},
        },
    },
    "ObjectMeta": {
        "type": "object",
        "properties": {
            "name": {"type": "string"},
            "labels": {"type": "object", "additionalProperties": {"type": "string"}},
            "creationTimestamp": {"$ref": REF + "Time"},
        },
    },
    "DeploymentSpec": {
        "type": "object",
        "properties": {
            "replicas": {"type": "integer", "format": "int32"},
            "paused": {"type": "boolean"},
            "maxSurge": {"$ref": REF + "IntOrString"},
            "limits": {"type": "object", "additionalProperties": {"$ref": REF + "Quantity"}},
            "sizes": {"type": "array", "items": {"$ref": REF + "Quantity"}},
            "containers": {"type": "array", "items": {"$ref": REF + "Container"}},
            "data": {"type": "object", "additionalProperties": {"type": "string", "format": "byte"}},
            "raw": {"type": "object", "x-kubernetes-preserve-unknown-fields": True},
            "weight": {"type": "number"},
        },
    },
    "Container": {
        "type": "object",
        "properties": {
            "name": {"type": "string"},
            "args": {"type": "array", "items": {"type": "string"}},
            "resources": {"$ref": REF + "Resources"},
        },
    },
    "Resources": {"type": "object", "properties": {}},
    "Time": {"type": "string", "format": "date-time"},
    "Quantity": {"type": "string", "format": "quantity"},
    "IntOrString": {"x-kubernetes-int-or-string": True},
}


def schema():
    return compile_schema(DEFINITIONS["Deployment"], lambda ref: DEFINITIONS[ref.removeprefix(REF)])


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        (
            {"replicas": "3"},
            "json: cannot unmarshal string into Go struct field DeploymentSpec.spec.replicas of type int32",
        ),
        (
            {"replicas": 1.5},
            "json: cannot unmarshal number 1.5 into Go struct field DeploymentSpec.spec.replicas of type int32",
        ),
        (
            {"replicas": 3000000000},
            "json: cannot unmarshal number 3000000000 into Go struct field DeploymentSpec.spec.replicas of type int32",
        ),
        (
            {"replicas": True},
            "json: cannot unmarshal bool into Go struct field DeploymentSpec.spec.replicas of type int32",
        ),
        (
            {"paused": "true"},
            "json: cannot unmarshal string into Go struct field DeploymentSpec.spec.paused of type bool",
        ),
        (
            {"containers": {}},
            "json: cannot unmarshal object into Go struct field DeploymentSpec.spec.containers of type []v1.Container",
        ),
        (
            {"containers": [{"name": 1}]},
            "json: cannot unmarshal number into Go struct field Container.spec.containers.name of type string",
        ),
        (
            {"containers": [{"args": "x"}]},
            "json: cannot unmarshal string into Go struct field Container.spec.containers.args of type []string",
        ),
        (
            {"containers": [{"resources": []}]},
            (
                "json: cannot unmarshal array into Go struct field Container.spec.containers.resources of type "
                "v1.Resources"
            ),
        ),
        (
            {"containers": [{"args": ["a", 1]}]},
            "json: cannot unmarshal number into Go struct field Container.spec.containers.args of type string",
        ),
        ({"maxSurge": True}, "json: cannot unmarshal bool into Go value of type int32"),
        (
            {"limits": {"cpu": "1 m"}},
            "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'",
        ),
        ({"data": {"a": "x"}}, "illegal base64 data at input byte 0"),
        ({"data": {"a": "aGk=!"}}, "illegal base64 data at input byte 3"),
    ],
)
def test_wrong_types_are_named_as_go_names_them(spec, message):
    errors = schema().decode_errors({"spec": spec})
    assert [str(error) for error in errors] == [message]
    assert schema().decode({"spec": spec})[1] == errors


def test_what_lies_in_a_map_is_named_by_the_field_that_holds_the_map():
    [error] = schema().decode_errors({"metadata": {"labels": {"example.com/a.b": 1}}})
    assert error.path == "metadata.labels.example.com/a.b"
    assert (
        error.message == "json: cannot unmarshal number into Go struct field ObjectMeta.metadata.labels of type string"
    )


def test_optional_lists_and_maps_that_are_empty_are_not_written():
    doc = {"metadata": {"labels": {}}, "spec": {"sizes": [], "raw": {}, "containers": [{"args": [], "resources": {}}]}}
    assert schema().decode(doc) == ([], [])
    assert doc == {"metadata": {}, "spec": {"raw": {}, "containers": [{"resources": {}}]}}
    assert schema().decode_errors({"spec": {"containers": {}}}), "an empty object is still no list"


def test_a_bad_time_reads_as_in_go():
    errors = schema().decode_errors({"metadata": {"creationTimestamp": "today"}})
    assert errors[0].path == "metadata.creationTimestamp"
    assert errors[0].message == 'parsing time "today" as "2006-01-02T15:04:05Z07:00": cannot parse "today" as "2006"'


def test_decoding_drops_what_go_would_drop_and_normalises():
    doc = {
        "metadata": {"name": "a", "creationTimestamp": None, "labels": {"a": None, "b": "c"}, "bogus": 1},
        "spec": {
            "replicas": None,
            "limits": {"cpu": "1000m", "memory": 0.5},
            "sizes": ["0.5Gi"],
            "raw": {"x": None, "y": {"z": 1}},
            "containers": [{"name": "a", "foo": {"bar": 1}}],
            "weight": 1,
        },
        "extra": True,
    }
    unknown, errors = schema().decode(doc)
    assert errors == []
    assert unknown == ["extra", "metadata.bogus", "spec.containers[0].foo"]
    assert doc == {
        "metadata": {"name": "a", "labels": {"a": "", "b": "c"}},
        "spec": {
            "limits": {"cpu": "1", "memory": "500m"},
            "sizes": ["512Mi"],
            "raw": {"x": None, "y": {"z": 1}},
            "containers": [{"name": "a"}],
            "weight": 1,
        },
    }


def test_looking_for_errors_changes_nothing():
    doc = {"spec": {"limits": {"cpu": "1000m"}, "replicas": None, "x": 1}, "metadata": {"labels": {"a": None}}}
    before = repr(doc)
    assert schema().decode_errors(doc) == []
    assert repr(doc) == before


def test_navigation_for_patches_and_apply():
    node = compile_schema(
        {
            "type": "array",
            "items": {"type": "object", "properties": {"name": {"type": "string"}}},
            "x-kubernetes-patch-strategy": "merge,retainKeys",
            "x-kubernetes-patch-merge-key": "name",
        }
    )
    assert node.list_type == "map"
    assert node.list_map_keys == ("name",)
    assert node.patch_strategy == {"merge", "retainKeys"}
    assert node.items is not None
    assert node.items.properties["name"].kind_of == "string"
    assert compile_schema({"type": "array"}).list_type == "atomic"
    assert compile_schema({"type": "object", "x-kubernetes-map-type": "atomic"}).map_type == "atomic"
    assert schema().properties["spec"].type_name == "DeploymentSpec"


def test_a_null_in_a_map_of_bytes_or_quantities_is_the_zero_value():
    document = {"spec": {"data": {"a": None}, "limits": {"cpu": None}}}
    schema().decode(document)
    assert document == {"spec": {"data": {"a": ""}, "limits": {"cpu": "0"}}}
