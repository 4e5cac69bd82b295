"""A client of other people's clusters: busy servers, proxies that redirect, sparse discovery and OIDC users."""

import asyncio
import base64
import json
from types import SimpleNamespace

import pytest

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import ClientConfig, Kubeconfig, KubeconfigError
from sextant._shared.wire.http.messages import TransportError

CLOSE = b""


def reply(status=200, header="x: y", body="{}"):
    return f"HTTP/1.1 {status} X\r\n{header}\r\nconnection: close\r\ncontent-length: {len(body)}\r\n\r\n{body}".encode()


@pytest.fixture
async def api(monkeypatch):
    """A server below the path /c1 that gives the scripted ``replies``, and a client of it."""
    monkeypatch.setattr("sextant._shared.kube.client.resending.BROKEN_CONNECTION_SECONDS", 0)
    api = SimpleNamespace(replies=[], requests=[])

    async def serve(reader, writer):
        head = await reader.readuntil(b"\r\n\r\n")
        api.requests.append(head.decode().partition(" HTTP/")[0])
        writer.write(api.replies.pop(0) if b"Bearer t" in head else reply(401))
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        api.port = server.sockets[0].getsockname()[1]
        api.client = connect(ClientConfig(f"http://127.0.0.1:{api.port}/c1", token="t"))
        yield api
        await api.client.close()


async def test_a_read_outlasts_a_busy_server(api):
    api.replies += [CLOSE, CLOSE, reply()[:-1], *(reply(code, "retry-after: 0") for code in (429, 500, 504)), reply()]
    assert await api.client.call("GET", "/api") == {}
    assert api.requests == ["GET /c1/api"] * 7


@pytest.mark.parametrize(
    ("method", "answer", "error", "count"),
    [
        ("POST", CLOSE, TransportError, 1),
        ("GET", CLOSE, TransportError, 11),
        ("GET", reply(429), StatusError, 1),
        ("GET", reply(500), StatusError, 1),
        ("POST", reply(500, "retry-after: 0"), StatusError, 11),
        ("GET", reply(307, "location: /c1/api"), StatusError, 11),
        ("GET", reply(307), StatusError, 1),
        ("DELETE", reply(302, "location: /c1/other"), StatusError, 1),
    ],
)
async def test_what_fails_and_after_how_many_requests(api, method, answer, error, count):
    api.replies += [answer] * 12
    with pytest.raises(error):
        await api.client.call(method, "/api")
    assert len(api.requests) == count


async def test_redirects_within_the_server_are_followed(api):
    api.replies += [
        reply(307, f"location: http://127.0.0.1:{api.port}/c1/b?x=1"),
        reply(308, "location: c"),
        reply(),
    ] * 2
    await api.client.call("POST", "/a")
    await (await api.client.stream("GET", "/a")).close()
    assert api.requests == [f"{method} /c1/{path}" for method in ("POST", "GET") for path in ("a", "b?x=1", "c")]


@pytest.mark.parametrize("location", ["//localhost:{}/c1/a", "https://127.0.0.1:{}/c1/a", "/c12/a", "../c2/a"])
async def test_credentials_go_nowhere_else(api, location):
    api.replies += [reply(307, f"location: {location.format(api.port)}")]
    with pytest.raises(StatusError, match="credentials go only to the kubeconfig's server"):
        await api.client.call("GET", "/a")
    assert len(api.requests) == 1


async def test_a_proxied_pod_does_not_steer_the_client(api):
    api.replies += [reply(307, "location: /c1/api/v1/secrets")]
    assert (await api.client.request("GET", "/api/v1/namespaces/a/pods/b:80/proxy/")).status == 307
    api.replies += [reply(500, "retry-after: 0"), reply()]
    with pytest.raises(StatusError):
        await api.client.request("GET", "/api/v1/namespaces/a/pods/b:80/proxy/")


async def test_discovery_may_have_null_for_an_empty_list(api):
    api.replies += [reply(body=body) for body in ('{"versions": ["v1"]}', '{"resources": null}', '{"groups": null}')]
    assert list(await Discovery(api.client).mapper()) == []


def test_the_id_token_of_an_oidc_provider_is_used_until_it_expires():
    def token(expiry):
        return f"e30.{base64.urlsafe_b64encode(json.dumps({'exp': expiry}).encode()).decode().rstrip('=')}.e30"

    def resolve(name, text):
        user = {"auth-provider": {"name": name, "config": {"id-token": text}}}
        return Kubeconfig({"c": {"server": "https://a.example"}}, {"u": user}).client_config(cluster="c", user="u")

    assert resolve("oidc", token(1e11)).token == token(1e11)
    for name, text, message in [("oidc", token(1), "expired"), ("oidc", "x", "invalid"), ("gcp", "", "not supported")]:
        with pytest.raises(KubeconfigError, match=message):
            resolve(name, text)
