"""Files at a URL, such as the context of a build."""

from unittest.mock import AsyncMock

import pytest

from sextant._shared.images.errors import ImageError
from sextant._shared.images.locations import fetch_file
from sextant._shared.wire.http.basic_auth import basic_header
from sextant._shared.wire.http.messages import Response
from tests.support.registry_mocks import mock_registry


async def test_the_login_of_a_url_goes_only_to_its_own_server():
    async with mock_registry() as own, mock_registry() as other:
        own.override = AsyncMock(side_effect=[Response(302, [("location", to)]) for to in ("/moved", other.url)])
        other.override = AsyncMock(return_value=Response(200, [], b"text"))
        assert await fetch_file(f"http://me:a%40b@{own.host}/file", 100) == b"text"
    assert [request.headers.get("authorization") for request in own.requests] == [basic_header("me", "a@b")] * 2
    assert not other.authorizations


@pytest.mark.parametrize("answer", [Response(404), Response(200, [], b"too long"), Response(302, [("location", "a:")])])
async def test_an_error_does_not_show_the_login(answer):
    async with mock_registry() as server:
        server.override = AsyncMock(return_value=answer)
        with pytest.raises(ImageError, match=f"^{server.url}/file "):
            await fetch_file(f"http://me:secret@{server.host}/file", 1)


async def test_a_failed_request_does_not_show_the_password():
    async with mock_registry() as server:
        with pytest.raises(ImageError, match="invalid request target") as failure:
            await fetch_file(f"http://me:hunter2@{server.host}/a b", 1)
    assert "hunter2" not in str(failure.value)
