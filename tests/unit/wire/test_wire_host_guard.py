"""The Host and Origin guard's rules. tests/integration/test_security_listeners.py tries them on every listener."""

import pytest

from sextant._shared.wire.http.host_guard import HostGuard
from sextant._shared.wire.http.inprocess import InProcessTransport
from sextant._shared.wire.http.messages import Peer, Response

FOREIGN = "http://evil.example"


async def status(method="GET", *, guard=None, listen=("127.0.0.1",), peer=None, **headers):
    async def handler(_request):
        return Response()

    transport = InProcessTransport((guard or HostGuard()).protect(handler, listen), peer or Peer("127.0.0.1:1"))
    fields = [(name.replace("_", "-"), value) for name, value in ({"host": "localhost"} | headers).items()]
    return (await transport.request(method, "/", headers=fields)).status


async def test_only_names_that_dns_cannot_rebind_are_served():
    for host in ("localhost", "LOCALHOST.:80", "shop.localhost:8080", "127.0.0.1:9090", "[::1]:1", "192.0.2.1:80"):
        assert await status(host=host) == 200, host
    for host in (
        "evil.example:9090",
        "localhost.evil.example",
        "127.0.0.1.evil.example",
        "notlocalhost",
        "a@localhost",
    ):
        assert await status(host=host) == 403, host


async def test_only_local_and_configured_origins_are_served():
    for origin in ("http://localhost:3000", "https://a.localhost", "http://[::1]:1"):
        assert await status("POST", host="localhost", origin=origin) == 200, origin
    for origin in (FOREIGN, "null", "http://192.0.2.1", "http://localhost.evil.example", "file://"):
        assert await status(host="localhost", origin=origin) == 403, origin
    assert await status("POST", host="192.0.2.1:1", origin="http://192.0.2.1:1") == 200
    assert await status("POST", guard=HostGuard(FOREIGN.__eq__), origin=FOREIGN, sec_fetch_site="cross-site") == 200


async def test_a_write_that_the_browser_marks_as_cross_origin_is_refused_and_a_link_is_followed():
    assert await status("POST", origin="http://localhost:3000", sec_fetch_site="same-site") == 403
    assert await status("POST", sec_fetch_site="same-origin") == 200
    assert await status(sec_fetch_site="cross-site") == 200


async def test_a_server_beyond_loopback_is_not_guarded_unless_it_asks():
    listen = ("127.0.0.1", "192.0.2.1")
    assert await status("POST", listen=listen, host="a.example", origin=FOREIGN) == 200
    guard = HostGuard(guards_writes_everywhere=True)
    assert await status("POST", guard=guard, listen=listen, host="a.example", origin=FOREIGN) == 403
    assert await status("POST", guard=guard, listen=listen, host="a.example") == 200


@pytest.mark.parametrize("peer", [Peer("unix"), Peer("127.0.0.1:1", is_tls=True)])
async def test_the_host_is_free_over_tls_and_unix_sockets(peer):
    assert await status(peer=peer, host="istiod.istio-system.svc") == 200


async def test_the_environment_names_a_reverse_proxy(monkeypatch):
    monkeypatch.setenv("SEXTANT_ALLOWED_HOSTS", "Traces.example, other.example")
    assert await status("POST", host="traces.example:443", origin="https://traces.example") == 200
    assert await status(host="evil.example") == 403


async def test_a_proxy_may_be_given_with_its_scheme_or_port_and_a_pattern_is_warned_of(monkeypatch, caplog):
    monkeypatch.setenv("SEXTANT_ALLOWED_HOSTS", "a.example:8443,https://b.example/ c.example,*.d.example")
    for host in ("a.example:8443", "b.example", "c.example"):
        assert await status(host=host) == 200, host
    assert await status(host="x.d.example") == 403
    assert "'*.d.example' is neither a whole host name nor *" in caplog.text
