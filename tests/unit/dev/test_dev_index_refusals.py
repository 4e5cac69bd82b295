"""Why an index refuses a package."""

import asyncio
from contextlib import closing

import pytest

from sextant.dev.delivery.dependencies import _refusal_of


@pytest.mark.parametrize(
    ("body", "said"),
    [
        (b"<!DOCTYPE html><html>", "the index at 127.0.0.1, or a proxy on the way, answered 502 for ruff"),
        (b"the checksum differs\n", "the checksum differs"),
    ],
)
async def test_a_reason_is_quoted_and_an_error_page_is_not(body, said):
    async def serve(reader, writer):
        with closing(writer):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"HTTP/1.1 502 Bad Gateway\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body))

    async with await asyncio.start_server(serve, "127.0.0.1") as index:
        assert await _refusal_of("ruff", f"http://127.0.0.1:{index.sockets[0].getsockname()[1]}/simple") == said
