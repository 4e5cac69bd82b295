"""An unattended cluster: the watchdog, certificates, log rotation, the systemd unit, backups, alerts."""

import asyncio
import contextlib
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
from cryptography import x509

from sextant._cluster import shutdown
from sextant._cluster.addons.pipelines.controller import PipelinesConfig
from sextant._cluster.defaults.config_files import ALERTS_FILE, write_default_retention
from sextant._cluster.ha.certificates import EtcdPKI
from sextant._cluster.ha.member import Member, save_member
from sextant._cluster.ha.member_lifecycle import renew_certificates
from sextant._cluster.layout import Layout
from sextant._cluster.rootless.node import _relaying_notifications
from sextant._cluster.sdnotify import Notifier
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.supervision import backup_schedule, systemd
from sextant._cluster.supervision.maintenance import rotate_log
from sextant._cluster.supervision.notification import ReadySocket
from sextant._cluster.supervision.process_status import Phase, load_states
from sextant._cluster.supervision.supervisor import ProcessSpec, Supervisor
from sextant._cluster.wiring.identity import ensure_identity, keep_identity
from sextant._cluster.wiring.nodeconfig import own_cgroup
from sextant._cluster.wiring.validity import certificates, validity_problem
from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.config import read_mapping
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.foundation.linux.timesync import is_confirmed
from sextant._shared.images.registry.server import RegistryConfig
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.kubernetes.apiserver.pki.cluster import ClockBehindError, ClusterPKI
from sextant._tools.cli.main import cli
from sextant._tools.testkit.ports import free_port
from tests.support.archives import archived
from tests.support.cli_runner import CliRunner
from tests.support.clusters import Cluster
from tests.support.demos import assert_shown
from tests.support.waits import until

DAY, NOW = 86400, 1_800_000_000


def sextant(*words):
    return CliRunner().invoke(cli, list(map(str, words)))


@pytest.mark.slow
async def test_a_hung_system_logs_its_stacks_and_is_started_again(tmp_path):
    words = [
        "run",
        "etcd",
        f"--listen-client-urls=http://127.0.0.1:{free_port()}",
        "--data-dir",
        str(tmp_path / "store"),
    ]
    part, clock = ProcessSpec("store", words, tmp_path / "_systems.etcd.log"), VirtualClock()
    supervisor = Supervisor([part], clock, tmp_path / "parts.json")
    async with asyncio.timeout(100), asyncio.TaskGroup() as group:
        ready = asyncio.Event()
        group.create_task(supervisor.run(ready.set))
        await ready.wait()
        hung = part.process
        hung.send_signal(signal.SIGSTOP)
        while not part.has_hung:
            await clock.advance(0.5)
        await until(lambda: "most recent call first" in part.log_file.read_text())
        await clock.advance(1)
        await until(lambda: load_states(tmp_path / "parts.json")[0].phase is Phase.BACK_OFF)
        assert "did not answer for 60 s" in load_states(tmp_path / "parts.json")[0].reason
        await clock.advance(2)
        await until(lambda: part.process is not hung)
        supervisor.request_stop()


async def test_a_system_that_never_starts_holds_up_only_those_that_need_it(tmp_path):
    async def never(_since):
        await asyncio.Event().wait()

    stuck, beside, needed, waiting = parts = [
        ProcessSpec(name, ["--version"], tmp_path / "log", never, is_prerequisite=name == "needed")
        for name in ("stuck", "beside", "needed", "waiting")
    ]
    supervisor = Supervisor(parts, VirtualClock(), tmp_path / "parts.json")
    async with asyncio.TaskGroup() as group:
        group.create_task(supervisor.run(lambda: pytest.fail("nothing is ready")))
        await until(lambda: stuck.process and beside.process and needed.process)
        supervisor.request_stop()
    assert waiting.process is None


async def test_a_rootless_nodes_pings_reach_the_supervisor():
    supervisor = ReadySocket()
    with (
        contextlib.closing(supervisor),
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as channel,
        _relaying_notifications(channel, Notifier(supervisor.address, 60)) as environment,
    ):
        assert environment["WATCHDOG_USEC"] == "60000000"
        Notifier(environment["NOTIFY_SOCKET"]).send("WATCHDOG=1")
        await until(lambda: supervisor.pings == 1)


@pytest.mark.slow
def test_the_watchdog_is_armed_only_after_the_start(tmp_path):
    words = ["run", "etcd", f"--listen-client-urls=http://127.0.0.1:{free_port()}", "--data-dir", str(tmp_path)]
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("")
        manager.settimeout(100)
        watched = {"NOTIFY_SOCKET": f"@{manager.getsockname()[1:].decode()}", "WATCHDOG_USEC": "60000000"}
        with subprocess.Popen([sys.executable, "-m", "sextant", *words], env=os.environ | watched) as process:
            try:
                assert [manager.recv(100), manager.recv(100)] == [b"READY=1", b"WATCHDOG=1"]
            finally:
                process.kill()


@pytest.mark.parametrize("text", ["evictionHart: {}", "{"])
def test_down_goes_on_despite_a_mistake_in_the_kubelet_configuration(tmp_path, capsys, text):
    (tmp_path / "kubelet.yaml").write_text(text)
    assert shutdown._pods_cgroup(Layout(tmp_path)) == f"{own_cgroup(Layout(tmp_path))}/kubepods"
    assert "kubelet.yaml" in capsys.readouterr().err


def test_down_lifts_the_limits_of_a_cgroup_that_is_not_its_own(tmp_path, monkeypatch):
    monkeypatch.setattr(shutdown, "is_in_user_namespace", lambda: False)
    (tmp_path / "cgroup.controllers").write_text("memory pids")
    (group := tmp_path / "kubepods").mkdir()
    for name in ("memory.max", "pids.max"):
        (group / name).write_text("100")
    shutdown._release_cgroups(Layout(tmp_path), CgroupTree(tmp_path), "/kubepods")
    assert {file.read_text() for file in group.iterdir()} == {"max"}


def test_a_long_log_is_rotated_under_its_writer(tmp_path):
    with (tmp_path / "node.log").open("ab", buffering=0) as log:
        for line in (b"first\n", b"second\n", b"x\n"):
            log.write(line)
            rotate_log(tmp_path / "node.log", 5)
    assert {file.name: file.read_text() for file in tmp_path.iterdir()} == {"node.log": "x\n", "node.log.1": "second\n"}


def files_of(directory):
    return {file.name: file.read_bytes() for file in directory.iterdir()}


def test_a_clock_that_is_behind_overwrites_nothing(tmp_path):
    layout = Layout(tmp_path)
    for day in (0, 300):
        ClusterPKI(layout.pki, VirtualClock(NOW + day * DAY)).ensure()
    before = files_of(layout.pki)
    ClusterPKI(layout.pki, VirtualClock(NOW + DAY)).ensure()
    with pytest.raises(ClockBehindError):
        ClusterPKI(layout.pki, VirtualClock(NOW - 700 * DAY)).ensure()
    assert files_of(layout.pki) == before
    assert "the clock is behind" in validity_problem(layout, NOW - 700 * DAY)
    assert "expired" in validity_problem(layout, NOW + 700 * DAY)
    assert not validity_problem(layout, NOW + DAY)


@pytest.mark.slow
@pytest.mark.parametrize("remedy", ["time service", "rotate-ca"])
def test_a_cluster_created_while_the_clock_was_ahead_can_start(tmp_path, monkeypatch, remedy):
    layout, settings, now = Layout(tmp_path).create(), ClusterSettings(node=False), SystemClock().now()
    save_settings(layout, settings)
    ahead = ClusterPKI(layout.pki, VirtualClock(now + 900 * DAY))
    ahead.ensure()
    ahead.front_proxy_client()
    monkeypatch.setattr(
        "sextant._systems.kubernetes.apiserver.pki.cluster.is_confirmed", lambda _now: remedy == "time service"
    )
    if remedy == "rotate-ca":
        assert sextant("certs", "rotate-ca", "--data-dir", tmp_path).exit_code == 0
    key = ensure_identity(layout, settings).authority().key_pem
    assert (key == ahead.authority().key_pem) == (remedy == "time service")
    for path, certificate in certificates(layout):
        assert certificate.not_valid_before_utc.timestamp() < now < certificate.not_valid_after_utc.timestamp(), path
    assert not is_confirmed(now - DAY)


@pytest.mark.slow
async def test_a_running_cluster_dates_its_authority_anew_once_ntp_has_set_the_clock_back(tmp_path, monkeypatch):
    layout, settings, now = Layout(tmp_path).create(), ClusterSettings(node=False), SystemClock().now()
    steps = [(now + 30 * DAY, False), (now, False), (now, True)]
    state, signals, authorities = SimpleNamespace(now=now + 30 * DAY, is_confirmed=False), [], []

    async def sleep(_seconds):
        authorities.append(x509.load_pem_x509_certificate((layout.pki / "ca.crt").read_bytes()))
        if not steps:
            raise asyncio.CancelledError
        state.now, state.is_confirmed = steps.pop(0)

    clock = SimpleNamespace(now=lambda: state.now, sleep=sleep)
    monkeypatch.setattr("sextant._cluster.wiring.identity.SystemClock", lambda: clock)
    monkeypatch.setattr(signal, "raise_signal", signals.append)
    for module in ("_systems.kubernetes.apiserver.pki.cluster", "_cluster.wiring.identity"):
        monkeypatch.setattr(f"sextant.{module}.is_confirmed", lambda _now: state.is_confirmed, raising=False)
    ensure_identity(layout, settings)
    with pytest.raises(asyncio.CancelledError):
        await keep_identity(layout, settings, clock)
    assert [one.not_valid_before_utc.timestamp() <= now for one in authorities] == [False, False, False, True]
    assert signals == [signal.SIGTERM]


def etcd_member_made_ahead(tmp_path, ahead):
    layout = Layout(tmp_path).create()
    save_settings(layout, ClusterSettings(node=False))
    ClusterPKI(layout.pki, VirtualClock(ahead)).ensure()
    EtcdPKI(layout, VirtualClock(ahead)).ensure_member("127.0.0.1")
    save_member(layout, Member(1, "a", "127.0.0.1", "joining"))
    return layout


def valid_for_etcd(layout, now):
    names = ("ca.crt", "member.crt", "client.crt")
    found = [x509.load_pem_x509_certificate((layout.etcd_pki / name).read_bytes()) for name in names]
    return [one.not_valid_before_utc.timestamp() <= now < one.not_valid_after_utc.timestamp() for one in found]


@pytest.mark.slow
def test_a_rotation_dates_etcds_authority_anew(tmp_path, monkeypatch):
    now = SystemClock().now()
    layout = etcd_member_made_ahead(tmp_path, now + 900 * DAY)
    key = (layout.etcd_pki / "ca.key").read_bytes()
    monkeypatch.setattr("sextant._systems.kubernetes.apiserver.pki.cluster.is_confirmed", lambda _now: False)
    assert sextant("certs", "rotate-ca", "--data-dir", tmp_path).exit_code == 0
    assert valid_for_etcd(layout, now) == [True] * 3
    assert (layout.etcd_pki / "ca.key").read_bytes() == key  # the other members still trust this one


async def test_a_running_member_dates_etcds_authority_anew_once_ntp_has_set_the_clock_back(tmp_path, monkeypatch):
    layout = etcd_member_made_ahead(tmp_path, NOW + 30 * DAY)
    steps = [(NOW + 30 * DAY, False), (NOW, False), (NOW, True), (NOW, True)]
    state, restarts, validity = SimpleNamespace(now=NOW + 30 * DAY, is_confirmed=False), [], []

    async def sleep(_seconds):
        validity.append(all(valid_for_etcd(layout, NOW)))
        if not steps:
            raise asyncio.CancelledError
        state.now, state.is_confirmed = steps.pop(0)

    for module in ("_systems.kubernetes.apiserver.pki.cluster", "_cluster.ha.member_lifecycle"):
        monkeypatch.setattr(f"sextant.{module}.is_confirmed", lambda _now: state.is_confirmed, raising=False)
    clock = SimpleNamespace(now=lambda: state.now, sleep=sleep)
    with pytest.raises(asyncio.CancelledError):
        await renew_certificates(layout, clock, lambda: restarts.append(len(steps)))
    assert (validity, restarts) == ([False, False, False, True, True], [1])


def test_a_clock_that_was_far_ahead_cuts_no_client_off(tmp_path):
    trusted = ClusterPKI(tmp_path, VirtualClock(NOW)).authority().certificate
    ClusterPKI(tmp_path, VirtualClock(NOW + 9000 * DAY)).ensure()
    served = ClusterPKI(tmp_path, VirtualClock(NOW + DAY)).server().certificate
    leaf = x509.load_pem_x509_certificate(served.read_bytes())
    leaf.verify_directly_issued_by(trusted)
    assert leaf.not_valid_before_utc < datetime.fromtimestamp(NOW, UTC)


@pytest.mark.slow
async def test_running_clients_and_servers_follow_a_rotated_authority(tmp_path):
    async def answer(_request):
        return Response(200, [("connection", "close")], b"{}")

    layout, settings = Layout(tmp_path).create(), ClusterSettings(port=free_port(), node=False)
    save_settings(layout, settings)
    pki = ensure_identity(layout, settings, settings.certificate_names)
    files = pki.server(settings.certificate_names)
    tls = ServerTLS(str(files.certificate), str(files.key), str(pki.ca_file), requires_client_cert=True)
    client, before = connect(load_file(layout.kubeconfig).client_config()), files_of(layout.pki)
    async with running(
        {"server": HttpServer(answer, [TCPListener("127.0.0.1", settings.port, tls)], clock=SystemClock())}
    ):
        await client.request("GET", "/")
        assert sextant("certs", "rotate-ca", "--revoke", "--data-dir", tmp_path).exit_code == 0
        await client.request("GET", "/")
        await client.close()
    assert before["ca.crt"] not in pki.ca_file.read_bytes()
    assert "apiserver.crt" in sextant("certs", "check-expiration", "--data-dir", tmp_path).stdout


@pytest.mark.slow
@pytest.mark.parametrize("is_user", [False, True])
def test_the_unit_quotes_paths_and_systemd_accepts_it(tmp_path, is_user):
    text = systemd.unit_text(Layout(tmp_path / '50% "my" $data'), is_user=is_user)
    assert f'up --data-dir "{tmp_path}/50%% \\"my\\" $$data"\n' in text
    assert ("OOMScoreAdjust" in text) != is_user
    if analyze := shutil.which("systemd-analyze"):
        (tmp_path / "sextant.service").write_text(text)
        checked = subprocess.run([analyze, "verify", tmp_path / "sextant.service"], capture_output=True, check=False)
        assert (checked.returncode, b"sextant.service" in checked.stderr) == (0, False), checked.stderr


def test_the_service_is_installed_and_removed(tmp_path, monkeypatch):
    (tmp_path / "systemctl").write_text(f'#!/bin/sh\necho "$@" >>{tmp_path}/calls\n')
    (tmp_path / "systemctl").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(systemd, "unit_path", lambda name, **_: tmp_path / f"{name}.service")
    installed = sextant("service", "install", "--data-dir", tmp_path / "data")
    assert installed.exit_code == 0
    if os.geteuid() == 0:  # the page shows root's unit, and the default data directory
        shown = re.sub(r"'.*sextant status .*'", "'sextant status'", installed.output)
        assert_shown(
            "run-unattended.md", "sextant service install", shown.replace(str(tmp_path), "/etc/systemd/system")
        )
    assert "Type=notify" in (tmp_path / "sextant.service").read_text()
    assert sextant("service", "uninstall").exit_code == 0
    assert not (tmp_path / "sextant.service").exists()
    verbs = [line.removeprefix("--user ").split()[0] for line in (tmp_path / "calls").read_text().splitlines()]
    assert [verb for verb in verbs if verb != "daemon-reload"] == ["enable", "start", "disable"]
    (tmp_path / "theirs.service").write_text("[Unit]")
    assert "was not written by this command" in sextant("service", "uninstall", "--name", "theirs").output


@pytest.mark.ci
def test_a_running_cluster_is_backed_up_and_restored(tmp_path):
    first, second = Cluster(tmp_path / "first"), Cluster(tmp_path / "second")
    archive = str(tmp_path / "live.tar.gz")
    try:
        first.start("--only", "control-plane", "--port", str(free_port()))
        manifest = "{apiVersion: v1, kind: ConfigMap, metadata: {name: precious}}"
        assert first.run([sys.executable, "-m", "sextant", "apply", "-f", "-"], stdin=manifest).code == 0
        (first.data_dir / "metrics/wal").mkdir(parents=True)
        (first.data_dir / "metrics/cluster-alerts.yaml").write_text("groups: []")
        assert (made := first.sextant("backup", archive)).code == 0, made.err
        first.stop()
        assert (restored := second.sextant("restore", archive)).code == 0, restored.err
        assert [path.name for path in second.data_dir.glob("metrics/*")] == ["cluster-alerts.yaml"]
        second.start("--port", str(free_port()))
        assert second.run([sys.executable, "-m", "sextant", "get", "configmap", "precious"]).code == 0
    finally:
        first.stop()
        second.stop()


def test_files_may_shrink_and_vanish_during_a_backup(tmp_path, monkeypatch):
    def read_late(file, count, offset):
        (volume / "shrinks").write_text("1")
        (volume / "goes").unlink()
        return pread(file, count, offset)

    (volume := tmp_path / "volumes/pvc-1").mkdir(parents=True)
    for name in ("shrinks", "goes"):
        (volume / name).write_text("123")
    (volume / "link").symlink_to(tmp_path)
    pread = os.pread
    monkeypatch.setattr(os, "pread", read_late)
    tar = archived(volume, "v")
    assert (tar.getnames(), tar.extractfile("v/shrinks").read()) == (["v", "v/shrinks", "v/link"], b"1\0\0")


async def back_up_if_due(layout, schedule, hours=0):
    (layout.create().root / "backup.yaml").write_text(schedule)
    await backup_schedule.back_up_if_due(
        layout, backup_schedule.read_schedule(layout), VirtualClock(NOW + hours * 3600)
    )


async def test_scheduled_backups_keep_each_clusters_newest_whatever_the_clock_does(tmp_path, monkeypatch):
    async def back_up(layout, archive, _floor):
        archive.write_text(layout.root.name)

    monkeypatch.setattr(backup_schedule, "_back_up", back_up)
    monkeypatch.setattr(backup_schedule, "least_free_bytes", lambda *_: 0)
    schedule = f"{{keep: 2, directory: {tmp_path / 'shared'}}}"
    await back_up_if_due(Layout(tmp_path / "original"), schedule)
    shutil.copytree(tmp_path / "original", tmp_path / "copy")
    for hours in (0, 23, 24, 9000, 48, 49):
        await back_up_if_due(Layout(tmp_path / "copy"), schedule, hours)
    kept = sorted((file.read_text(), int(file.name.split("-")[2])) for file in (tmp_path / "shared").iterdir())
    assert kept == [("copy", 3), ("copy", 4), ("original", 1)]


@pytest.mark.slow
@pytest.mark.parametrize("is_from_earlier_release", [False, True])
async def test_cloned_disks_each_keep_their_own_backups(tmp_path, monkeypatch, caplog, is_from_earlier_release):
    async def back_up(layout, archive, _floor):
        archive.write_text((layout.root / "disk").read_text())

    async def on_disk(name, hours):
        (tmp_path / name).rename(tmp_path / "data")
        (tmp_path / "data/disk").write_text(name)
        await back_up_if_due(Layout(tmp_path / "data"), f"{{keep: 2, directory: {tmp_path / 'shared'}}}", hours)
        (tmp_path / "data").rename(tmp_path / name)

    monkeypatch.setattr(backup_schedule, "_back_up", back_up)
    monkeypatch.setattr(backup_schedule, "least_free_bytes", lambda *_: 0)
    (tmp_path / "a").mkdir()
    await on_disk("a", 0)
    if is_from_earlier_release:
        (tmp_path / "a/run/written-backups.json").unlink(missing_ok=True)
    shutil.copytree(tmp_path / "a", tmp_path / "b")
    for hours in (1, 24, 48, 72):
        await on_disk("a", hours)
        await on_disk("b", hours + 1)
    assert sorted(file.read_text() for file in (tmp_path / "shared").iterdir()) == ["a", "a", "b", "b"]
    assert caplog.text.count("was not written from this data directory") == 1


CARD = "sys/class/net/eth0"
MACHINE = {"etc/machine-id": "1", f"{CARD}/device": "", f"{CARD}/addr_assign_type": "0", f"{CARD}/address": "aa"}


@pytest.mark.parametrize(
    ("changes", "is_clone"),
    [
        ({"etc/machine-id": "2"}, True),
        ({f"{CARD}/address": "bb"}, True),
        ({f"{CARD}/address": "bb", f"{CARD}/addr_assign_type": "1"}, False),
        ({"sys/class/dmi/id/product_uuid": "readable now"}, False),
    ],
)
async def test_a_clone_on_another_machine_deletes_none_of_the_originals_backups(
    tmp_path, monkeypatch, changes, is_clone
):
    async def back_up(_layout, archive, _floor):
        archive.touch()

    async def back_up_on(machine, *hours):
        for name, content in machine.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(content)
        for hour in hours:
            await back_up_if_due(Layout(tmp_path / "data"), f"{{keep: 2, directory: {tmp_path / 'shared'}}}", hour)
        return set((tmp_path / "shared").iterdir())

    monkeypatch.setattr(backup_schedule, "_back_up", back_up)
    monkeypatch.setattr(backup_schedule, "least_free_bytes", lambda *_: 0)
    monkeypatch.setattr("sextant._cluster.offsite.machine.ROOT", tmp_path)
    originals = await back_up_on(MACHINE, 0, 24)
    left = await back_up_on(MACHINE | changes, 48, 72, 96)
    assert (len(left & originals), len(left - originals)) == (2 if is_clone else 0, 2)


async def test_clones_that_back_up_in_the_same_second_get_different_names(tmp_path, monkeypatch):
    data, schedule = tmp_path / "data", f"{{directory: {tmp_path / 'shared'}}}"

    async def back_up(_layout, archive, _floor):
        if (tmp_path / "clone").exists():
            data.rename(tmp_path / "original")
            (tmp_path / "clone").rename(data)
            await back_up_if_due(Layout(data), schedule, 48)
            shutil.rmtree(data)
            (tmp_path / "original").rename(data)
        archive.touch(exist_ok=False)

    monkeypatch.setattr(backup_schedule, "_back_up", back_up)
    monkeypatch.setattr(backup_schedule, "least_free_bytes", lambda *_: 0)
    data.mkdir()
    await back_up_if_due(Layout(data), schedule, 0)
    shutil.copytree(data, tmp_path / "clone")
    await back_up_if_due(Layout(data), schedule, 48)
    assert [file.suffix for file in (tmp_path / "shared").iterdir()] == [".gz"] * 3


async def test_a_scheduled_backup_does_not_start_near_the_eviction_threshold(tmp_path):
    (tmp_path / "kubelet.yaml").write_text("evictionHard: {nodefs.available: 99.99%}")
    with pytest.raises(SextantError, match="MiB free, and needs"):
        await back_up_if_due(Layout(tmp_path), "{}")


@pytest.mark.parametrize("reason", ["took longer than 6h", "MiB free, and needs"])
async def test_a_running_backup_is_stopped_by_its_timeout_and_by_a_filling_disk(tmp_path, monkeypatch, reason):
    (program := tmp_path / "python").write_text(f"#!/bin/sh\necho $$ >{tmp_path}/pid\nexec sleep 100\n")
    program.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(program))
    monkeypatch.setattr(backup_schedule, "STOP_SECONDS", 0.5)
    monkeypatch.setattr(backup_schedule, "least_free_bytes", lambda *_: 1)
    clock, layout = VirtualClock(), Layout(tmp_path).create()
    backup = asyncio.create_task(backup_schedule.back_up_if_due(layout, backup_schedule.Schedule(), clock))
    await until(lambda: (tmp_path / "pid").exists() and (tmp_path / "pid").read_text())
    if "longer" in reason:
        await clock.advance(6 * 3600)
    else:
        monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=0))
    with pytest.raises(SextantError, match=reason):
        await backup
    await until(lambda: not Path("/proc", (tmp_path / "pid").read_text().strip()).exists())


def test_only_a_new_data_directory_gets_retention(tmp_path):
    new, old = Layout(tmp_path / "new").create(), Layout(tmp_path / "old").create()
    save_settings(old, ClusterSettings())
    for layout in (new, old):
        write_default_retention(layout)
    assert not list(old.root.glob("*.yaml"))
    assert msgspec.convert(read_mapping(new.root / "registry.yaml"), RegistryConfig).keep_untagged == 10
    assert msgspec.convert(read_mapping(new.root / "pipelines.yaml"), PipelinesConfig).keep_runs == 100


@pytest.mark.ci
def test_the_default_alerts_fire_when_they_should():
    words = ["promtool", "test", "rules", str(Path(__file__).with_name("alerts_test.yaml"))]
    checked = CliRunner().invoke(cli, words)
    assert checked.exit_code == 0, checked.output
    cases = Path(__file__).with_name("alerts_test.yaml").read_text()
    assert all(f'alertname="{name}"' in cases for name in re.findall(r"alert: (\w+)", ALERTS_FILE.read_text()))


@pytest.mark.slow
def test_with_an_external_store_the_authority_is_revoked_by_a_second_rotation(tmp_path):
    layout, settings = Layout(tmp_path).create(), ClusterSettings(node=False, store="etcd://127.0.0.1:1")
    save_settings(layout, settings)
    pki = ensure_identity(layout, settings, settings.certificate_names)
    before = files_of(layout.pki)
    for is_trusted in (True, False):
        assert sextant("certs", "rotate-ca", "--data-dir", tmp_path).exit_code == 0
        assert (before["ca.crt"] in pki.ca_file.read_bytes()) == is_trusted
