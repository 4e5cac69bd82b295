"""Rotating keys under a real control plane process, with a worker's credentials and a real etcd."""

import asyncio
import base64
import contextlib
import shutil
import subprocess
import sys
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest
from cryptography import x509

from sextant._cluster.bootstrap_tokens import create_token
from sextant._cluster.bundled.node_routes import serve_ca_bundle
from sextant._cluster.ha import shared_keys
from sextant._cluster.ha.certificates import EtcdPKI
from sextant._cluster.ha.member import Member, save_member
from sextant._cluster.keys import journal
from sextant._cluster.keys.distribution import newer_bundle
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.snapshots import catalog
from sextant._cluster.snapshots.restoring import restore_snapshot
from sextant._cluster.supervision.archives import Manifest
from sextant._cluster.wiring import join as joining
from sextant._cluster.wiring.identity import ensure_identity
from sextant._cluster.wiring.join import _follow_authority, connected, enrol
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.kubeconfig import ClientConfig, load_file
from sextant._shared.kube.client.resources import SECRETS, SELFSUBJECTACCESSREVIEWS, SERVICEACCOUNTS
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.apiserver.pki.certificates import new_authority, renewed_authority
from sextant._systems.kubernetes.node.machine.tls_bootstrap import pin_of
from sextant._tools.cli.commands.certs import certs
from sextant._tools.testkit.ports import free_port
from tests.support.apiservers import bare_cluster
from tests.support.cli_runner import CliRunner
from tests.support.etcd_servers import etcd_server, needs_etcd
from tests.support.waits import becomes

ENCRYPTION = f"""
apiVersion: apiserver.config.k8s.io/v1
kind: EncryptionConfiguration
resources: [{{resources: ["*.*"], providers: [aesgcm: {{keys: [{{name: first, secret: {"A" * 32}}}]}}]}}]
"""


def run(layout, *words):
    return CliRunner().invoke(certs, [*map(str, words), "--data-dir", str(layout.root)])


def keys_of(layout):
    return {name: (layout.root / name).read_bytes() for name in journal.KEY_FILES if (layout.root / name).exists()}


def config_of(layout):
    return replace(load_file(layout.kubeconfig).client_config(), source=None)


@pytest.fixture
async def member(tmp_path):
    layout = Layout(tmp_path / "cp1").create()
    settings = ClusterSettings(ha=True, node=False)
    save_settings(layout, settings)
    save_member(layout, Member(1, "cp1", "192.0.2.1", "member", {"cp2": "192.0.2.2"}))
    ensure_identity(layout, settings)
    EtcdPKI(layout).ensure_member("192.0.2.1")
    await shared_keys.collect(layout, settings)
    (layout.root / "encryption.yaml").write_text(ENCRYPTION)
    return layout


def test_every_key_is_replaced_and_only_later_keys_are_imported(member, tmp_path):
    other = Layout(shutil.copytree(member.root, tmp_path / "cp2"))
    assert run(member, "rotate-ca", "--export", tmp_path / "older").exit_code == 0
    before = keys_of(member)
    assert run(member, "rotate-ca", "--all", "--export", tmp_path / "keys").exit_code == 0
    assert [name for name in journal.KEY_FILES if keys_of(member)[name] == before[name]] == []
    assert (tmp_path / "keys").stat().st_mode & 0o077 == 0
    (other.root / "encryption.yaml").write_text(ENCRYPTION.replace("AAAA", "BBBB"))
    assert "has keys that the rotating machine lacks (first)" in run(other, "import", tmp_path / "keys").output
    (other.root / "encryption.yaml").unlink()
    for _ in range(2):
        assert run(other, "import", tmp_path / "keys").exit_code == 0
    assert "older than those" in run(other, "import", tmp_path / "older").output
    assert keys_of(other) == keys_of(member)


def test_a_start_completes_an_interrupted_rotation(member, tmp_path, monkeypatch):
    def write_one(path, content):
        path.write_bytes(content)
        raise SystemExit(1)

    with monkeypatch.context() as patch:
        patch.setattr(journal, "write_if_changed", write_one)
        assert run(member, "rotate-ca", "--all", "--export", tmp_path / "keys").exit_code == 1
    ensure_identity(member, ClusterSettings())
    assert keys_of(member) == journal.read_keys(tmp_path / "keys").files


@pytest.mark.parametrize("rotations", [["--all"], ["--revoke"], ["", "", "--revoke", ""]])
def test_a_snapshot_does_not_bring_revoked_keys_back(tmp_path, rotations):
    layout = Layout(tmp_path).create()
    ensure_identity(layout, ClusterSettings())
    shutil.copytree(layout.pki, layout.snapshots / "earlier/pki")
    catalog.write_manifest(layout.snapshots / "earlier", Manifest())
    for flags in rotations:
        assert run(layout, "rotate-ca", *flags.split()).exit_code == 0
    with pytest.raises(catalog.SnapshotError, match="revoked"):
        restore_snapshot(layout, "earlier", print)


async def is_accepted(config):
    async with connected(config) as client:
        try:
            await client.request("GET", "/api")
        except StatusError, TransportError:
            return False
    return True


async def may_request_certificates(config, token):
    """Whether the authorizer has seen the roles and bindings of a token that was just made."""
    wanted = {"verb": "create", "group": "certificates.k8s.io", "resource": "certificatesigningrequests"}
    review = {"spec": {"resourceAttributes": wanted}}
    async with connected(ClientConfig(config.server, ca_data=config.ca_data, token=token)) as client:
        try:
            return (await client.create(SELFSUBJECTACCESSREVIEWS, review))["status"]["allowed"]
        except StatusError:
            return False


def command_for(layout):
    return [sys.executable, "-m", "sextant", "run", "control-plane", "--data-dir", str(layout.root)]


@contextlib.asynccontextmanager
async def serving(layout):
    process = await asyncio.create_subprocess_exec(*command_for(layout))
    try:
        await becomes(lambda: is_accepted(config_of(layout)), seconds=100, pause=0.3)
        async with connected(config_of(layout)) as client:
            yield client
    finally:
        process.terminate()
        await process.wait()


async def account_token(client):
    async def read():
        return (await client.get(SECRETS, "robot", "default")).get("data", {}).get("token")

    async def is_filled():
        return bool(await read())

    await becomes(is_filled, seconds=100, pause=0.2)
    return base64.b64decode(await read()).decode()


@needs_etcd
@pytest.mark.ci
@pytest.mark.timeout(400)
async def test_a_worker_follows_a_rotation_and_nothing_outlasts_a_revocation(tmp_path):
    home = Layout(tmp_path / "home").create()
    worker = Layout(tmp_path / "worker").create()
    (home.root / "encryption.yaml").write_text(ENCRYPTION)
    with etcd_server(tmp_path) as etcd:
        store = f"etcd://{etcd.address}"
        settings = ClusterSettings(port=free_port(), node=False, advertise_address="127.0.0.1", store=store)
        joined = ClusterSettings(node_name="worker", advertise_address="192.0.2.4", joined=settings.server_url)
        save_settings(home, settings)
        pki = ensure_identity(home, settings)

        async def join(client):
            token = await create_token(client, home, settings, 0, control_plane=False)
            await becomes(lambda: may_request_certificates(config_of(home), token), seconds=100, pause=0.2)
            await enrol(worker, joined, token, [pin_of(x509.load_pem_x509_certificate(pki.ca_file.read_bytes()))])
            return token

        async def follow():
            assert await _follow_authority(worker, joined)
            assert config_of(worker).ca_data == pki.ca_file.read_bytes()
            assert await is_accepted(config_of(worker))
            assert not await _follow_authority(worker, joined)

        async with serving(home) as client:
            await client.create(SERVICEACCOUNTS, {"metadata": {"name": "robot"}}, "default")
            metadata = {"name": "robot", "annotations": {"kubernetes.io/service-account.name": "robot"}}
            await client.create(
                SECRETS, {"metadata": metadata, "type": "kubernetes.io/service-account-token"}, "default"
            )
            tokens = [await join(client), await account_token(client)]
        former = [ClientConfig(settings.server_url, token=token, insecure=True) for token in tokens]

        assert run(home, "rotate-ca").exit_code == 0
        async with serving(home):
            assert await is_accepted(config_of(worker)), "a worker that knows only the former CA goes on"
            await follow()
            former += [replace(config_of(layout), ca_data=None, insecure=True) for layout in (home, worker)]
            assert [await is_accepted(config) for config in former] == [True] * 4

        left_behind = Layout(shutil.copytree(home.root, tmp_path / "left", ignore=shutil.ignore_patterns("*.sock")))
        assert run(home, "rotate-ca", "--all").exit_code == 0
        async with serving(home) as client:
            assert [await is_accepted(config) for config in former] == [False] * 4
            assert await is_accepted(replace(former[0], token=await account_token(client)))
            await join(client)
            assert await is_accepted(config_of(worker))
        shutil.copy(home.root / "encryption.yaml", left_behind.root)
        refused = await asyncio.to_thread(subprocess.run, command_for(left_behind), capture_output=True, timeout=100)
        assert b"has other keys" in refused.stderr


async def test_a_worker_takes_an_extended_authority_and_never_an_earlier_one(tmp_path):
    now = SystemClock().now()
    first = new_authority("kubernetes", now)
    extended = renewed_authority(first, now + 86400).certificate_pem + first.certificate_pem
    rotated = new_authority("kubernetes", now).certificate_pem + first.certificate_pem
    file = tmp_path / "ca.crt"
    async with bare_cluster() as cluster:
        assert await newer_bundle(cluster.client(), extended) is None, "this server has no such route"
        await serve_ca_bundle(cluster.api.server, file)
        for later in (extended, rotated):
            file.write_bytes(later)
            assert await newer_bundle(cluster.client(), first.certificate_pem) == later
            file.write_bytes(first.certificate_pem)
            assert await newer_bundle(cluster.client(), later) is None


def test_a_worker_that_was_killed_while_it_took_a_new_ca_finishes_before_it_serves(tmp_path, monkeypatch):
    """Its serving key may not fit its certificate, so it would not live until the next regular check."""
    layout = Layout(tmp_path).create()
    settings = ClusterSettings(node_name="worker")
    pki = ensure_identity(layout, settings)
    follow = AsyncMock()
    monkeypatch.setattr(joining, "_follow_authority", follow)
    monkeypatch.setattr(joining, "threading", Mock())
    joining.keep_certificates(layout, settings)
    follow.assert_not_awaited()
    pki.ca_file.write_bytes(new_authority("kubernetes", SystemClock().now()).certificate_pem)
    joining.keep_certificates(layout, settings)
    follow.assert_awaited_once()
