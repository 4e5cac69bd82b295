"""The TypedDicts that mypy checks the generators against are those that Envoy's protobuf descriptors give."""

import ast

import pytest

from scripts.generate.build_envoy_types import class_lines, render
from sextant._systems.mesh.generate import schema


def fields(name):
    [definition] = (node for node in ast.parse(render()).body if getattr(node, "name", "") == name)
    return {node.target.id: ast.unparse(node.annotation) for node in definition.body[1:]}


def test_fields_have_the_types_of_their_json_form():
    assert fields("Percent") == {"value": "float"}
    assert fields("HostRewrite") == {"host_rewrite_literal": "str | None"}
    assert fields("Listener")["filter_chains"] == "list[FilterChain]"
    assert fields("Cluster")["transport_socket"] == "Extension"
    assert fields("VirtualHost")["routes"] == "list[Route]"  # not HeaderChanges, which is a part of that message
    assert fields("Metadata")["filter_metadata"] == "Mapping[str, JSONMapping]"


def test_a_field_that_envoy_lacks_is_an_error():
    with pytest.raises(KeyError, match="amount"):
        list(class_lines("Percent", "envoy.type.v3.Percent amount?"))


def test_every_type_of_the_stub_builds_a_dict_at_run_time():
    names = [node.name for node in ast.parse(render()).body if isinstance(node, ast.ClassDef)]
    assert {name: getattr(schema, name)() for name in names} == {name: {} for name in schema.MESSAGES}
