"""Protobuf on the wire: what Go programs send, and what they are answered."""

import math

import pytest

from sextant._shared.kube.apimachinery import meta, status
from sextant._shared.kube.apimachinery.protobuf import (
    MEDIA_TYPE,
    decode_envelope,
    decode_message,
    encode_envelope,
    encode_message,
    message_of,
)
from sextant._shared.kube.kinds.kinds import catalog

CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
SIZE = {"type": "integer", "minimum": 0.5, "x-kubernetes-validations": [{"rule": "self > 0"}], "default": 4}
SCHEMA = {
    "type": "object",
    "properties": {
        "spec": {
            "type": "object",
            "properties": {
                "size": SIZE,
                "sizes": {"type": "array", "items": SIZE},
                "free": {"type": "object", "additionalProperties": {"type": "string", "enum": ["a", "b"]}},
                "port": {"x-kubernetes-int-or-string": True},
                "any": {"type": "object", "x-kubernetes-preserve-unknown-fields": True},
            },
        }
    },
}
CRD = {
    "apiVersion": "apiextensions.k8s.io/v1",
    "kind": "CustomResourceDefinition",
    "metadata": {"name": "shirts.example.com"},
    "spec": {
        "group": "example.com",
        "names": {"plural": "shirts", "kind": "Shirt"},
        "scope": "Namespaced",
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": SCHEMA}}],
    },
}


def frames(data):
    """The events of a protobuf watch."""
    while data:
        length = int.from_bytes(data[:4], "big")
        event, data = decode_frame(data[4 : 4 + length]), data[4 + length :]
        yield event


def decode_frame(data):
    # WatchEvent: field 1 the type, field 2 a RawExtension whose bytes are a body of their own
    at = 2 + data[1]
    body = data[data.index(b"k8s\0", at) :]
    return data[2:at].decode(), decode_envelope(body)


async def test_a_definition_comes_and_goes_in_protobuf(api):
    only = {"accept": MEDIA_TYPE}
    reply = await api.call("POST", CRDS, encode_envelope(CRD), content_type=MEDIA_TYPE, **only)
    assert (reply.status, reply.headers.get("content-type")) == (201, MEDIA_TYPE)
    created = decode_envelope(reply.body)
    assert created["spec"]["versions"][0]["schema"]["openAPIV3Schema"] == SCHEMA
    read = await api.get(f"{CRDS}/shirts.example.com", **only)
    assert decode_envelope(read.body)["metadata"]["uid"] == created["metadata"]["uid"]
    listed = decode_envelope((await api.get(CRDS, **only)).body)
    assert listed["kind"] == "CustomResourceDefinitionList"
    assert [meta.name(item) for item in listed["items"]] == ["shirts.example.com"]


async def test_an_api_service_in_protobuf(api):
    service = {
        "apiVersion": "apiregistration.k8s.io/v1",
        "kind": "APIService",
        "metadata": {"name": "v1.wardle.example.com"},
        "spec": {
            "group": "wardle.example.com",
            "version": "v1",
            "groupPriorityMinimum": 2000,
            "versionPriority": 200,
            "service": {"namespace": "default", "name": "api", "port": 443},
            "insecureSkipTLSVerify": True,
        },
    }
    path = "/apis/apiregistration.k8s.io/v1/apiservices"
    reply = await api.call("POST", path, encode_envelope(service), content_type=MEDIA_TYPE)
    assert (reply.status, reply.json["spec"]) == (201, service["spec"])


async def test_a_watch_in_protobuf(api):
    made = await api.config_map("one")
    watch = await api.watch(
        f"/api/v1/namespaces/default/configmaps?resourceVersion={made['metadata']['resourceVersion']}",
        accept=f"{MEDIA_TYPE};stream=watch",
    )
    assert watch.stream.headers.get("content-type") == f"{MEDIA_TYPE};stream=watch"
    await api.config_map("two")
    ((type_, found),) = frames(await watch.stream.read())
    assert (type_, found["kind"], meta.name(found), found["data"]) == ("ADDED", "ConfigMap", "two", {"a": "b"})
    await watch.stream.close()


async def test_a_watch_that_starts_too_early_ends_in_protobuf(api):
    watch = await api.watch("/api/v1/configmaps?resourceVersion=99999999", accept=MEDIA_TYPE)
    assert watch.stream.status in {200, 504}
    await watch.stream.close()


async def test_failures_are_in_protobuf_where_nothing_else_is_accepted(api):
    reply = await api.get("/api/v1/namespaces/default/configmaps/none", accept=MEDIA_TYPE)
    found = decode_envelope(reply.body)
    assert (found["kind"], found["reason"], found["code"]) == ("Status", "NotFound", 404)


@pytest.mark.parametrize(
    ("accept", "wanted"),
    [
        (f"{MEDIA_TYPE},application/json", MEDIA_TYPE),  # what Go's clients ask for
        (f"application/json,{MEDIA_TYPE}", "application/json"),
        (f"{MEDIA_TYPE},application/json;q=0.9", MEDIA_TYPE),
        (f"{MEDIA_TYPE}, */*", MEDIA_TYPE),
        (f"{MEDIA_TYPE};as=Table;v=v1;g=meta.k8s.io,{MEDIA_TYPE}", MEDIA_TYPE),
        (
            f"{MEDIA_TYPE};as=PartialObjectMetadata;g=meta.k8s.io;v=v1,application/json",
            f"{MEDIA_TYPE};as=PartialObjectMetadata;g=meta.k8s.io;v=v1",
        ),
    ],
)
async def test_which_form_a_client_gets(api, accept, wanted):
    await api.config_map("one")
    reply = await api.get("/api/v1/namespaces/default/configmaps/one", accept=accept)
    assert (reply.status, reply.headers.get("content-type")) == (200, wanted)


def test_every_built_in_kind_has_a_message():
    for resource in catalog().resources():
        assert message_of(resource.api_version, resource.kind)
        if "list" in resource.verbs:
            assert message_of(resource.api_version, resource.list_kind)


@pytest.mark.parametrize("seconds", [-62135596800, -1, 0, 1_700_000_000])
def test_times_of_all_years(seconds):
    body = encode_message(
        "k8s.io.apimachinery.pkg.apis.meta.v1.ObjectMeta", {"deletionTimestamp": meta.rfc3339(seconds)}
    )
    text = decode_message("k8s.io.apimachinery.pkg.apis.meta.v1.ObjectMeta", body)["deletionTimestamp"]
    assert math.floor(meta.parse_rfc3339(text)) == seconds
    assert len(text) == len("0001-01-01T00:00:00Z")


async def test_a_status_that_does_not_fit_protobuf_is_sent_as_json(api):
    async def refuse(_context):
        raise status.failure(403, "Forbidden", "no", {"causes": ["not an object"]})

    api.server.routes.paths["/refusing"] = refuse
    reply = await api.get("/refusing", accept=f"{MEDIA_TYPE},application/json")
    assert (reply.status, reply.message) == (403, "no")
