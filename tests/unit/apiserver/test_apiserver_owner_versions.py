"""Owners of other API versions, and clearing all owners."""

import pytest

from sextant._shared.kube.apimachinery import managedfields
from sextant._shared.kube.apimachinery.owner_versions import Versions
from sextant._shared.kube.kinds import zerovalues

TARGET = "targetCPUUtilizationPercentage"


def path(version):
    return f"/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers/web"


def cpu(percent):
    target = {"type": "Utilization", "averageUtilization": percent}
    return [{"type": "Resource", "resource": {"name": "cpu", "target": target}}]


async def apply(api, manager, version, **spec):
    spec |= {"maxReplicas": 3, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}}
    header = {"apiVersion": f"autoscaling/{version}", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "web"}}
    return await api.apply(path(version), header | {"spec": spec}, manager)


async def test_a_field_with_another_name_conflicts_and_is_taken_over(api):
    await apply(api, "a", "v1", **{TARGET: 50})
    assert (await apply(api, "b", "v2", metrics=cpu(60))).message.endswith(f'"a": .spec.{TARGET}')
    patched = await api.patch(path("v2"), {"spec": {"metrics": cpu(60)}})
    assert TARGET not in str(patched.json["metadata"]["managedFields"])


async def test_what_was_applied_in_another_version_is_pruned_or_replaced(api):
    await apply(api, "a", "v1", **{TARGET: 50})
    assert (await apply(api, "a", "v2")).json["spec"]["metrics"] == cpu(80)
    await apply(api, "a", "v1", **{TARGET: 50})
    assert (await apply(api, "a", "v2", metrics=cpu(60))).json["spec"]["metrics"] == cpu(60)


async def test_an_owner_in_another_version_keeps_its_field(api):
    await apply(api, "a", "v1", **{TARGET: 50})
    await apply(api, "b", "v2", metrics=cpu(50), minReplicas=2)
    spec = (await apply(api, "b", "v2")).json["spec"]
    assert (spec["metrics"], spec["minReplicas"]) == (cpu(50), 1)


async def test_a_put_with_an_empty_list_clears_the_owners(api):
    obj = (await apply(api, "a", "v2")).json
    obj["metadata"]["managedFields"] = []
    assert (await api.put(path("v2") + "/status", obj)).json["metadata"]["managedFields"][0]["manager"] == "a"
    del obj["metadata"]["resourceVersion"]
    assert "managedFields" not in (await api.put(path("v2"), obj)).json["metadata"]


def test_a_mistyped_struct_is_left_for_decoding_to_refuse():
    assert zerovalues.empty_lists({"spec": "text"}, zerovalues.zero_object("v1", "Pod")) == []


@pytest.mark.parametrize("name", ["labels", "annotations"])
@pytest.mark.parametrize(
    ("applied_in", "owned_in", "owners"),
    [("v1", "v1", ["b"]), ("v2", "v1", []), ("v1", "v2", []), ("v2", "v2", [])],
)
def test_an_emptied_map_of_the_metadata_loses_its_owner_in_a_conversion(name, applied_in, owned_in, owners):
    def entry(manager, operation, version, keys):
        fields = {"fieldsType": "FieldsV1", "fieldsV1": {"f:metadata": {f"f:{name}": keys}}}
        return {"manager": manager, "operation": operation, "apiVersion": version} | fields

    def convert(obj, version):
        return obj | {"apiVersion": version, "metadata": {k: v for k, v in obj["metadata"].items() if v is not None}}

    entries = [entry("a", "Apply", applied_in, {"f:key": {}}), entry("b", "Update", owned_in, {})]
    applied = {"apiVersion": "v1", "kind": "Rod", "metadata": {"name": "r"}}
    live = applied | {"metadata": {"name": "r", name: {"key": "value"}, "managedFields": entries}}
    versions = Versions(dict.fromkeys(("v1", "v2"), lambda: None), convert)
    options = {"manager": "a", "api_version": "v1", "schema": None, "force": True, "now": "", "leaves_null": True}
    metadata = managedfields.apply(live, applied, versions=versions, **options)["metadata"]
    assert not metadata.get(name)
    assert [entry["manager"] for entry in metadata.get("managedFields", [])] == owners
