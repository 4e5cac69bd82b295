"""The connection to a worker where sockets cannot be passed on."""

import asyncio
import os
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from sextant._tools.explore import connection


@pytest.fixture(autouse=True)
def _as_on_windows(monkeypatch):
    monkeypatch.setattr(connection, "_CAN_PASS_SOCKETS", False)


async def test_only_the_caller_with_the_secret_is_the_worker():
    async def start(stdin):
        port, secret = os.read(stdin, 1000).split()
        reader, stranger = await asyncio.open_connection("127.0.0.1", int(port))
        stranger.write(b"x" * len(secret))
        assert await reader.read() == b""
        stranger.close()
        _, worker = await asyncio.open_connection("127.0.0.1", int(port))
        worker.write(secret + b"result")
        worker.close()
        return SimpleNamespace(returncode=None)

    reader, writer = await connection.connect_to_worker(start)
    assert await reader.read() == b"result"
    writer.close()


async def test_a_worker_that_dies_is_not_awaited():
    async def start(stdin):
        return SimpleNamespace(returncode=3)

    with pytest.raises(ConnectionError, match="code 3"):
        await connection.connect_to_worker(start)


async def test_a_worker_that_never_calls_is_killed(monkeypatch):
    monkeypatch.setattr(connection, "_CALL_SECONDS", 0)
    worker = Mock(returncode=None)

    async def start(stdin):
        return worker

    with pytest.raises(ConnectionError, match="did not connect in 0 seconds"):
        await connection.connect_to_worker(start)
    worker.kill.assert_called_once()
