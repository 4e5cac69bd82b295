"""Basic authentication as the registry, the metrics server and the Collector share it."""

import pytest

from sextant._shared.wire.http.basic_auth import basic_header, parse_basic_header
from sextant._shared.wire.http.passwords import PasswordVerifier


def test_header_of_the_rfc():
    assert basic_header("test", "123£") == "Basic dGVzdDoxMjPCow=="
    assert parse_basic_header("basic  " + basic_header("a", b"b:\xff")[6:]) == (b"a", b"b:\xff")


@pytest.mark.parametrize("header", ["", "Basic", "Basic é", "Basic YQ==", "Basic YTpi!", "Bearer YTpi"])
def test_malformed_headers(header):
    with pytest.raises(ValueError, match="invalid authorization"):
        parse_basic_header(header)


async def test_only_correct_passwords_are_cached_and_only_for_their_user_and_hash():
    checked = []
    verifier = PasswordVerifier(lambda password, hashed: checked.append(hashed) or password.decode() == hashed)
    assert [await verifier.verify({"ann": "x"}, "ann", b"x") for _ in range(2)] == [True, True]
    assert not await verifier.verify({"ann": "x"}, "bob", b"x")
    assert not await verifier.verify({"ann": "y"}, "ann", b"x")
    assert not await verifier.verify({}, "ann", b"x")
    assert checked == ["x", "x", "y"]
