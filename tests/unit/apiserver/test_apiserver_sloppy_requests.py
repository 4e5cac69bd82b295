"""Untidy requests get kube-apiserver's verdict, and what is stored or served is in the form that Go clients read."""

import orjson
import pytest

from sextant._shared.kube.apimachinery.protobuf import MEDIA_TYPE, decode_envelope, encode_envelope
from sextant._systems.kubernetes.apiserver.migrations.spellings import mended
from sextant._systems.kubernetes.apiserver.migrations.steps import migrate_objects
from sextant._systems.kubernetes.apiserver.persistence.encoded import encode
from sextant._systems.kubernetes.apiserver.subresources.pods import PodSubresources
from sextant._systems.kubernetes.apiserver.subresources.scale import ScaleHandlers

CORE = "/api/v1/namespaces/default"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/default/leases"
STRATEGIC = "strategic-merge-patch+json"
TEMPLATE = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}}
DEPLOYMENT = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "metadata": {"name": "a"},
    "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": TEMPLATE},
}


@pytest.fixture
def subresources(api):
    server = api.server
    ScaleHandlers(server.environment, lambda _: None).install(server.routes)
    PodSubresources(server.registry, server.environment).install(server.routes)


@pytest.fixture
async def deployment(api, subresources):
    assert (await api.post(DEPLOYMENTS, DEPLOYMENT)).status == 201
    return f"{DEPLOYMENTS}/a"


@pytest.mark.parametrize(("subresource", "part"), [("", "spec"), ("/scale", "spec"), ("/status", "status")])
async def test_a_strategic_patch_may_name_any_type_and_spell_a_count_as_a_float(api, deployment, subresource, part):
    patch = {"apiVersion": "v2", "kind": "ReplicaSet", part: {"replicas": 3.0}}
    assert (await api.patch(deployment + subresource, patch, STRATEGIC)).status == 200
    stored = (await api.get(deployment)).json
    assert (stored["apiVersion"], stored["kind"], repr(stored[part]["replicas"])) == ("apps/v1", "Deployment", "3")


@pytest.mark.parametrize(
    ("patch", "code"),
    [
        ({"apiVersion": "apps/v1beta2", "spec": {"replicas": 3}}, 200),
        ({"apiVersion": "extensions/v1beta1", "spec": {"replicas": 3}}, 200),
        ({"apiVersion": "extensions/v1beta1", "spec": {"rollbackTo": {"revision": 1}}}, 422),
        ({"apiVersion": "apps/v2"}, 422),
        ({"kind": "ReplicaSet"}, 422),
        ({"spec": {"replicas": 3.0}}, 422),
    ],
)
async def test_a_merge_patch_may_name_only_a_former_version(api, deployment, patch, code):
    assert (await api.patch(deployment, patch)).status == code
    stored = (await api.get(deployment)).json
    assert (stored["apiVersion"], stored["spec"]["replicas"]) == ("apps/v1", 3 if code == 200 else 1)


async def test_an_apply_takes_whole_floats_and_yaml_that_begins_like_json(api):
    body = orjson.dumps(DEPLOYMENT | {"spec": DEPLOYMENT["spec"] | {"replicas": 3.0}}) + b"\n# a comment\n"
    reply = await api.apply(f"{DEPLOYMENTS}/a", body, "one")
    assert (reply.status, repr(reply.json["spec"]["replicas"])) == (201, "3")


@pytest.mark.parametrize("media_type", ["application/json", MEDIA_TYPE])
async def test_an_eviction_may_be_of_the_beta_version(api, subresources, media_type):
    assert (await api.post(f"{CORE}/pods", {"metadata": {"name": "a"}, "spec": TEMPLATE["spec"]})).status == 201
    eviction = {"apiVersion": "policy/v1beta1", "kind": "Eviction", "metadata": {"name": "a"}}
    body = encode_envelope(eviction) if media_type == MEDIA_TYPE else eviction
    assert (await api.call("POST", f"{CORE}/pods/a/eviction", body, content_type=media_type)).status == 201
    assert (await api.get(f"{CORE}/pods/a")).status == 404


@pytest.mark.parametrize(
    ("accept", "options", "code"), [("text/plain", {}, 406), ("*/*", {"propagationPolicy": "background"}, 422)]
)
async def test_a_refused_eviction_leaves_the_pod_alone(api, subresources, accept, options, code):
    pod = (await api.post(f"{CORE}/pods", {"metadata": {"name": "a"}, "spec": TEMPLATE["spec"]})).json
    eviction = {"metadata": {"name": "a"}, "deleteOptions": options}
    assert (await api.post(f"{CORE}/pods/a/eviction", eviction, accept=accept)).status == code
    assert (await api.get(f"{CORE}/pods/a")).json == pod


@pytest.mark.parametrize("body", [b"null", b'{"kind":null}', b'{"kind":""}'])
async def test_delete_options_may_be_null_or_have_no_kind(api, body):
    await api.config_map("a")
    assert (await api.delete(f"{CORE}/configmaps/a", body)).status == 200
    assert (await api.get(f"{CORE}/configmaps/a")).status == 404


@pytest.mark.parametrize("query", ["uid=another", "resourceVersion=1"])
async def test_a_precondition_in_the_query_protects_the_object(api, query):
    await api.config_map("a")
    assert (await api.delete(f"{CORE}/configmaps/a?{query}")).status == 409
    assert (await api.get(f"{CORE}/configmaps/a")).status == 200


async def test_the_resource_version_of_a_collection_is_no_precondition(api):
    await api.config_map("a")
    await api.config_map("b")
    assert (await api.delete(f"{CORE}/configmaps?resourceVersion=0")).status == 200
    assert (await api.get(f"{CORE}/configmaps")).json["items"] == []


async def test_an_immutable_secret_that_a_release_stored_with_unused_bits_can_be_labelled(api):
    metadata = {"name": "a", "namespace": "default", "uid": "1"}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "immutable": True, "type": "Opaque"}
    storage = api.server.registry.lookup("", "v1", "secrets").store.kind.objects
    await storage.create(storage.key("default", "a"), encode(secret | {"data": {"a": "YR==", "b": "YWJ="}}))
    await migrate_objects(api.server, is_supervised=False)
    reply = await api.patch(f"{CORE}/secrets/a", {"metadata": {"labels": {"a": "b"}}})
    assert (reply.status, reply.json.get("data")) == (200, {"a": "YQ==", "b": "YWI="})


@pytest.mark.parametrize(
    ("sent", "stored"),
    [
        ("2026-01-01T00:00:00.123Z", "2026-01-01T00:00:00.123000Z"),
        ("2026-01-01T00:00:00Z", "2026-01-01T00:00:00.000000Z"),
        ("2026-01-01T00:30:00.123456789+01:00", "2025-12-31T23:30:00.123456Z"),
        ("2026-01-01t3:00:00,5z", "2026-01-01T03:00:00.500000Z"),
        ("9999-12-31T23:59:59.999999Z", "9999-12-31T23:59:59.999999Z"),
    ],
)
async def test_times_are_stored_as_go_writes_them(api, sent, stored):
    event = {"metadata": {"name": "a"}, "involvedObject": {"namespace": "default"}, "lastTimestamp": sent}
    await api.post(LEASES, {"metadata": {"name": "a"}, "spec": {"renewTime": sent}})
    await api.post(f"{CORE}/events", event)
    assert (await api.get(f"{LEASES}/a")).json["spec"] == {"renewTime": stored}
    assert (await api.get(f"{CORE}/events/a")).json["lastTimestamp"] == f"{stored[:19]}Z"


async def test_a_priority_level_can_be_replaced_without_its_resource_version(api):
    levels = "/apis/flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations"
    level = {"metadata": {"name": "a"}, "spec": {"type": "Limited", "limited": {"limitResponse": {"type": "Reject"}}}}
    assert (await api.post(levels, level)).status == 201
    assert (await api.put(f"{levels}/a", level)).status == 200


async def test_bytes_and_quantities_have_other_spellings(api):
    secret = await api.post(f"{CORE}/secrets", {"metadata": {"name": "a"}, "data": {"a": [97, 98], "b": "YR=="}})
    hard = {"memory": " 1Gi ", "cpu": "m"}
    quota = await api.post(f"{CORE}/resourcequotas", {"metadata": {"name": "a"}, "spec": {"hard": hard}})
    assert secret.json["data"] == {"a": "YWI=", "b": "YQ=="}
    assert quota.json["spec"]["hard"] == {"memory": "1Gi", "cpu": "0"}


async def test_a_lease_that_a_release_stored_is_served_in_the_right_form(api):
    spec = {"acquireTime": "2026-01-01T01:00:00.000000+01:00", "renewTime": "2026-01-01T00:00:00.123Z"}
    right = {"acquireTime": "2026-01-01T00:00:00.000000Z", "renewTime": "2026-01-01T00:00:00.123000Z"}
    metadata = {"name": "a", "namespace": "default", "uid": "1"}
    lease = {"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec}
    storage = api.server.registry.lookup("coordination.k8s.io", "v1", "leases").store.kind.objects
    await storage.create(storage.key("default", "a"), encode(lease))
    await migrate_objects(api.server, is_supervised=False)

    assert (await api.get(f"{LEASES}/a")).json["spec"] == right
    for query in ("", "?resourceVersion=0", "?limit=1"):
        assert (await api.get(LEASES + query)).json["items"][0]["spec"] == right
    assert decode_envelope((await api.get(f"{LEASES}/a", accept=MEDIA_TYPE)).body)["spec"] == right
    assert right["renewTime"].encode() in (await api.get(f"{LEASES}/a", accept="application/yaml")).body


@pytest.mark.parametrize(
    ("api_version", "kind", "stored", "served"),
    [
        ("v1", "Event", {"eventTime": "2026-01-01T00:00:00Z"}, {"eventTime": "2026-01-01T00:00:00.000000Z"}),
        ("v1", "Pod", *({"status": {"startTime": f"2026-01-01{letter}00:00:00Z"}} for letter in "tT")),
        ("v1", "Pod", *({"status": {"startTime": f"2026-01-01T00:00:00{letter}"}} for letter in "zZ")),
        ("example.com/v1", "Widget", {"spec": [3.0, 0.5, "3.0,"]}, {"spec": [3, 0.5, "3.0,"]}),
        ("v1", "ConfigMap", *[{"data": {"renewTime": "2026-01-01t00:00:00z"}}] * 2),
        ("v1", "Event", *[{"eventTime": "today"}] * 2),
    ],
)
def test_only_wrong_spellings_are_mended(api_version, kind, stored, served):
    header = {"apiVersion": api_version, "kind": kind, "metadata": {"name": "a"}}
    assert mended(encode(header | stored)) == encode(header | served)


@pytest.mark.parametrize(
    ("stored", "served"), [({"default": 2.0}, {"default": 2}), ({"additionalProperties": "false", "items": 2}, {})]
)
async def test_a_definition_is_stored_and_served_as_go_reads_it(api, stored, served):
    def definition(schema):
        root = {"type": "object", "properties": {"a": {"type": "integer", **schema}}}
        spec = {
            "group": "example.com",
            "names": {"kind": "Widget", "plural": "widgets"},
            "scope": "Cluster",
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": root}}],
        }
        header = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
        return header | {"metadata": {"name": "widgets.example.com"}, "spec": spec}

    reply = await api.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition(stored))
    assert repr(reply.json["spec"]["versions"]) == repr(definition(served)["spec"]["versions"])
    assert mended(encode(definition(stored))) == encode(definition(served))


def test_a_well_formed_value_is_not_parsed():
    header = {"apiVersion": "v1", "kind": "Event", "metadata": {"creationTimestamp": "2026-01-01T00:00:00Z"}}
    value = encode(header | {"eventTime": "2026-01-01T00:00:00.000000Z"})
    assert mended(value) is value
