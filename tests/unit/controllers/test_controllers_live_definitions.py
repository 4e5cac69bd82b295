"""A published CRD keeps the fields that only the cluster's has."""

from sextant._shared.kube.client.controller.live_definitions import with_live_fields

TEXT = {"type": "string"}


def definition(**schemas):
    versions = [{"name": name, "schema": {"openAPIV3Schema": schema}} for name, schema in schemas.items()]
    return {"spec": {"versions": versions}}


def record(**properties):
    return {"type": "object", "properties": properties}


def containers(inner):
    return record(list={"type": "array", "items": inner}, map={"type": "object", "additionalProperties": inner})


def test_fields_inside_lists_and_maps_stay_without_being_required_or_defaulted():
    live = containers(record(old=TEXT, new=TEXT | {"default": "x"}) | {"required": ["new"]})
    merged = with_live_fields(definition(v1=containers(record(old=TEXT))), definition(v1=live))
    assert merged == definition(v1=containers(record(old=TEXT, new=TEXT)))


def test_a_changed_type_and_other_versions_are_the_releases_own():
    own = definition(v1=record(size=TEXT), v2=record())
    assert with_live_fields(own, definition(v1=record(size=record(unit=TEXT)), v3=record(more=TEXT))) == own
