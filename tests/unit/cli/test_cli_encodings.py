"""Input that is not in the expected encoding, and locales that are not UTF-8."""

import os
import subprocess
import sys

import pytest

from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.client import kubeconfig
from sextant._systems.prometheus.rules.files import parse_rules
from sextant._tools.cli.kubectl.session import Connection, client_config

ASCII_LOCALE = {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
RULES = "groups:\n- name: café au lait\n  rules: [{record: a, expr: up}]\n"
COLLECTOR = """
receivers: {nop: {}}
exporters: {nop: {}}
service: {pipelines: {logs: {receivers: [nop], exporters: [nop]}}, telemetry: {resource: {place: café}}}
"""


def test_yaml_in_another_encoding_is_refused_with_its_line():
    expected = "yaml: line 2: invalid trailing UTF-8 octet: save the file as UTF-8"
    with pytest.raises(yamlio.YAMLError, match=expected):
        yamlio.load(RULES.encode("cp1252"))
    assert expected in str(parse_rules(RULES.encode("cp1252")))


@pytest.mark.parametrize("faulty", ["cluster", "user"])
def test_a_field_that_is_not_base64_is_named_with_its_file(tmp_path, faulty):
    data = {"cluster": "", "user": ""} | {faulty: "café"}
    texts = {
        "cluster": "clusters: [{name: a, cluster: {server: 'https://a', certificate-authority-data: '%s'}}]",
        "user": "users: [{name: a, user: {client-key-data: '%s'}}]\n"
        "contexts: [{name: a, context: {cluster: a, user: a}}]",
    }
    for name, text in texts.items():
        (tmp_path / name).write_text(text % data[name], "utf-8")
    with pytest.raises(kubeconfig.KubeconfigError, match=r"-data is not base64") as refusal:
        kubeconfig.load(tmp_path / name for name in texts).client_config("a")
    assert str(tmp_path / faulty) in str(refusal.value)


def test_an_empty_kubeconfig_is_not_called_missing(tmp_path, monkeypatch):
    (tmp_path / "empty").touch()
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "empty"))
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    with pytest.raises(kubeconfig.KubeconfigError, match="empty names no cluster"):
        client_config(Connection())


def run_in_ascii_locale(*words, stdin=""):
    command = [sys.executable, "-m", "sextant", *words]
    done = subprocess.run(
        command, input=stdin.encode(), env=os.environ | ASCII_LOCALE, capture_output=True, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.decode()


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="it has no such locale")
def test_the_standard_streams_carry_utf8_in_any_locale(tmp_path):
    (tmp_path / "collector.yaml").write_text(COLLECTOR, "utf-8")
    assert "café" in run_in_ascii_locale("run", "otelcol", "print-config", "--config", str(tmp_path / "collector.yaml"))
    assert "1 rules found" in run_in_ascii_locale("promtool", "check", "rules", stdin=RULES)
