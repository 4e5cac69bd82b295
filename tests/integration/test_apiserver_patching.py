"""Applies, patches and their owners. In the long tier, kube-apiserver passes the same checks."""

import pytest

from sextant._shared.kube.apimachinery import fieldset
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.apply.applier import Applier
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.rest import APPLY_PATCH, JSON_PATCH, MERGE_PATCH, STRATEGIC_PATCH, WriteOptions
from sextant._tools.testkit.kube_apiserver import SEXTANT, Commands, started
from tests.integration.test_apiserver_write_order import OLD_WIDGETS, WIDGETS, Webhook, define_widgets, named, refusal
from tests.support.apiservers import bare_cluster, eventually, https_server
from tests.support.peers import find_peer, needs_peer

CONTAINER = '.spec.template.spec.containers[name="c"]'


def containers(**fields):
    return {"containers": [{"name": "c", "image": "x", **fields}]}


def deployment(name, replicas=3, **container):
    template = {"metadata": {"labels": {"a": "b"}}, "spec": containers(**container)}
    return named(name, spec={"replicas": replicas, "selector": {"matchLabels": {"a": "b"}}, "template": template})


def owned(obj, manager):
    entries = [entry for entry in obj["metadata"].get("managedFields", ()) if entry["manager"] == manager]
    return {fieldset.path_text(path) for entry in entries for path in fieldset.iterate(entry["fieldsV1"])}


def by(manager):
    return WriteOptions(field_manager=manager)


async def an_applied_null_claims_and_resets_a_scalar(client):
    await client.apply(r.DEPLOYMENTS, deployment("null"), field_manager="a")
    text = await refusal(client.apply(r.DEPLOYMENTS, deployment("null", None), field_manager="b"))
    assert text == '409 Apply failed with 1 conflict: conflict with "a": .spec.replicas'
    after = await client.apply(r.DEPLOYMENTS, deployment("null", None), field_manager="b", force=True)
    assert after["spec"]["replicas"] == 1
    assert owned(after, "b") - owned(after, "a") == {".spec.replicas"}


async def a_null_in_a_projects_manifest_resets_nothing(client):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}}, "volumeName": None}
    metadata = {"name": "data", "labels": {"empty": None}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec}
    applier = Applier(client, Discovery(client), "a")
    await applier.apply(r.PERSISTENTVOLUMECLAIMS, claim)
    await client.patch(r.PERSISTENTVOLUMECLAIMS, "data", {"spec": {"volumeName": "v"}}, "default")
    after = await applier.apply(r.PERSISTENTVOLUMECLAIMS, claim)
    assert (after["spec"]["volumeName"], after["metadata"]["labels"]) == ("v", {"empty": ""})


async def an_applied_quantity_counts_as_it_is_spelled(client):
    obj = deployment("quantity", resources={"requests": {"cpu": 0.1}})
    first = await client.apply(r.DEPLOYMENTS, obj, field_manager="a")
    assert await client.apply(r.DEPLOYMENTS, obj, field_manager="a") == first
    text = await refusal(client.apply(r.DEPLOYMENTS, obj, field_manager="b"))
    assert text.endswith(f'conflict with "a": {CONTAINER}.resources.requests.cpu')


async def an_applied_document_must_fit_its_schema(client):
    for fields, problem in [
        ({"bad": 1}, f"{CONTAINER}.bad: field not declared in schema"),
        ({"args": "x"}, f"{CONTAINER}.args: expected list"),
        ({"args": [1]}, f"{CONTAINER}.args[0]: expected string"),
        ({"env": [None]}, "element 0: associative list with keys may not have a null element"),
        ({"resources": {"requests": {"cpu": "x"}}}, "Kind=Deployment: quantities must match"),
    ]:
        assert problem in await refusal(client.apply(r.DEPLOYMENTS, deployment("bad", **fields), field_manager="a"))
    nameless = {"apiVersion": "v1", "kind": "ConfigMap"}
    request = client.patch(r.CONFIGMAPS, "a", nameless, "default", content_type=APPLY_PATCH, options=by("a"))
    assert (await refusal(request)).endswith("was undeterminable: name must be provided")


async def what_go_writes_as_null_has_an_owner(client):
    created = await client.create(r.ROLES, named("empty", rules=[]), options=by("a"))
    assert (owned(created, "a"), created.get("rules")) == ({".rules"}, None)
    await client.create(r.ROLES, named("full", rules=[{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]))
    assert owned(await client.patch(r.ROLES, "full", {"rules": None}, "default", options=by("b")), "b") == {".rules"}
    await client.patch(r.ROLES, "full", [{"op": "remove", "path": "/rules"}], "default", content_type=JSON_PATCH)
    await client.create(r.DEPLOYMENTS, deployment("times"))
    report = {"status": {"conditions": [{"type": "A", "status": "True"}]}}
    after = await client.patch(r.DEPLOYMENTS, "times", report, "default", subresource="status", options=by("b"))
    assert '.status.conditions[type="A"].lastUpdateTime' in owned(after, "b")


async def an_omitted_status_loses_its_owners_in_other_versions(client):
    await client.create(WIDGETS, named("status", spec={}))
    for resource, manager, report in ((WIDGETS, "same", {"seen": 1}), (OLD_WIDGETS, "other", {"ip": "192.0.2.1"})):
        await client.patch(resource, "status", {"status": report}, "default", subresource="status", options=by(manager))
    after = await client.patch(WIDGETS, "status", {"status": None}, "default")
    assert after["status"] == {"seen": 1, "ip": "192.0.2.1"}
    assert owned(after, "other") == set()


async def an_object_that_an_apply_empties_is_null(client):
    await client.apply(WIDGETS, named("emptied", spec={"defaulted": 1}), field_manager="a")
    text = await refusal(client.apply(WIDGETS, named("emptied", spec={}), field_manager="a"))
    assert text.endswith('spec in body must be of type object: "null"')


async def refused_patches_have_their_codes(client):
    await client.create(r.DEPLOYMENTS, deployment("patched"))
    path, strict = r.DEPLOYMENTS.path("default", "patched"), [("fieldValidation", "Strict")]
    unknown = 'strict decoding error: unknown field "x"'
    for form, body, code, ending in [
        (MERGE_PATCH, {"x": 1}, "422", unknown),
        (STRATEGIC_PATCH, {"x": 1}, "422", f'"map[x:1]": {unknown}'),
        (JSON_PATCH, [{"op": "add", "path": "/x", "value": 1}], "422", unknown),
        (JSON_PATCH, [{"op": "remove", "path": "/status", "z": 1}], "422", 'json patch unknown field "[0].z"'),
        (MERGE_PATCH, {"kind": "X"}, "422", ""),
        (MERGE_PATCH, {"metadata": {"namespace": "x"}}, "400", "the namespace sent on the request"),
        (STRATEGIC_PATCH, {"spec": {"$patch": "merge"}}, "500", "unknown patch type: merge in map: map[$patch:merge]"),
        (STRATEGIC_PATCH, {"spec": {"template": {"spec": {"containers": [{}]}}}}, "500", "declared merge key: name"),
    ]:
        text = await refusal(client.call("PATCH", path, strict, body, content_type=form))
        assert text.startswith(code)
        assert text.endswith(ending)


async def a_manager_of_a_removed_api_version_causes_no_conflict(client):
    await client.create(r.DEPLOYMENTS, deployment("old"), options=by("a"))
    aging = [
        {"op": "add", "path": "/metadata/managedFields/0/apiVersion", "value": "extensions/v1beta1"},
        {"op": "add", "path": "/spec/paused", "value": True},
    ]
    await client.patch(r.DEPLOYMENTS, "old", aging, "default", content_type=JSON_PATCH)
    assert not owned(await client.apply(r.DEPLOYMENTS, deployment("old", 5), field_manager="b"), "a")


async def an_empty_list_clears_the_managers(client):
    await client.create(r.DEPLOYMENTS, deployment("cleared"))
    after = await client.patch(r.DEPLOYMENTS, "cleared", {"metadata": {"managedFields": []}}, "default")
    assert "managedFields" not in after["metadata"]


async def a_webhook_can_add_to_applied_empty_labels(client, hook):
    hook.patch = [{"op": "add", "path": "/metadata/labels/a", "value": "b"}]
    metadata = {"name": "hooked", "namespace": "default", "labels": {}, "finalizers": []}
    stored = (await client.apply(WIDGETS, {"metadata": metadata}, field_manager="a"))["metadata"]
    assert hook.request["object"]["metadata"]["finalizers"] == []
    assert (stored["labels"], stored.get("finalizers")) == ({"a": "b"}, None)


async def check_all(client, directory):
    await define_widgets(client)
    await an_applied_null_claims_and_resets_a_scalar(client)
    await a_null_in_a_projects_manifest_resets_nothing(client)
    await an_applied_quantity_counts_as_it_is_spelled(client)
    await an_applied_document_must_fit_its_schema(client)
    await what_go_writes_as_null_has_an_owner(client)
    await an_omitted_status_loses_its_owners_in_other_versions(client)
    await refused_patches_have_their_codes(client)
    await a_manager_of_a_removed_api_version_causes_no_conflict(client)
    await an_empty_list_clears_the_managers(client)
    await an_object_that_an_apply_empties_is_null(client)
    hook = Webhook()
    async with https_server(directory, hook) as served:
        await hook.register(client, served)
        await a_webhook_can_add_to_applied_empty_labels(client, hook)


async def test_patches_follow_kubernetes(tmp_path):
    async with bare_cluster() as cluster:
        await check_all(cluster.client(), tmp_path)
        widget = await cluster.client().get(WIDGETS, "status", "default")
        assert owned(widget, "same") == {".status.seen"}  # as in Kubernetes 1.37; 1.34 drops this owner too


@needs_peer("kube-apiserver")
@pytest.mark.long
@pytest.mark.timeout(300)
async def test_the_original_passes_the_same_checks(tmp_path):
    async with started(Commands([find_peer("kube-apiserver")], SEXTANT.etcd), tmp_path) as theirs:
        await eventually(theirs.client.get, r.NAMESPACES, "default")
        await check_all(theirs.client, tmp_path)
