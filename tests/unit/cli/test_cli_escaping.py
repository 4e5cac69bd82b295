"""Control characters in objects do not reach the terminal, and formats for programs keep them."""

import json
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._cluster.addons.pipelines.logs import LogFollower
from sextant._cluster.addons.pipelines.model.kinds import PIPELINERUNS
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.client.kubeconfig import load
from sextant._shared.wire.http.messages import Headers
from sextant._tools.cli.errors import report
from sextant._tools.cli.kubectl.server_warnings import WarningTransport

pytestmark = pytest.mark.slow

TEXT, ESCAPED = "a\x1b]0;title\x07\r\x9b\u202eü", r"a^[]0;title\x07\r\x9b\u202eü"


@pytest.fixture
def objects(kube, manifest):
    metadata = {"name": "escapes", "annotations": {"note": TEXT}}
    container = {"name": "c", "image": "i", "env": [{"name": "V", "value": TEXT}]}
    involved = {"kind": "Pod", "name": "escapes", "namespace": "default"}
    items = [
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"key": TEXT}},
        {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container]}},
        {"apiVersion": "v1", "kind": "Event", "metadata": metadata, "involvedObject": involved, "message": TEXT},
        {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", "metadata": {"name": TEXT}},
    ]
    file = manifest(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}), "objects.json")
    applied = kube("apply", "-f", file)
    assert applied.code == 0, applied.err
    yield applied
    kube("delete", "-f", file, "--force", "--grace-period=0")


def test_every_format_for_people_shows_them_escaped(kube, objects):
    commands = [
        ("describe", "configmap", "escapes"),
        ("describe", "pod", "escapes"),
        ("get", "configmap", "escapes", "-o", "custom-columns=VALUE:.data.key"),
        ("get", "event", "escapes"),
        ("get", "roles", "-o", "name"),
        ("delete", "role", TEXT),
    ]
    for result in (objects, *(kube(*command) for command in commands)):
        assert ESCAPED in result.out
        assert result.out.replace("\n", "").isprintable()


def test_formats_for_programs_are_exact(kube, objects):
    def printed(output):
        return kube("get", "configmap", "escapes", "-o", output).out

    assert objects.code == 0
    assert json.loads(printed("json"))["data"] == yamlio.load(printed("yaml"))["data"] == {"key": TEXT}
    assert printed("jsonpath={.data.key}") == TEXT


def test_errors_show_them_escaped(kube, capsys):
    assert kube("get", "role", "x\x1b]0;title\x07").err.strip().isprintable()
    report(SextantError("\x1b]0;title\x07"))
    assert capsys.readouterr().err == "error: ^[]0;title\\x07\n"


def test_why_shows_them_escaped(kube, manifest):
    spec = {"defaultBackend": {"service": {"name": "kubernetes", "port": {"number": 443}}}}
    ingress = {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "why"}, "spec": spec}
    stored = json.loads(kube("apply", "-f", manifest(json.dumps(ingress)), "-o", "json").out)["metadata"]
    involved = {"kind": "Ingress", "name": "why", "namespace": "default", "uid": stored["uid"]}
    event = {"apiVersion": "v1", "kind": "Event", "metadata": {"name": "why"}, "involvedObject": involved}
    event |= {"type": "Warning", "reason": "NoIngressController", "message": TEXT}
    kube("apply", "-f", manifest(json.dumps(event)))
    printed = kube("why", "ingress/why").out
    kube("delete", "ingress/why", "event/why")
    assert ESCAPED.replace("\\r", " ") in printed  # a message is folded into one line
    assert printed.replace("\n", "").isprintable()


def test_dev_shows_them_escaped(cluster, kube, manifest, tmp_path):
    manifest(
        json.dumps(
            {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": TEXT}}, indent=1
        )
    )
    flags = ["--allow-context", load([cluster.kubeconfig]).current_context, "--registry", "localhost:1"]
    refused = kube("dev", tmp_path, "--once", "--strict", "--data-dir", tmp_path / "data", *flags)
    assert refused.err.count(ESCAPED) == 2  # in the warning and in the refusal
    assert refused.err.replace("\n", "").isprintable()


def test_status_shows_a_nodes_messages_escaped(cli, tmp_path, monkeypatch):
    save_settings(Layout(tmp_path).create(), ClusterSettings(node=False))
    monkeypatch.setattr("sextant._tools.cli.commands.status.supervisor_pid", lambda _: 1)
    monkeypatch.setattr("sextant._tools.cli.commands.status._readiness", lambda _: (TEXT, TEXT))
    assert cli("status", "--data-dir", tmp_path).out == f"not ready: {ESCAPED}\n{ESCAPED}\n"


async def test_a_runs_failure_is_shown_escaped():
    failed = {"conditions": [{"type": "Succeeded", "status": "False", "message": TEXT}]}
    runs = [{"status": failed | {"childReferences": [{"kind": "TaskRun", "name": "run-a"}]}}, {"status": failed}]
    lines = []
    await LogFollower(Mock(get=AsyncMock(side_effect=runs)), "default", lines.append).follow(PIPELINERUNS, "run")
    assert lines == [f"[a] {ESCAPED}".encode()]


async def test_a_servers_warning_is_shown_escaped(capsys):
    response = Mock(headers=Headers([("warning", '299 - "a\x1b]0;title\x07"')]))
    await WarningTransport(Mock(request=AsyncMock(return_value=response))).request("GET", "/")
    assert capsys.readouterr().err == "Warning: a^[]0;title\\x07\n"
