"""Shell completion, asked as the shells' scripts ask: in a process of its own, through the environment."""

import json
import os
import shlex
import socket
import subprocess
import sys
from pathlib import Path

import click
import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from sextant._cluster.layout import Layout
from sextant._tools.cli.completion import cluster
from sextant._tools.cli.completion.table import BY_CONNECTION_OPTION, BY_PARAMETER
from sextant._tools.cli.main import cli as root

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="needs Linux")]

OBJECTS = """
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: Pod
metadata: {name: web}
spec: {containers: [{name: app, image: a}, {name: proxy, image: b}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prices, namespace: shop}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget, shortNames: [wi]}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
"""
ROLE = "---\n{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: '%s'}}\n"


@pytest.fixture(autouse=True)
def _own_folders(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SEXTANT_DATA_DIR", str(tmp_path / "data"))
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "kubeconfig"))
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)


def ask(line, shell="bash"):
    """Return the answer for the last word of ``line``, which is empty after a space."""
    words = ["sextant", *line.split(" ")]
    position = words[-1] if shell == "fish" else str(len(words) - 1)
    question = {"_SEXTANT_COMPLETE": f"{shell}_complete", "COMP_WORDS": " ".join(words), "COMP_CWORD": position}
    command = [sys.executable, "-m", "sextant"]
    done = subprocess.run(command, env=os.environ | question, capture_output=True, text=True, timeout=30, check=False)
    assert done.stderr == ""
    return done.stdout


def offered(line):
    return [answer.removeprefix("plain,") for answer in ask(line).splitlines()]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("help sna", ["snapshot"]),
        ("help snapshot re", ["restore"]),
        ("help cert che", ["check-expiration"]),
        ("help compose wat", ["watch"]),
        ("snapshot help re", ["restore"]),
        ("compose help wat", ["watch"]),
        ("help status s", []),
        ("help nothing s", []),
    ],
)
def test_help_completes_commands(line, expected):
    assert [word for word in offered(line) if word] == expected


def write_kubeconfig(folder, server, user, contexts=("one",)):
    document = {
        "clusters": [{"name": "c", "cluster": {"server": server}}],
        "users": [{"name": "u", "user": user}],
        "contexts": [{"name": name, "context": {"cluster": "c", "user": "u"}} for name in contexts],
        "current-context": contexts[0],
    }
    (folder / "kubeconfig").write_text(json.dumps(document))


@pytest.fixture
def silent_server():
    """The address of a server that takes connections and never answers."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"https://127.0.0.1:{server.getsockname()[1]}"


def test_each_entry_of_the_table_names_a_parameter():
    for path, name in [*BY_PARAMETER, *(("", name) for name in BY_CONNECTION_OPTION)]:
        command = root
        for word in path.split():
            command = command.get_command(click.Context(command), word)
            assert command.name == word
        assert name in [param.name for param in command.params], path


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("get depl", ["deploy", "deployments"]),
        ("get po,sv", ["po,svc"]),
        ("get pods ", []),
        ("nonsense ", []),
        ("compose nonsense ", []),
        ("-n shop descr", ["describe"]),
        ("test lose", ["lose-node"]),
        ("test --nodes 3 --kubernetes-v", ["--kubernetes-version"]),
        ("up --with regi", ["registry"]),
        ("up --without node,no", []),
        ("up --only mesh,met", ["mesh,metrics"]),
        ("up --disable pod-l", ["pod-logs"]),
        ("run sche", ["scheduler"]),
        ("apply -f a", ["file,a"]),
        ("compose -f a", ["file,a"]),
    ],
)
def test_without_a_cluster(line, expected, tmp_path):
    assert offered(line) == expected
    assert not (tmp_path / "data").exists()


def test_snapshots_of_the_chosen_data_directory(tmp_path):
    (Layout(tmp_path / "data").snapshots / "seeded").mkdir(parents=True)
    (Layout(tmp_path / "other").snapshots / "empty").mkdir(parents=True)
    assert offered("snapshot restore ") == ["seeded"]
    assert offered("snapshot delete --data-dir other ") == ["empty"]


def test_composes_commands_and_services(tmp_path):
    (tmp_path / "compose.yaml").write_text("services: {web: {image: a}, db: {image: b}}")
    assert offered("compose lo") == ["logs"]
    assert offered("compose logs ") == ["db", "web"]


def test_names_come_from_the_cluster(kube, manifest):
    assert kube("apply", "-f", manifest(OBJECTS)).code == 0
    assert kube("wait", "--for=condition=established", "crd/widgets.example.com").code == 0
    expected = {
        "get wi": ["wi", "widgets"],
        "get po ": ["web"],
        "delete po web ": [],
        "describe pod/w": ["pod/web"],
        "get -n sh": ["shop"],
        "-n shop get cm p": ["prices"],
        "get --namespace = shop cm p": ["prices"],  # as bash splits it
        "logs ": ["web"],
        "logs web ": ["app", "proxy"],
        "exec pod/web -c ": ["app", "proxy"],
        "exec web -- ": [],
    }
    assert {line: offered(line) for line in expected} == expected


def test_a_name_that_a_shell_would_interpret_is_not_offered(kube, manifest):
    names = ["team:reader", "$(id)", "a;b", "a b", "*", "`id`", "--all"]
    assert kube("apply", "-f", manifest("".join(ROLE % name for name in names))).code == 0
    assert offered("delete role ") == ["team:reader"]
    assert offered("delete role team : r") == ["reader"]  # bash replaces only the last piece


@pytest.mark.parametrize("shell", ["zsh", "fish", "powershell"])
def test_other_shells_replace_the_whole_word(shell, tmp_path):
    write_kubeconfig(tmp_path, "https://127.0.0.1:1", {}, contexts=("arn:one", "two"))
    assert ask("get --context=arn:o", shell).replace(",", "\n").split()[:2] == ["plain", "--context=arn:one"]


def test_the_script_for_bash_completes_a_list(cli):
    sextant = f"#!/bin/sh\nexec {shlex.quote(sys.executable)} -m sextant\n"
    Path("sextant").write_text(sextant)
    Path("sextant").chmod(0o755)
    question = "COMP_WORDS=(sextant up --with = mesh,regi) COMP_CWORD=4; _sextant_completion ./sextant; echo $COMPREPLY"
    script = cli("completion", "bash").out + question
    assert subprocess.check_output(["bash", "-c", script], text=True) == "mesh,registry\n"


def test_the_script_for_fish_keeps_a_candidates_commas(cli):
    assert 'string split --max 1 ","' in cli("completion", "fish").out


def test_there_is_a_script_for_powershell(cli):
    assert "powershell_complete" in cli("completion", "powershell").out


def test_a_silent_server_leaves_the_built_in_kinds(tmp_path, silent_server):
    write_kubeconfig(tmp_path, silent_server, {"token": "t"})
    assert offered("get depl") == ["deploy", "deployments"]


def test_a_file_that_blocks_gives_no_answer(tmp_path):
    os.mkfifo(tmp_path / "pipe")
    assert offered("compose -f pipe logs ") == []


def test_no_credential_plugin_runs(tmp_path, silent_server):
    plugin = {"apiVersion": "client.authentication.k8s.io/v1", "command": "touch", "args": [str(tmp_path / "ran")]}
    write_kubeconfig(tmp_path, silent_server, {"exec": plugin | {"interactiveMode": "Never"}})
    assert offered("get pods ") == []
    assert not (tmp_path / "ran").exists()


def test_an_encrypted_key_is_not_loaded(tmp_path, silent_server, monkeypatch):
    """OpenSSL would ask for its pass phrase at the terminal."""
    encryption = serialization.BestAvailableEncryption(b"phrase")
    key = ec.generate_private_key(ec.SECP256R1())
    (tmp_path / "key").write_bytes(
        key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption)
    )
    write_kubeconfig(tmp_path, silent_server, {"client-certificate": "key", "client-key": "key"})
    connected = []
    monkeypatch.setattr(cluster, "connect", lambda config, **_: connected.append(config))
    assert cluster.object_names(click.Context(root), "pods") == []
    assert connected == []
