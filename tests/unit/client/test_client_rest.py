"""The REST client: paths, options, errors, Retry-After."""

import pytest

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import DEPLOYMENTS, NODES, PODS
from sextant._shared.kube.client.response_status import is_conflict, is_not_found
from sextant._shared.kube.client.rest import DeleteOptions, RestClient, Selection, WriteOptions


def test_paths():
    assert PODS.path() == "/api/v1/pods"
    assert PODS.path("ns", "a", "status") == "/api/v1/namespaces/ns/pods/a/status"
    assert DEPLOYMENTS.path("ns") == "/apis/apps/v1/namespaces/ns/deployments"
    assert NODES.path("ignored", "n1") == "/api/v1/nodes/n1"
    assert NODES.path(name="a/b") == "/api/v1/nodes/a%2Fb"


async def test_verbs_and_options(transport, client, script):
    for _ in range(7):
        transport.answer(script.pod("a", 1))
    obj = {"metadata": {"name": "a", "namespace": "ns"}}
    await client.get(PODS, "a", "ns")
    await client.create(PODS, obj, options=WriteOptions(field_manager="m", dry_run=True))
    await client.update(PODS, obj, subresource="status")
    await client.patch(PODS, "a", {"x": 1}, "ns")
    await client.apply(PODS, obj, field_manager="m", force=True)
    await client.delete(PODS, "a", "ns", options=DeleteOptions(propagation="Foreground", uid="u", grace_seconds=0))
    await client.delete_collection(PODS, "ns", selection=Selection(labels="app=x"))
    assert [request[:3] for request in transport.requests] == [
        ("GET", "/api/v1/namespaces/ns/pods/a", {}),
        ("POST", "/api/v1/namespaces/ns/pods", {"fieldManager": "m", "dryRun": "All"}),
        ("PUT", "/api/v1/namespaces/ns/pods/a/status", {}),
        ("PATCH", "/api/v1/namespaces/ns/pods/a", {}),
        ("PATCH", "/api/v1/namespaces/ns/pods/a", {"fieldManager": "m", "force": "true"}),
        ("DELETE", "/api/v1/namespaces/ns/pods/a", {}),
        ("DELETE", "/api/v1/namespaces/ns/pods", {"labelSelector": "app=x"}),
    ]
    assert transport.requests[1][3] == {"apiVersion": "v1", "kind": "Pod", **obj}
    assert transport.requests[5][3] == {
        "apiVersion": "v1",
        "kind": "DeleteOptions",
        "propagationPolicy": "Foreground",
        "gracePeriodSeconds": 0,
        "preconditions": {"uid": "u"},
    }


async def test_the_servers_status_becomes_the_error(transport, client):
    transport.refuse(404, "NotFound", 'pods "a" not found')
    transport.refuse(409, "Conflict", "changed")
    with pytest.raises(StatusError, match='pods "a" not found') as missing:
        await client.get(PODS, "a", "ns")
    with pytest.raises(StatusError) as conflict:
        await client.get(PODS, "a", "ns")
    assert is_not_found(missing.value)
    assert missing.value.code == 404
    assert is_conflict(conflict.value)


async def test_a_refusal_that_is_no_status_still_tells_what_happened(transport, client):
    transport.answer("a proxy's page", status=502)
    with pytest.raises(StatusError, match="a proxy's page") as raised:
        await client.get(PODS, "a", "ns")
    assert raised.value.code == 502


async def test_retry_after_is_obeyed(transport, client, clock, script):
    import asyncio

    transport.answer(script.failure(429, "TooManyRequests"), status=429, headers={"retry-after": "3"})
    transport.answer(script.pod("a", 1))
    getting = asyncio.ensure_future(client.get(PODS, "a", "ns"))
    await clock.advance(2)
    assert not getting.done()
    await clock.advance(1)
    assert (await getting)["metadata"]["name"] == "a"


async def test_a_rotated_token_is_picked_up(transport, clock):
    tokens = iter(["one", "two"])
    seen = []

    class Recording(type(transport)):
        async def request(self, method, target, *, headers=(), body=b"", timeout_seconds=None):
            seen.append(dict(headers)["authorization"])
            return await super().request(method, target, body=body)

    recorder = Recording()
    recorder.answer({})
    recorder.answer({})
    client = RestClient(recorder, token_source=lambda: next(tokens), clock=clock)
    await client.get(PODS, "a", "ns")
    await client.get(PODS, "a", "ns")
    assert seen == ["Bearer one", "Bearer two"]


async def test_pages_are_followed_and_the_version_is_sent_once(transport, client, script):
    first = script.pod_list(5, script.pod("a", 1))
    first["metadata"]["continue"] = "tok"
    transport.answer(first)
    transport.answer(script.pod_list(5, script.pod("b", 2)))
    selection = Selection(labels="x=y", resource_version="5", resource_version_match="Exact")
    pages = [page async for page in client.list_pages(PODS, "ns", selection=selection, limit=1)]
    assert [item["metadata"]["name"] for page in pages for item in page["items"]] == ["a", "b"]
    assert transport.query(1) == {"labelSelector": "x=y", "limit": "1", "continue": "tok"}
