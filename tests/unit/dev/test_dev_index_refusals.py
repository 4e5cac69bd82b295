"""Why an index refuses a package."""

import asyncio
import os
import socket
from contextlib import closing

import pytest

from sextant._tools.dev.delivery.dependencies import _refusal_of, install_dependencies
from sextant._tools.project.errors import DevError

pytestmark = pytest.mark.slow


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


async def test_an_index_that_cannot_be_reached_is_named_as_the_cause(tmp_path):
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        env = {"PIP_INDEX_URL": f"http://127.0.0.1:{unused.getsockname()[1]}/simple", "PIP_RETRIES": "0"}
        env |= {"PIP_CONFIG_FILE": os.devnull, "PIP_EXTRA_INDEX_URL": "", "PIP_FIND_LINKS": ""}
        with pytest.raises(DevError, match=r"127\.0\.0\.1 cannot be reached .* the pipeline itself needs ruff"):
            await install_dependencies(tmp_path, tmp_path / "site", ["ruff"], None, env)
