"""Who owns the fields of built-in objects, also of those whose managedFields an earlier release wrote."""

import orjson
import pytest

from sextant._shared.kube.apimachinery import fieldset
from tests.support.validation_differential import resource_of, valid_objects

OBJECTS = valid_objects()


def collection_of(obj):
    resource = resource_of(obj)
    root = f"/apis/{resource.api_version}" if resource.group else "/api/v1"
    return f"{root}{'/namespaces/default' * resource.namespaced}/{resource.plural}"


async def create(api, obj):
    reply = await api.transport.request("POST", collection_of(obj), body=orjson.dumps(obj))
    assert reply.status == 201, reply.body
    return orjson.loads(reply.body)


async def patch(api, obj, body, form="apply-patch+yaml", subresource=""):
    path = f"{collection_of(obj)}/{obj['metadata']['name']}{subresource}?fieldManager=m"
    headers = [("content-type", f"application/{form}")]
    reply = await api.transport.request("PATCH", path, headers=headers, body=orjson.dumps(body))
    assert reply.status < 300, reply.body
    return orjson.loads(reply.body)


def owned(obj):
    entries = obj["metadata"].get("managedFields", ())
    return {fieldset.path_text(path) for entry in entries for path in fieldset.iterate(entry["fieldsV1"])}


@pytest.mark.parametrize(
    ("title", "included", "excluded"),
    [
        ("claim", ".spec.resources.requests", ".spec.resources"),
        ("attachment", ".spec.source.persistentVolumeName", ".spec.source"),
        ("node", ".spec.podCIDR", ".status.capacity"),
        ("daemonset", ".metadata.annotations.deprecated.daemonset.template.generation", ".spec.template"),
    ],
)
async def test_a_creator_owns_what_the_zero_object_lacks(api, title, included, excluded):
    assert owned(await create(api, OBJECTS[title])) & {included, excluded} == {included}


@pytest.mark.parametrize(("title", "paths"), [("csr", set()), ("revision", {".data", ".revision"})])
async def test_reset_fields_and_parts_of_raw_data_have_no_owner(api, title, paths):
    assert owned(await create(api, OBJECTS[title])) == paths
    assert owned(await patch(api, OBJECTS[title], OBJECTS[title])) == paths


async def test_before_first_apply_owns_what_a_creator_would(api):
    obj = OBJECTS["autoscaler"]
    created = await create(api, obj)
    assert not owned(await patch(api, obj, {"metadata": {"managedFields": [{}]}}, "merge-patch+json"))
    assert owned(await patch(api, obj, obj)) == owned(created)


@pytest.mark.parametrize(
    ("title", "operation", "part", "fields"),
    [
        ("csr", "Apply", "spec", {"f:request": {}, "f:signerName": {}, "f:usages": {}}),
        ("revision", "Apply", "data", {f"f:{key}": {} for key in OBJECTS["revision"]["data"]}),
        ("claim", "Update", "spec", {"f:resources": {".": {}, "f:requests": {".": {}, "f:storage": {}}}}),
    ],
)
async def test_an_apply_over_the_entries_of_an_earlier_release_loses_nothing(api, title, operation, part, fields):
    obj = OBJECTS[title]
    await create(api, obj)
    entry = {"manager": "m", "operation": operation, "apiVersion": obj["apiVersion"], "fieldsType": "FieldsV1"}
    entries = [entry | {"fieldsV1": {f"f:{part}": fields}}]
    before = await patch(api, obj, {"metadata": {"managedFields": entries}}, "merge-patch+json")
    assert before["metadata"]["managedFields"] == entries
    assert (await patch(api, obj, obj))[part] == before[part]


async def test_labels_that_the_status_endpoint_ignores_keep_their_owner(api):
    obj = OBJECTS["deployment"]
    created = await create(api, obj)
    after = await patch(api, obj, {"metadata": {"labels": {"app": None, "b": "c"}}}, "merge-patch+json", "/status")
    assert owned(after) == owned(created)


async def test_the_status_endpoint_keeps_the_template_generation(api):
    obj = OBJECTS["daemonset"]
    created = await create(api, obj)
    after = await patch(api, obj, {"metadata": {"annotations": None}}, "merge-patch+json", "/status")
    assert after["metadata"]["annotations"] == created["metadata"]["annotations"]


async def test_owner_references_that_the_status_endpoint_ignores_get_no_owner(api):
    obj = OBJECTS["pod"] | {"spec": {"containers": [{"name": "app", "image": "app"}]}, "metadata": {"name": "a"}}
    created = await create(api, obj)
    owner = {"apiVersion": "v1", "kind": "Node", "name": "a", "uid": "1"}
    after = await patch(api, obj, {"metadata": {"ownerReferences": [owner]}}, "merge-patch+json", "/status")
    assert owned(after) == owned(created)


@pytest.mark.parametrize("subresource", ["/resize", "/ephemeralcontainers"])
async def test_a_pods_subresources_own_the_status_and_labels_that_they_discard(api, subresource):
    obj = OBJECTS["pod"] | {"spec": {"containers": [{"name": "app", "image": "app"}]}, "metadata": {"name": "a"}}
    created = await create(api, obj)
    applied = obj | {"metadata": {"name": "a", "labels": {"b": "c"}}, "status": {"message": "mine"}}
    after = await patch(api, obj, applied, subresource=subresource)
    assert after["status"] == created["status"]
    assert "labels" not in after["metadata"]
    assert owned(after) - owned(created) == {".metadata.labels.b", ".status.message"}


def applied_fields(obj):
    entries = [entry for entry in obj["metadata"].get("managedFields", ()) if entry["operation"] == "Apply"]
    return owned({"metadata": {"managedFields": entries}})


async def test_an_apply_to_an_approval_approves_and_does_not_own_the_certificate(api):
    obj = OBJECTS["csr"]
    await create(api, obj)
    status = {"certificate": "YQ==", "conditions": [{"type": "Approved", "status": "True"}]}
    after = await patch(api, obj, obj | {"status": status}, subresource="/approval")
    assert [condition["type"] for condition in after["status"]["conditions"]] == ["Approved"]
    assert "certificate" not in after["status"]
    assert {path.partition("[")[0] for path in applied_fields(after)} == {".status.conditions"}


async def test_an_apply_to_a_signing_requests_status_does_not_own_the_approval(api):
    obj = OBJECTS["csr"]
    await create(api, obj)
    status = {"conditions": [{"type": "Approved", "status": "True"}]}
    await patch(api, obj, {"status": status}, "merge-patch+json", "/approval")
    after = await patch(api, obj, obj | {"status": status}, subresource="/status")
    assert applied_fields(after) == set()


async def test_the_first_apply_to_a_deleted_pods_status_leaves_the_deletion_time_unowned(api):
    metadata = {"name": "a", "finalizers": ["example.com/a"]}
    obj = OBJECTS["pod"] | {"spec": {"containers": [{"name": "app", "image": "app"}]}, "metadata": metadata}
    await create(api, obj)
    await api.delete(f"{collection_of(obj)}/a")
    await patch(api, obj, {"metadata": {"managedFields": [{}]}}, "merge-patch+json")
    paths = owned(await patch(api, obj, obj | {"status": {}}, subresource="/status"))
    assert {path for path in paths if "deletion" in path} == {".metadata.deletionGracePeriodSeconds"}
