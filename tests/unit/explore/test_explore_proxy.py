"""The fault proxy: which reads it makes stale, when a fault counts as injected, and the access that it records."""

from unittest.mock import AsyncMock

import pytest

from sextant._shared.wire.http.inprocess import InProcessTransport
from sextant._shared.wire.http.messages import Response
from sextant._tools.explore.calls import Call
from sextant._tools.explore.faults import parse_fault
from sextant._tools.explore.proxy import FaultProxy
from sextant._tools.explore.records import Record


def proxied(fault, keys=()):
    """Return a proxy in front of a server that echoes the query, its record, and a transport to it."""

    async def upstream(request):
        return Response(200, [], request.raw_query.encode())

    async def handle(request):
        return await proxy.handle(await Call.read(request))

    record, mirror = Record(), AsyncMock(objects=keys, revision=AsyncMock(return_value=1))
    proxy = FaultProxy(upstream, mirror, record, parse_fault(fault), AsyncMock())
    return proxy, record, InProcessTransport(handle)


@pytest.mark.parametrize(
    ("query", "forwarded"),
    [
        ("resourceVersion=0&limit=500", "resourceVersion=7&resourceVersionMatch=Exact"),
        ("resourceVersion=9", "resourceVersion=9"),
        ("limit=500", "limit=500"),
    ],
)
async def test_only_a_list_that_accepts_any_version_is_stale(query, forwarded):
    proxy, record, transport = proxied("stale:1")
    proxy.is_stale, proxy.stale_revision = True, 7
    assert (await transport.request("GET", f"/api/v1/pods?{query}")).body.decode() == forwarded
    assert record.has_fired == (query != forwarded)


async def test_a_skewed_view_is_stale_for_one_resource():
    proxy, _, transport = proxied("skewed:1-2")
    proxy.is_stale, proxy.stale_revision, proxy.stale_resource = True, 7, "pods"
    assert b"=7" in (await transport.request("GET", "/api/v1/pods?resourceVersion=0")).body
    assert b"=0" in (await transport.request("GET", "/api/v1/secrets?resourceVersion=0")).body


@pytest.mark.parametrize("keys", [[b"/registry/namespaces/team"], []])
async def test_a_conflict_fires_only_if_the_object_was_rewritten(keys):
    _, record, transport = proxied("conflict:0:update:namespaces/status::1", keys)
    await transport.request("PUT", "/api/v1/namespaces/team/status", body=b'{"metadata":{"resourceVersion":"1"}}')
    assert record.has_fired == bool(keys)


async def test_the_role_lets_a_streaming_list_fall_back_to_a_list():
    _, record, transport = proxied("missed:1")
    await transport.request("GET", "/api/v1/pods?watch=true&sendInitialEvents=true")
    assert {access.verb for access in record.accesses} == {"list", "watch"}
