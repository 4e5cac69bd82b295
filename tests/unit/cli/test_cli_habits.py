"""What users type from habit works or names the right form, and a missing cluster comes with the next step."""

import re
import socket
import sys

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="most of these commands need Linux")


@pytest.fixture(autouse=True)
def layout(tmp_path, monkeypatch):
    """A machine without a cluster or a kubeconfig."""
    monkeypatch.delenv("KUBECONFIG", raising=False)
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("SEXTANT_DATA_DIR", str(tmp_path / "data"))
    monkeypatch.chdir(tmp_path)
    return Layout(tmp_path / "data")


@pytest.fixture
def closed_port():
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield held.getsockname()[1]


@pytest.mark.parametrize("words", ["", "snapshot", "image"])
def test_a_group_alone_shows_its_help_without_an_error(cli, words):
    result = cli(*words.split())
    assert (result.code, result.err) == (2, cli(*words.split(), "--help").out)


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("images", "image ls"),
        ("rmi", "image rm"),
        ("rm", "delete"),
        ("image list", "image ls"),
        ("certs ls", "certs check-expiration"),
        ("cert status", "certs check-expiration"),
        ("store lease ls", "store lease list"),
        ("mesh ps", "mesh proxy-status"),
    ],
)
def test_another_tools_word_leads_to_the_command(cli, typed, meant):
    assert cli(*typed.split(), "--help").out.startswith(f"Usage: sextant {meant} ")


@pytest.mark.parametrize(
    ("typed", "advice"),
    [
        ("ps", "\tcompose ps\n\tget pods"),
        ("stop", "\tdown"),
        ("node ls", "sextant get nodes"),
        ("run nginx", "kubectl run"),
        ("snapshot lst", "\tlist"),
        ("describe pod web -o json", "sextant get TYPE NAME -o json"),
        ("-o json status", "after the command"),
        ("down --json", "its exit code"),
        ("image ls -q", "give -o json"),
        ("status --format {{.Ready}}", "'json', 'yaml'"),
        ("help gte", "\tget"),
    ],
)
def test_a_habit_that_cannot_work_is_told_the_right_form(cli, typed, advice):
    result = cli(*typed.split())
    assert (result.code, result.out) == (2, "")
    assert advice in result.err


def test_help_works_inside_a_group(cli):
    assert cli("snapshot", "help", "restore").out == cli("snapshot", "restore", "--help").out


def test_help_runs_nothing(cli, tmp_path):
    assert cli("help", "test", "touch", "ran").code == 2
    assert cli("help", "exec", "pod", "touch", "ran").out.startswith("Usage: sextant exec ")
    assert not (tmp_path / "ran").exists()


@pytest.mark.parametrize(
    "words",
    [
        *("status", "kubeconfig", "upgrade", "backup b.tar.gz", "alerts test", "certs check-expiration"),
        *("certs rotate-ca", "token create", "token list", "token delete abcdef", "member list", "member remove x"),
        *("member reset -y", "node remove x", "node start x", "node stop x", "snapshot save a", "snapshot restore a"),
        *("snapshot delete a", "snapshot export a b", "image ls", "image rm x", "image prune", "image pull x"),
        *("ctr plugins ls", "console", "console --data-dir data", "run scheduler", "run controllers", "run policies"),
        *("get pods", "describe pods", "delete pod x", "logs x", "api-resources", "version", "why", "flows", "changes"),
        *("explain pod x", "whatif add-nodes 1", "mesh analyze", "pipeline start"),
    ],
)
def test_without_a_cluster_a_command_names_the_next_step(cli, words):
    result = cli(*words.split())
    assert result.code == 1
    assert re.search(r"sextant up\b", result.out + result.err)
    assert "Errno" not in result.err


@pytest.mark.parametrize("words", ["get pods", "token list"])
def test_a_stopped_cluster_is_named(cli, layout, closed_port, words):
    save_settings(layout.create(), ClusterSettings(port=closed_port, node=False))
    layout.kubeconfig.write_text(
        f"clusters: [{{name: c, cluster: {{server: 'https://127.0.0.1:{closed_port}'}}}}]\n"
        "contexts: [{name: c, context: {cluster: c}}]\ncurrent-context: c\n"
    )
    refusal, advice = cli(*words.split()).err.splitlines()
    assert "was refused" in refusal
    assert advice.startswith(f"the cluster in {layout.root} is stopped: start it with ")


def test_without_a_store_its_client_names_the_next_step(cli, closed_port):
    result = cli("store", "get", "key", f"--endpoints=127.0.0.1:{closed_port}", "--command-timeout=100ms")
    assert (result.code, "sextant run etcd" in result.err) == (1, True)
