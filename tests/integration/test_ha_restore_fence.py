"""A restore among three real etcd members: every acknowledged write stays, or is set aside. No supervisor runs."""

import asyncio
import base64
import contextlib
import json
import secrets
import shutil
import sys
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from sextant._cluster.ha import following, founding, programs
from sextant._cluster.ha.certificates import EtcdPKI
from sextant._cluster.ha.member import Member, client_url, has_data, require_member, save_member
from sextant._cluster.ha.membership import connect_etcd, status_of
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.snapshots import catalog, on_etcd
from sextant._cluster.snapshots.restoring import restore_snapshot
from sextant._cluster.supervision import waiting
from sextant._cluster.supervision.archives import Manifest
from sextant._cluster.supervision.readiness import NotReadyError
from sextant._cluster.supervision.snapshot_lock import locked
from sextant._cluster.wiring.identity import ensure_identity
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.lifecycle import running
from sextant._systems.etcd.engine import PutRequest, StoreError
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.persistence.ciphers import read_encryption_config
from sextant._tools.cli.commands.member import member as member_command
from sextant._tools.cli.commands.status import status as status_command
from tests.support.cli_runner import CliRunner
from tests.support.clusters import until
from tests.support.etcd_servers import Server, needs_etcd, needs_etcdctl

pytestmark = [
    *(needs_etcd, needs_etcdctl, pytest.mark.long, pytest.mark.timeout(300)),
    pytest.mark.skipif(sys.platform != "linux", reason="needs all of 127.0.0.0/8"),
]
MAPS = b"/registry/configmaps/default/"
ENCRYPTION = """
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources: [{resources: [secrets], providers: [{aesgcm: {keys: [{name: a, secret: %s}]}}]}]
"""


class Machine:
    def __init__(self, root, name, addresses):
        self.layout = Layout(root / name).create()
        self.address = addresses[name]
        self.server = Server([], self.address, root / f"{name}.log")
        peers = {other: address for other, address in addresses.items() if other != name}
        save_settings(self.layout, ClusterSettings(ha=True, node=False))
        save_member(self.layout, Member(1, name, self.address, "member", peers))

    def start(self, *flags):
        etcd = programs.find_etcd()
        usual = programs.server_arguments(etcd, self.layout, require_member(self.layout))
        usual = [flag for flag in usual if not flag.startswith(("--listen-client-urls", "--listen-metrics-urls"))]
        self.server.command = [etcd.server, *usual, f"--listen-client-urls={client_url(self.address)}", *flags]
        self.server.start()

    def await_leader(self):
        def led():
            status = asyncio.run(status_of(self.layout, self.address))
            return status if status and status.leader else None

        status = until(led, 120, what="a leader")
        save_member(self.layout, replace(require_member(self.layout), cluster_id=status.cluster_id))

    def ask(self, method, *arguments):
        async def ask():
            async with connect_etcd(self.layout, [self.address], 30) as client:
                return await getattr(client, method)(*arguments)

        return asyncio.run(ask())

    def accepts_writes(self):
        """Write until etcd gives a verdict, which it does not during an election."""

        def verdict():
            try:
                self.ask("put", b"probe", b"")
            except StoreError as error:
                return "refused" if "corrupt" in str(error) else None
            return "accepted"

        return until(verdict, 120) == "accepted"

    def try_lock(self):
        return locked(self.layout, waits=False)

    def follow(self):
        asyncio.run(following.await_invitation(self.layout, SystemClock(), self.server.kill, self.try_lock))
        asyncio.run(following.follow_invitation(self.layout))
        assert not has_data(self.layout)

    def run(self, command, *arguments):
        return CliRunner().invoke(command, [*arguments, "--data-dir", str(self.layout.root)])


def stored(name):
    return json.dumps({"metadata": {"name": name, "uid": "1"}}).encode()


async def fill(directory):
    engine = local_engine(directory, SystemClock())
    async with running({"store": engine}):
        await engine.put(PutRequest(MAPS + b"saved", stored("saved")))


def start(machines, *flags):
    for machine in machines:
        machine.start(*flags)
    for machine in machines:
        machine.await_leader()


@pytest.fixture
def machines(tmp_path, monkeypatch):
    network = f"127.{1 + secrets.randbelow(80)}.{secrets.randbelow(256)}"
    addresses = {f"cp{number}": f"{network}.{number}" for number in (1, 2, 3)}
    first, *others = made = [Machine(tmp_path, name, addresses) for name in addresses]
    saved = Layout(first.layout.snapshots / "earlier").create()
    ensure_identity(saved, ClusterSettings())
    asyncio.run(fill(saved.store))
    catalog.write_manifest(saved.root, Manifest(has_volumes=False))
    shutil.copytree(saved.pki, first.layout.pki, dirs_exist_ok=True)
    EtcdPKI(first.layout).ensure_member(first.address)
    for other in others:
        shutil.copytree(first.layout.etcd_pki, other.layout.etcd_pki, ignore=shutil.ignore_patterns("member.*"))
    monkeypatch.setattr(on_etcd, "supervisor_pid", lambda _: 1)
    monkeypatch.setattr(on_etcd, "published", AsyncMock(return_value=addresses))
    monkeypatch.setattr(on_etcd.pausing, "paused", lambda _: contextlib.nullcontext(first.server.kill()))
    try:
        start(made, "--initial-cluster-state=new")
        yield made
    finally:
        for machine in made:
            machine.server.kill()


def die(*_):
    raise SystemExit


@pytest.mark.ci
def test_a_member_that_was_off_is_named_and_takes_no_writes_with_the_other(machines, capsys, monkeypatch):
    first, second, third = machines
    first.ask("put", b"/registry/persistentvolumes/pvc-elsewhere", stored("pvc-elsewhere"))
    third.server.kill()
    assert first.accepts_writes()
    restore_snapshot(first.layout, "earlier", print)
    told = capsys.readouterr().err
    start([third])
    assert [second.accepts_writes(), third.accepts_writes()] == [False, False]
    assert "cp3 could not be reached" in told
    assert "no PersistentVolume pvc-elsewhere" in told
    with pytest.raises(catalog.SnapshotError, match="cp1 has begun a restore"):
        asyncio.run(on_etcd._require_followers(second.layout, require_member(second.layout)))

    start([first])
    assert first.accepts_writes()
    second.server.kill()
    monkeypatch.setattr(waiting, "QUORUM_SECONDS", -1)
    watch = waiting._Watch(third.layout, ClusterSettings(ha=True), lambda: None, waiting.Progress())
    with pytest.raises(NotReadyError, match="is following"):
        asyncio.run(watch.check(0))
    third.follow()
    assert "set-aside" not in third.run(status_command).stderr


@pytest.mark.parametrize(
    ("module", "step", "is_committed"),
    [(on_etcd, "export_stopped", False), (founding, "retire_data", False), (founding, "save_member", True)],
)
def test_after_a_kill_the_fence_stays_exactly_if_the_data_was_replaced(
    machines, monkeypatch, module, step, is_committed
):
    first, second, _ = machines
    with monkeypatch.context() as killed:
        killed.setattr(module, step, die)
        killed.setattr(following, "_lift_fence", die)
        with pytest.raises(SystemExit):
            restore_snapshot(first.layout, "earlier", print)
    start([first])
    with locked(first.layout):  # as by a restore that still runs
        asyncio.run(following.lift_abandoned_fence(first.layout, first.try_lock))
    assert not second.accepts_writes()
    asyncio.run(following.lift_abandoned_fence(first.layout, first.try_lock))
    assert second.accepts_writes() != is_committed
    assert bool(first.ask("get", MAPS + b"saved")) == is_committed
    assert asyncio.run(following.is_following(second.layout)) == is_committed


def test_a_restore_that_fails_lifts_its_own_alarm_and_no_other(machines, monkeypatch):
    first, second, _ = machines
    monkeypatch.setattr(on_etcd.pausing, "paused", die)
    for is_corrupt in (False, True):
        if is_corrupt:
            own = asyncio.run(status_of(first.layout, first.address)).id
            first.ask("call", "etcdserverpb.Maintenance/Alarm", {"action": 1, "memberID": own, "alarm": 2})
        with pytest.raises(SystemExit):
            restore_snapshot(first.layout, "earlier", print)
        assert second.accepts_writes() != is_corrupt


@pytest.mark.parametrize("is_compacted", [pytest.param(False, marks=pytest.mark.ci), True])
def test_what_unreachable_members_accept_meanwhile_is_set_aside(machines, capsys, is_compacted):
    first, second, third = machines
    for name in ("doomed", "undone"):
        first.ask("put", MAPS + name.encode(), stored(name))
    assert first.accepts_writes()
    second.server.kill()
    third.server.kill()
    restore_snapshot(first.layout, "earlier", print)
    assert "cp2, cp3 could not be told" in capsys.readouterr().err

    keys = second.layout.root / "encryption.yaml"
    keys.write_text(ENCRYPTION % base64.b64encode(bytes(32)).decode())
    (cipher,) = read_encryption_config(keys).ciphers_of("", "secrets")
    secret = b"/registry/secrets/default/a"
    start(machines)
    second.ask("delete", MAPS + b"doomed")
    second.ask("put", b"/registry/leases/default/noise", stored("noise"))
    second.ask("put", secret, cipher.prefix + cipher.seal(stored("hidden"), secret))
    if is_compacted:
        second.ask("compact", second.ask("get", secret).mod_revision)
    second.ask("put", MAPS + b"late", stored("late"))
    second.server.kill()
    second.follow()

    (file,) = second.layout.etcd.glob("set-aside/*")
    assert str(file) in second.run(status_command).stderr
    assert "hidden" not in file.read_text()
    printed = second.run(member_command, "set-aside", str(file))
    assert yamlio.load_all(printed.stdout) == [{"metadata": {"name": name}} for name in ("late", "hidden")]
    assert ("deletions are not listed" if is_compacted else f"deleted: {MAPS.decode()}doomed") in printed.stderr
    keys.unlink()
    assert "no key in encryption.yaml opens" in second.run(member_command, "set-aside", str(file)).stderr
