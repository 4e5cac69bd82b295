"""A CRD takes over the fields that only another release's has."""

from sextant._shared.kube.client.controller.live_definitions import with_fields_of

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
    merged = with_fields_of(definition(v1=containers(record(old=TEXT))), definition(v1=live))
    assert merged == definition(v1=containers(record(old=TEXT, new=TEXT)))


def test_a_changed_type_and_other_versions_are_the_releases_own():
    own = definition(v1=record(size=TEXT), v2=record())
    assert with_fields_of(own, definition(v1=record(size=record(unit=TEXT)), v3=record(more=TEXT))) == own


def test_a_record_without_fields_gets_its_first_but_a_map_or_a_free_form_object_none():
    new = definition(v1=record(size=TEXT))
    assert with_fields_of(definition(v1={"type": "object"}), new) == new
    for keywords in ({"additionalProperties": TEXT}, {"x-kubernetes-preserve-unknown-fields": True}):
        live = definition(v1={"type": "object"} | keywords)
        assert with_fields_of(live, new) == live
