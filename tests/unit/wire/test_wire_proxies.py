"""Which hosts are reached without the proxy, by the rules of Go's ``httpproxy``."""

import pytest

from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.http.proxies import is_loopback, proxy_for


@pytest.mark.parametrize(
    ("no_proxy", "direct", "proxied"),
    [
        ("Example.com", "a.example.com", "anexample.com"),
        (" .example.com ,", "a.example.com", "example.com"),
        ("example.com:443", "example.com", "example.com:444"),
        ("10.0.0.0/8", "10.1.2.3", "11.1.2.3"),
        ("fd00::1", "[fd00::1]", "[fd00::2]"),
        ("[fd00::1]:5000", "[fd00::1]:5000", "[fd00::1]:5001"),
    ],
)
def test_entries_of_no_proxy(no_proxy, direct, proxied):
    environment = {"HTTPS_PROXY": "proxy:3128", "NO_PROXY": no_proxy}
    routes = [proxy_for(Origin.parse(f"https://{host}"), environment) for host in (direct, proxied)]
    assert routes == ["", "http://proxy:3128"]


def test_spellings_of_loopback():
    assert all(map(is_loopback, ("LocalHost:5000", "127.0.0.2", "::1", "[::1]", "[::1]:5000")))
    assert not any(map(is_loopback, ("localhost.example:5000", "[fd00::1]:5000", "")))
