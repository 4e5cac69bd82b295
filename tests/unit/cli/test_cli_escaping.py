"""Control characters in objects do not reach the terminal, and formats for programs keep them."""

import json

import pytest

from sextant.cli.errors import report
from sextant.foundation import yamlio
from sextant.foundation.errors import SextantError

pytestmark = pytest.mark.xdist_group("cli-cluster")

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
