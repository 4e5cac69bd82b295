"""What ``sextant mesh`` prints of a pod's answers."""

import asyncio
from unittest.mock import AsyncMock

import pytest

from sextant.cli.commands.mesh import mesh
from sextant.cli.kubectl import pods, port_forward, session
from tests.support.cli_runner import CliRunner


@pytest.mark.parametrize("command", ["envoy-stats web", "proxy-config log web"])
def test_the_answer_of_an_admin_port_is_escaped(monkeypatch, command):
    monkeypatch.setattr(session, "run", lambda _connection, ask: asyncio.run(ask(None)))
    monkeypatch.setattr(pods, "named_pods", AsyncMock(return_value=[{}]))
    monkeypatch.setattr(
        port_forward, "exchange", AsyncMock(return_value=b"HTTP/1.1 200 OK\r\n\r\na: 1\n\x1b]0;b\x07\n")
    )
    assert CliRunner().invoke(mesh, command).output == "a: 1\n^[]0;b\\x07\n"
