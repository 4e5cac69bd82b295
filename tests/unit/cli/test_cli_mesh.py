"""What ``sextant mesh`` prints of a pod's answers."""

import asyncio
import json
from unittest.mock import AsyncMock

import pytest

from sextant._shared.foundation.formats import yamlio
from sextant._tools.cli.commands.mesh import mesh
from sextant._tools.cli.kubectl import pods, port_forward, session
from tests.support.cli_runner import CliRunner


@pytest.fixture
def admin_port(monkeypatch):
    def answer(body):
        monkeypatch.setattr(session, "run", lambda _connection, ask: asyncio.run(ask(None)))
        monkeypatch.setattr(pods, "named_pods", AsyncMock(return_value=[{}]))
        monkeypatch.setattr(port_forward, "exchange", AsyncMock(return_value=b"HTTP/1.1 200 OK\r\n\r\n" + body))

    return answer


@pytest.mark.parametrize(("output", "parse"), [("json", json.loads), ("yaml", yamlio.load)])
def test_log_levels_are_printed_as_a_document(admin_port, output, parse):
    admin_port(b"active loggers:\n  admin: warning\n  http: off\n\n")
    printed = CliRunner().invoke(mesh, f"proxy-config log web -o {output}").output
    assert parse(printed) == {"loggers": {"admin": "warning", "http": "off"}}


def test_an_answer_without_log_levels_is_no_empty_document(admin_port):
    admin_port(b"hello\n")
    result = CliRunner().invoke(mesh, "proxy-config log web -o json")
    assert (result.exit_code, "lists no log levels" in result.output) == (1, True)


@pytest.mark.parametrize("command", ["envoy-stats web", "proxy-config log web"])
def test_the_answer_of_an_admin_port_is_escaped(admin_port, command):
    admin_port(b"a: 1\n\x1b]0;b\x07\n")
    assert CliRunner().invoke(mesh, command).output == "a: 1\n^[]0;b\\x07\n"


@pytest.mark.parametrize(("proxy", "namespace"), [("deployment/web", "default"), ("deployment/web.shop", "shop")])
def test_proxy_config_asks_for_a_pod_of_the_named_object(monkeypatch, proxy, namespace):
    async def named_pods(opened, word):
        assert word == "deployment/web"
        return [{"metadata": {"name": "web-1-a", "namespace": opened.namespace}}]

    asked = []
    monkeypatch.setattr(session, "run", lambda connection, ask: asyncio.run(ask(connection)))
    monkeypatch.setattr(pods, "named_pods", named_pods)
    monkeypatch.setattr(
        "sextant._tools.cli.commands.mesh._ask", lambda *given: asked.append(given[2]) or {"routes": []}
    )
    assert CliRunner().invoke(mesh, ["proxy-config", "routes", proxy, "-n", "default"]).exit_code == 0
    assert [question["proxyID"] for question in asked] == [f"web-1-a.{namespace}"]
