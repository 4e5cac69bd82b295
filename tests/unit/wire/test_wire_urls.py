"""No part of a URL can become another part."""

import random
from urllib.parse import parse_qsl, unquote, urlsplit

import pytest

from sextant._shared.wire.http.pool import Origin
from sextant._shared.wire.urls import build_url, join_host_port


@pytest.mark.parametrize(
    ("parts", "url"),
    [
        (("http", "a:80", "metrics"), "http://a:80/metrics"),
        (("http", "a", "/x y?#", [("q", "1&2")]), "http://a/x%20y%3F%23?q=1%262"),
        (("http", "10.0.0.1:1@127.0.0.1:18099"), "http://10.0.0.1:1%40127.0.0.1:18099"),
        (("http", "127.0.0.1:18099#:80"), "http://127.0.0.1:18099%23:80"),
        (("http://b/?", "a"), "http%3A%2F%2Fb%2F%3F://a"),
        (("https", join_host_port("fe80::1%eth0", 443)), "https://[fe80::1%25eth0]:443"),
    ],
)
def test_parts_are_escaped(parts, url):
    assert build_url(*parts) == url


def test_a_client_reads_the_zone_of_an_address_back():
    assert Origin.parse(build_url("http", "[fe80::1%eth0]:80")).host == "fe80::1%eth0"


def test_every_part_reads_back_as_it_was_given():
    rng = random.Random(24)
    for _ in range(500):
        authority, path, value = ("".join(rng.choices("a1.:@/?#\\% \r\n&=", k=8)) for _ in range(3))
        parts = urlsplit(build_url("http", authority, f"/{path}", [("q", value)]))
        assert (parts.username, parts.fragment) == (None, "")
        assert (unquote(parts.netloc), unquote(parts.path)) == (authority, f"/{path}")
        assert parse_qsl(parts.query) == [("q", value)]
