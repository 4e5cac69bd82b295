"""What a slow or an enormous repository can cost the controller."""

import asyncio
import contextlib
import random
import subprocess

import pytest

from sextant._cluster.addons.pipelines import git
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.wire.egress import EgressPolicy, entry_for
from tests.support.peers import needs_peer
from tests.support.waits import becomes

pytestmark = [pytest.mark.slow, needs_peer("git")]

HEAD = b"HTTP/1.1 200 OK\r\ncontent-type: application/x-git-upload-pack-advertisement\r\n\r\n"


@contextlib.asynccontextmanager
async def remote(scheme, handler):
    async with await asyncio.start_server(handler, "127.0.0.1", 0) as server:
        address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
        yield git.GitRemote(f"{scheme}://{address}/a.git", EgressPolicy().trusting(entry_for(f"http://{address}")))


def endless(piece, pause, writers):
    async def answer(reader, writer):
        writers.append(writer)
        with contextlib.closing(writer), contextlib.suppress(ConnectionError, asyncio.IncompleteReadError):
            await reader.readuntil(b"\r\n\r\n")
            writer.write(HEAD)
            for _ in range(1000):
                writer.write(piece)
                await writer.drain()
                await SystemClock().sleep(pause)
            writers.append("the client has read everything")

    return answer


async def test_a_server_that_trickles_is_left_at_the_timeout(monkeypatch):
    monkeypatch.setattr(git, "TIMEOUT_SECONDS", 1)
    writers = []
    async with remote("http", endless(b"0000000", 0.05, writers)) as slow:
        with pytest.raises(git.GitError, match="git ls-remote took longer than 1 s"):
            await slow.references()
        assert len(writers) <= 1
        await becomes(lambda: all(writer.is_closing() for writer in writers))


async def test_an_endless_list_of_references_ends_at_the_memory_limit(monkeypatch):
    monkeypatch.setattr(git, "MAX_MEMORY_BYTES", 32 << 20)
    writers = []
    async with remote("http", endless(bytes(100_000), 0, writers)) as large:
        with pytest.raises(git.GitError, match="Out of memory"):
            await large.references()
        assert len(writers) == 1
        await becomes(writers[0].is_closing)


async def test_a_large_commit_from_a_server_without_filters_ends_at_the_download_limit(tmp_path, monkeypatch):
    (tmp_path / "task.yaml").write_text("small")
    (tmp_path / "weights").write_bytes(random.Random(0).randbytes(300_000))
    script = "git init -qb main && git add . && git -c user.name=a -c user.email=a@example.com commit -qm first"
    await asyncio.to_thread(subprocess.run, ["sh", "-c", script], cwd=tmp_path, check=True)

    async def connection(_):
        return tmp_path.as_uri(), {"GIT_CONFIG_PARAMETERS": "'fetch.unpackLimit=1'"}

    monkeypatch.setattr(git.GitRemote, "_connection", connection)
    local = git.GitRemote("git://example.com/a.git", EgressPolicy())
    assert (await local.read("main", "task.yaml", 100))[0] == b"small"
    monkeypatch.setattr(git, "MAX_DOWNLOAD_BYTES", 1 << 17)
    with pytest.raises(git.GitError, match="has sent more than 131072 bytes"):
        await local.read("main", "task.yaml", 100)
