"""What ``up`` asks of the machine, remembers of the last time, and tells when a start fails or is given up."""

import asyncio
import os
import resource
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path
from unittest.mock import AsyncMock

import click
import pytest

from sextant._cluster import invocation, serve
from sextant._cluster.layout import Layout
from sextant._cluster.sdnotify import Notifier
from sextant._cluster.settings import ClusterSettings, SupervisorLock, load_settings, save_settings, supervisor_pid
from sextant._cluster.supervision import preflight, waiting
from sextant._cluster.supervision.ports import PortInUseError, require_free
from sextant._cluster.supervision.process_status import Phase, ProcessState, save_states
from sextant._cluster.supervision.readiness import NeverReadyError
from sextant._cluster.supervision.startup import parts_of
from sextant._cluster.supervision.supervisor import ProcessSpec
from sextant._cluster.systems import System, chosen, systems
from sextant._cluster.wiring import identity
from sextant._shared.foundation import extras
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._tools.cli.commands.doctor import Finding, doctor
from sextant._tools.cli.commands.run import run
from sextant._tools.cli.commands.up import settings_for, up
from sextant._tools.testkit.ports import free_port
from tests.support.cli_runner import CliRunner

NOTHING = {
    "port": None,
    "kubelet_port": None,
    "node_name": None,
    "node_ip": None,
    "only": None,
    "without": None,
}


def again(last, **told):
    return settings_for(last, **{**NOTHING, **told})


def test_what_was_chosen_stays_chosen():
    first = again(ClusterSettings(), port=7443, node_name="a", without=("node",))
    assert (first.port, first.node_name, first.node) == (7443, "a", False)
    assert again(first) == first
    assert again(first, port=8443).node_name == "a"
    assert "node" not in again(first, added=("node",)).without


def test_systems_are_chosen_by_name():
    only = again(ClusterSettings(), only=("control-plane",))
    assert [system.name for system in chosen(only)] == ["control-plane"]
    assert "control-plane" not in again(ClusterSettings(), only=("node",)).without
    assert "mesh" not in again(only, added=("mesh",)).without
    assert "telemetry" not in [system.name for system in chosen(again(ClusterSettings(), without=("telemetry",)))]


def test_a_file_of_the_first_release_is_read(tmp_path):
    layout = Layout(tmp_path).create()
    layout.cluster_file.write_text('{"port":7443,"kubelet_port":10250,"node":true,"node_name":"","host":"127.0.0.1"}')
    assert load_settings(layout).port == 7443
    save_settings(layout, ClusterSettings(without=("node",)))
    assert load_settings(layout) == ClusterSettings(without=("node",))


def test_every_system_has_a_command_that_starts_it(tmp_path):
    layout = Layout(tmp_path).create()
    save_settings(layout, ClusterSettings())
    assert {"control-plane", "node", "telemetry"} <= {system.name for system in systems()}
    for system in systems():
        words = system.command(layout)
        assert words[0] == "run"
        assert run.get_command(click.Context(run), words[1]) is not None


def test_a_full_disk_is_told_before_the_start(tmp_path, monkeypatch):
    preflight.require_room(Layout(tmp_path))
    monkeypatch.setattr(preflight, "LEAST_FREE_BYTES", 1 << 60)
    with pytest.raises(click.ClickException, match=rf"no room for the cluster's state: \d+ MiB .* disk of {tmp_path}"):
        preflight.require_room(Layout(tmp_path))


@pytest.mark.parametrize("name", ["admission", "audit-policy", "authentication", "encryption"])
def test_a_faulty_file_of_the_api_server_is_told_before_the_start(tmp_path, name):
    preflight.require_api_files(Layout(tmp_path))
    (tmp_path / f"{name}.yaml").write_text("kind: Other")
    with pytest.raises(SextantError, match=f"{name}.yaml"):
        preflight.require_api_files(Layout(tmp_path))


def test_without_root_the_collector_answers_pods_and_the_users_reverse_proxy(tmp_path, monkeypatch):
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    monkeypatch.setenv("SEXTANT_ALLOWED_HOSTS", "proxy.example")
    monkeypatch.setattr("sextant._cluster.supervision.startup.chosen", lambda _: [System("telemetry", "")])
    (collector,) = parts_of(Layout(tmp_path), ClusterSettings())
    hosts = collector.environment["SEXTANT_ALLOWED_HOSTS"].split(",")
    assert {"otel-collector.kube-system", "proxy.example"} <= set(hosts)


def test_a_faulty_confinement_file_is_told_before_the_start(tmp_path):
    preflight.require_confinement_file(Layout(tmp_path))
    (tmp_path / "confinement.yaml").write_text("telemetry: {reads: [/x]}")
    with pytest.raises(SextantError, match=r"confinement.yaml: telemetry: .*`reads` \(expected \{read: "):
        preflight.require_confinement_file(Layout(tmp_path))


def test_a_failed_write_names_the_file(tmp_path):
    allowed = resource.getrlimit(resource.RLIMIT_FSIZE)
    resource.setrlimit(resource.RLIMIT_FSIZE, (10, allowed[1]))
    try:
        with pytest.raises(OSError, match=r"File too large: '.*/c.json'"):
            write_atomic(tmp_path / "c.json", b"x" * 100)
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, allowed)


@pytest.mark.root
def test_a_port_of_roots_is_named_as_such():
    reader, writer = os.pipe()
    if not (child := os.fork()):
        os.setuid(65534)
        try:
            require_free("127.0.0.1", 80, "--port")
        except PortInUseError as error:
            os.write(writer, str(error).encode())
        os._exit(0)
    os.waitpid(child, 0)
    os.close(writer)
    with os.fdopen(reader) as answer:
        assert answer.read() == (
            "port 80 on 127.0.0.1 cannot be used: ports below 1024 belong to root; choose another port with --port"
        )


def test_a_port_that_does_not_exist_is_a_usage_error(tmp_path):
    result = CliRunner().invoke(up, ["--port", "99999", "--data-dir", str(tmp_path)])
    assert result.exit_code == 2
    assert "99999 is not in the range 1<=x<=65535" in result.output


def test_the_doctors_exit_code_says_that_something_is_missing(monkeypatch):
    monkeypatch.setattr(shutil, "which", lambda *_names, **_where: None)
    result = CliRunner().invoke(doctor)
    assert result.exit_code == 3
    assert "apt-get install runc" in result.output


def test_the_doctor_names_what_containers_can_do_without_and_ends_well(monkeypatch):
    lack = Finding("other networks", False, "slirp4netns", "apt-get install slirp4netns", is_optional=True)
    monkeypatch.setattr("sextant._tools.cli.commands.doctor.look", lambda: [lack])
    result = CliRunner().invoke(doctor)
    assert result.exit_code == 0
    assert "apt-get install slirp4netns" in result.output


@pytest.mark.parametrize(
    ("flags", "warning"),
    [
        (["--only", "control-plane", "--without", "node"], "warning: --without has no effect beside --only"),
        (["--ha", "--advertise-address", ""], "warning: --advertise-address '' has no effect with --ha"),
    ],
)
def test_a_flag_without_effect_is_warned_of(flags, warning, tmp_path, monkeypatch):
    def stop(settings):
        raise click.Abort

    monkeypatch.setattr("sextant._cluster.ha.options.with_managed_etcd", lambda layout, wanted, store: wanted)
    monkeypatch.setattr("sextant._cluster.supervision.etcd_preflight.require_etcd_ports", lambda settings: None)
    monkeypatch.setattr(preflight, "require_extras", stop)
    assert warning in CliRunner().invoke(up, [*flags, "--data-dir", str(tmp_path)]).output
    assert "warning" not in CliRunner().invoke(up, [*flags[:-2], "--data-dir", str(tmp_path)]).output


def test_a_missing_extra_is_told_before_the_choice_is_kept(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, extras.EXTRAS["wasm"], None)
    result = CliRunner().invoke(up, ["--only", "policies", "--data-dir", str(tmp_path)])
    assert result.exit_code == 1
    assert "install wasmtime==" in result.output
    assert load_settings(Layout(tmp_path)) is None
    assert "install wasmtime==" in CliRunner().invoke(doctor).output


def test_a_system_that_a_running_cluster_lacks_is_an_error(tmp_path):
    layout = Layout(tmp_path).create()
    save_settings(layout, ClusterSettings())
    assert SupervisorLock(layout.supervisor_lock).acquire()
    result = CliRunner().invoke(up, ["--with", "registry", "--with", "pipelines", "--data-dir", str(tmp_path)])
    assert result.exit_code == 1
    assert "pipelines, registry cannot be added to a running cluster" in result.output


def test_a_slow_start_is_given_up_only_when_it_stalls(tmp_path, monkeypatch):
    layout, now = Layout(tmp_path).create(), 0.0
    monkeypatch.setattr(SystemClock, "monotonic", lambda _self: now)
    watch = waiting._Watch(layout, ClusterSettings(), lambda: None, waiting.Progress())
    for name in ("control-plane", "node", "mesh"):
        now += 80
        save_states(layout.parts_file, [ProcessState(name, Phase.READY)])
        watch.note_wait("the next is starting")
    now += 91
    with pytest.raises(NeverReadyError, match="after 90 s: metrics is starting"):
        watch.note_wait("metrics is starting")


@pytest.mark.slow
async def test_files_in_the_working_directory_are_not_imported(tmp_path, monkeypatch):
    (tmp_path / "click.py").write_text("raise SystemExit(9)")
    monkeypatch.chdir(tmp_path)
    part = ProcessSpec("version", ["--version"], tmp_path / "log")
    code = await (await part.spawn()).wait()
    await part.stop()
    assert code == 0


@pytest.mark.slow
async def test_a_process_that_also_notifies_is_not_ready_by_its_check_alone(tmp_path):
    part = ProcessSpec("version", ["--version"], tmp_path / "log", AsyncMock(), also_notifies=True)
    await (await part.spawn()).wait()
    waiting = asyncio.create_task(part.wait_ready(0))
    assert not (await asyncio.wait([waiting], timeout=0.05))[0]
    Notifier(part._channel.address).send("READY=1")
    await waiting
    await part.stop()


def test_what_is_told_to_type_can_be_typed(tmp_path, monkeypatch):
    own = Path(sys.executable).with_name("sextant")
    monkeypatch.setenv("SEXTANT_DATA_DIR", str(tmp_path))
    monkeypatch.setenv("PATH", "/nowhere")
    monkeypatch.chdir(own.parents[2])
    assert invocation.to_type("up", layout=Layout(tmp_path)) == f"{own.relative_to(own.parents[2])} up"
    assert invocation.to_type("up", layout=Layout(tmp_path / "a b")).endswith(f" up --data-dir '{tmp_path}/a b'")
    monkeypatch.setenv("PATH", str(own.parent))
    assert invocation.to_type("doctor") == "sextant doctor"


def test_changes_to_the_kubeconfig_stay(tmp_path):
    layout = Layout(tmp_path).create()
    identity.ensure_identity(layout, ClusterSettings(node=False))
    document = yamlio.load(layout.kubeconfig.read_bytes())
    document["contexts"][0]["context"]["namespace"] = "shop"
    document["contexts"].append({"name": "b", "context": {"cluster": "b", "user": "b"}})
    document["clusters"].append({"name": "b", "cluster": {"server": "https://b.example"}})
    document["current-context"] = "b"
    document["extensions"] = [{"name": "x", "extension": {"y": 1}}]
    layout.kubeconfig.write_text(yamlio.dump(document))
    identity.ensure_identity(layout, ClusterSettings(node=False))
    assert yamlio.load(layout.kubeconfig.read_bytes()) == document
    identity.ensure_identity(layout, ClusterSettings(port=7443, node=False))
    renewed = load_file(layout.kubeconfig)
    assert renewed.current_context == "b"
    assert renewed.clusters["sextant"]["server"] == "https://127.0.0.1:7443"
    assert renewed.contexts["sextant"]["namespace"] == "shop"


@pytest.mark.slow
def test_an_interrupted_start_leaves_nothing_running(tmp_path):
    words = ["up", "--only", "control-plane", "--detach", "--data-dir", str(tmp_path), "--port", str(free_port())]
    process = subprocess.Popen([sys.executable, "-m", "sextant", *words], stderr=subprocess.PIPE, text=True)
    layout = Layout(tmp_path)
    while supervisor_pid(layout) is None:
        time.sleep(0.01)
    process.send_signal(signal.SIGINT)
    _, said = process.communicate(timeout=50)
    assert process.returncode == 130
    assert "interrupted: what has been started is stopped again" in said
    assert supervisor_pid(layout) is None


@pytest.mark.slow
def test_a_server_that_hangs_up_is_told_soon(tmp_path):
    """As when a new release of a library breaks TLS: the control plane runs, and every connection is reset."""
    layout = Layout(tmp_path).create()
    settings = ClusterSettings(port=free_port(), node=False, without=("telemetry", "metrics"))
    save_settings(layout, settings)
    ClusterPKI(layout.pki, SystemClock()).ensure(())
    identity.ensure_identity(layout, settings)
    code = f"""
import socket
server = socket.create_server(("127.0.0.1", {settings.port}))
while True:
    server.accept()[0].close()
"""
    server = subprocess.Popen([sys.executable, "-c", code])
    try:
        waiting = f"""
import sys
from sextant._cluster.settings import load_settings
from sextant._cluster.layout import Layout
from sextant._cluster.supervision.waiting import wait_for_cluster
from pathlib import Path
from unittest.mock import AsyncMock
layout = Layout(Path({str(tmp_path)!r}))
layout.supervisor_log.write_text("the reason\\n")
sys.exit(wait_for_cluster(layout, load_settings(layout), 0.0, lambda: None))
"""
        started = SystemClock().monotonic()
        result = subprocess.run(
            [sys.executable, "-c", waiting], capture_output=True, text=True, timeout=50, check=False
        )
        assert result.returncode == 1
        assert "error: the cluster is not ready: the API server does not answer: " in result.stderr
        assert "the reason" in result.stderr
        assert SystemClock().monotonic() - started < 40
    finally:
        server.kill()
        server.wait()


@pytest.mark.root
def test_a_strict_umask_does_not_reach_the_files_of_pods(cli, tmp_path, monkeypatch):
    identity.ensure_identity(Layout(tmp_path).create(), ClusterSettings())
    monkeypatch.setattr(serve, "serve", lambda *_, **__: (tmp_path / "volume").mkdir())
    before = os.umask(0o077)
    try:
        assert cli("run", "node", "--data-dir", tmp_path).code == 0
    finally:
        os.umask(before)
    assert (tmp_path / "volume").stat().st_mode & 0o777 == 0o755
