"""Whatever the decoder lets through, no kind's code falls over it: defaults, strategies and printers never raise."""

import copy

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from sextant._shared.kube.apimachinery.field import FieldError
from sextant._shared.kube.apimachinery.gvk import GroupVersionKind
from sextant._shared.kube.apimachinery.schema import compile_schema
from sextant._shared.kube.kinds import defaults, printers, schemas, strategies
from sextant._shared.kube.kinds.kinds import catalog

pytestmark = pytest.mark.slow

WORDS = ["", "a", "x", "Always", "TCP", "Exists", "None", "10.0.0.1", "10.0.0.0/8", "1/2", "a.b.c", "80%", "*"]
NUMBERS = [-1, 0, 1, 80, 70000]
# Deep enough for a probe's port inside a cron job's pod template.
DEPTH = 11


def value(draw, node, depth):
    node = schemas.resolve(node["$ref"]) if "$ref" in node else node
    if node.get("x-kubernetes-int-or-string"):
        return draw(st.sampled_from([0, 1, "25%", "http", "?"]))
    if node.get("x-kubernetes-preserve-unknown-fields"):
        return {}
    match node.get("type"):
        case "object":
            return an_object(draw, node, depth)
        case "array":
            size = draw(st.integers(0, 2)) if depth else 0
            return [value(draw, node["items"], depth - 1) for _ in range(size)]
        case "integer" | "number":
            return draw(st.sampled_from(NUMBERS))
        case "boolean":
            return draw(st.booleans())
    return text(draw, node)


def text(draw, node):
    match node.get("format"):
        case "quantity":
            return draw(st.sampled_from(["0", "1", "-1", "500m", "1Gi"]))
        case "date-time":
            return draw(st.sampled_from(["2026-01-01T00:00:00Z", "2026-01-01T00:00:00.5Z"]))
        case "byte":
            return draw(st.sampled_from(["", "eA=="]))
    return draw(st.sampled_from(WORDS))


def an_object(draw, node, depth):
    if depth <= 0:
        return {}
    extra = node.get("additionalProperties")
    if extra:
        return {key: value(draw, extra, depth - 1) for key in draw(st.lists(st.sampled_from(WORDS[1:]), max_size=2))}
    known = sorted(node.get("properties", {}))
    if not known:
        return {}
    chosen = draw(st.lists(st.sampled_from(known), max_size=5, unique=True))
    return {key: value(draw, node["properties"][key], depth - 1) for key in chosen}


@st.composite
def documents(draw, resource):
    obj = value(draw, schemas.definition(resource.schema), DEPTH)
    spec = schemas.definition(resource.schema)["properties"].get("spec")
    if spec:
        obj["spec"] = value(draw, spec, DEPTH)
    return {**obj, "apiVersion": resource.api_version, "kind": resource.kind}


@pytest.mark.parametrize("resource", catalog().resources(), ids=lambda r: f"{r.api_version}/{r.kind}")
@settings(
    max_examples=25,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large, HealthCheck.large_base_example],
)
@given(data=st.data())
@pytest.mark.long(but_every=10)
def test_decoded_documents_never_break_a_kind(resource, data):
    obj = data.draw(documents(resource))
    gvk = GroupVersionKind(resource.group, resource.version, resource.kind)
    schema = compile_schema(schemas.definition(resource.schema), schemas.resolve)
    assert schema.decode(obj)[1] == []
    obj["metadata"] = {"name": "x", "namespace": "n", "uid": "u"}
    strategy = strategies.for_resource(resource)
    defaults.apply(gvk, obj)
    once = copy.deepcopy(obj)
    defaults.apply(gvk, obj)
    assert obj == once
    assert len(printers.row(gvk, obj, 0.0)) == len(printers.columns(gvk))
    strategy.prepare_create(obj)
    found = strategy.validate(obj) + strategy.warnings(obj)
    new = copy.deepcopy(obj)
    strategy.prepare_update(new, obj)
    found += strategy.validate_update(new, obj)
    strategy.prepare_status_update(new, obj)
    found += strategy.validate_status_update(new, obj)
    assert all(str(error) for error in found if isinstance(error, FieldError))
    assert all(isinstance(entry, str) for entry in strategy.field_values(obj).values())
