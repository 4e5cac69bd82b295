"""Requests as the settings want them: credentials, tokens, proxies, redirects, limits."""

import asyncio
import base64
from pathlib import Path
from urllib.parse import parse_qs

import pytest

from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.promlib.config.decode import load
from sextant._shared.promlib.config.http_client import HttpClient, Proxy
from sextant._shared.promlib.httpclient.client import WebClient
from sextant._shared.promlib.httpclient.dialer import route
from sextant._shared.promlib.httpclient.errors import BodyTooLargeError, RequestError, StatusError
from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.pool import Origin


def client(text: str = "{}", clock=None) -> WebClient:
    return WebClient(load(text, HttpClient), clock or SystemClock(), "test")


async def get(web: WebClient, url: str, **options):
    return await web.request("GET", url, timeout_seconds=10, **options)


async def echo(request: Request) -> Response:
    lines = [
        f"{request.method} {request.path}?{request.raw_query}",
        *(f"{name}: {value}" for name, value in request.headers),
    ]
    return Response(200, [], "\n".join(lines).encode())


async def test_credentials_and_headers_are_sent_and_files_read_again(serve, tmp_path: Path) -> None:
    url = await serve(echo)
    token = tmp_path / "token"
    token.write_text("first\n")
    web = client(f"{{bearer_token_file: {token}, http_headers: {{x-one: {{values: [a, b], secrets: [c]}}}}}}")
    body = (await get(web, f"{url}/path?x=1")).body.decode()
    assert body.startswith("GET /path?x=1\n")
    assert "authorization: Bearer first" in body
    assert [line for line in body.splitlines() if line.startswith("x-one")] == ["x-one: a", "x-one: b", "x-one: c"]
    token.write_text("second-one")
    assert b"authorization: Bearer second-one" in (await get(web, url)).body
    token.unlink()
    with pytest.raises(RequestError, match="unable to read"):
        await get(web, url)
    await web.close()
    basic = client("{basic_auth: {username: me, password: it}}")
    expected = base64.b64encode(b"me:it")
    assert b"authorization: Basic " + expected in (await get(basic, url)).body
    await basic.close()


async def test_a_token_is_fetched_once_and_anew_before_it_ends(serve) -> None:
    asked: list[dict[str, list[str]]] = []

    async def tokens(request: Request) -> Response:
        asked.append(parse_qs((await request.body(1000)).decode()))
        if request.headers.get("authorization") != f"Basic {base64.b64encode(b'me:it').decode()}":
            return Response(401)
        return Response(200, [], b'{"access_token": "t%d", "expires_in": 100}' % len(asked))

    clock = VirtualClock()
    settings = (
        f"{{oauth2: {{client_id: me, client_secret: it, scopes: [a, b], token_url: '{await serve(tokens)}/token'}}}}"
    )
    web, url = client(settings, clock), await serve(echo)
    for expected in ("t1", "t1"):
        assert f"authorization: Bearer {expected}".encode() in (await get(web, url)).body
    await clock.advance(95)
    assert b"authorization: Bearer t2" in (await get(web, url)).body
    assert asked == [{"grant_type": ["client_credentials"], "scope": ["a b"]}] * 2
    await web.close()


async def test_redirects_are_followed_without_credentials_for_others(serve) -> None:
    other = await serve(echo)

    async def moved(request: Request) -> Response:
        return Response(302, [("location", f"{other}/new" if request.path == "/old" else "/loop")])

    url = await serve(moved)
    web = client("{bearer_token: it}")
    body = (await get(web, f"{url}/old")).body
    assert body.startswith(b"GET /new")
    assert b"authorization" not in body
    with pytest.raises(RequestError, match="stopped after 10 redirects"):
        await get(web, f"{url}/loop")
    await web.close()
    stays = client("{follow_redirects: false}")
    assert (await get(stays, f"{url}/old")).status == 302
    await stays.close()


async def test_a_proxy_passes_requests_on(serve) -> None:
    proxy = await serve(echo)
    web = client(f"{{proxy_url: '{proxy.replace('//', '//me:it@')}', no_proxy: 'other.test'}}")
    body = (await get(web, "http://target.test:81/metrics")).body
    assert b"host: target.test:81" in body
    assert b"proxy-authorization: Basic " + base64.b64encode(b"me:it") in body
    await web.close()


async def test_a_proxy_opens_tunnels_for_tls() -> None:
    asked: list[bytes] = []

    async def refuse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        asked.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(b"HTTP/1.1 403 Forbidden\r\n\r\n")
        writer.close()

    server = await asyncio.start_server(refuse, "127.0.0.1", 0)
    async with server:
        port = server.sockets[0].getsockname()[1]
        web = client(f"{{proxy_url: 'http://127.0.0.1:{port}', proxy_connect_header: {{x-a: [b]}}}}")
        with pytest.raises(RequestError, match="403 Forbidden"):
            await get(web, "https://target.test/metrics")
        assert asked == [b"CONNECT target.test:443 HTTP/1.1\r\nhost: target.test:443\r\nx-a: b\r\n\r\n"]
        await web.close()


@pytest.mark.parametrize(
    ("url", "is_straight"),
    [
        ("http://a.test", True),
        ("http://x.a.test", True),
        ("http://b.test:1", True),
        ("http://b.test:2", False),
        ("unix:///x", True),
    ],
)
def test_some_hosts_are_reached_without_the_proxy(url: str, is_straight: bool) -> None:
    settings = load("{proxy_url: 'http://proxy:1', no_proxy: 'a.test, b.test:1'}", Proxy)
    assert (route(Origin.parse(url), settings).proxy is None) == is_straight
    from_environment = load("{proxy_from_environment: true}", Proxy)
    found = route(Origin.parse("http://b.test"), from_environment, {"http": "proxy:3128", "no": "a.test"})
    assert str(found.proxy) == "http://proxy:3128"


async def test_endless_and_late_replies_end(serve) -> None:
    async def endless(_: Request) -> Response:
        async def pieces():
            while True:
                yield b"x" * 65536

        return Response(200, [], pieces())

    async def late(_: Request) -> Response:
        await SystemClock().sleep(30)
        return Response(200)

    web = client()
    with pytest.raises(BodyTooLargeError):
        await get(web, await serve(endless), largest_reply=10**6)
    with pytest.raises(RequestError, match="context deadline exceeded"):
        await web.request("GET", await serve(late), timeout_seconds=0.1)
    with pytest.raises(RequestError, match="dial"):
        await get(web, "http://127.0.0.1:1/")
    await web.close()


async def test_a_refusal_says_its_status_and_when_to_come_back(serve) -> None:
    web = client()
    url = await serve(Response(429, [("retry-after", "7")], b"slower\nplease"))
    with pytest.raises(StatusError, match="server returned HTTP status 429 Too Many Requests: slower") as caught:
        (await get(web, url)).check(url)
    assert (caught.value.status, caught.value.retry_after) == (429, 7)
    await web.close()
