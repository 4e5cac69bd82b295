"""The rules for control planes on a managed etcd that need no running etcd."""

import base64
import shutil
import socket
from unittest.mock import AsyncMock, Mock

import pytest
from cryptography import x509

from sextant._cluster import etcd_metrics_port
from sextant._cluster.addons.admissionpolicy.webhook import Webhook
from sextant._cluster.defaults.scrape_jobs import cluster_jobs
from sextant._cluster.ha import drift, joining, member_lifecycle, membership, shared_keys
from sextant._cluster.ha.certificates import EtcdPKI
from sextant._cluster.ha.member import Member, MemberError, member_file, save_member, store_url
from sextant._cluster.ha.options import with_managed_etcd
from sextant._cluster.ha.shared_keys import Bundle, JoinToken
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.systems import SYSTEMS
from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.foundation.lifecycle import running
from sextant._systems.etcd.engine import StoreError
from sextant._systems.etcd.etcd_client import EtcdClient
from sextant._systems.etcd.factory import cluster_at
from sextant._systems.etcd.migration_marker import mark_migrated
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._tools.cli.commands.certs import certs
from sextant._tools.testkit.ports import free_port
from tests.support.cli_runner import CliRunner
from tests.support.etcd_servers import etcd_server, needs_etcd, patience

TOKEN = JoinToken.parse(f"abcdef.0123456789abcdef.{'5a' * 32}")
SETTINGS = ClusterSettings(ha=True, store="etcd://127.0.0.1:2379", advertise_address="192.0.2.1", node_name="cp1")


@pytest.fixture
def layout(tmp_path):
    made = Layout(tmp_path / "a & b?").create()
    pki = ClusterPKI(made.pki, SystemClock())
    pki.ensure()
    pki.front_proxy_client()
    EtcdPKI(made).ensure_member("192.0.2.1")
    save_member(made, Member(1, "cp1", "192.0.2.1", "member", {"cp2": "192.0.2.2"}))
    save_settings(made, SETTINGS)
    return made


async def test_only_the_whole_token_opens_the_keys(layout, tmp_path):
    sealed = shared_keys.seal(await shared_keys.collect(layout, SETTINGS), TOKEN)
    with pytest.raises(MemberError, match="does not decrypt"):
        shared_keys.unseal(sealed, TOKEN._replace(key=bytes(32)))
    with pytest.raises(MemberError, match="a node's token does not suffice"):
        JoinToken.parse(TOKEN.bearer)
    other = Layout(tmp_path / "other").create()
    shared_keys.install(other, shared_keys.unseal(sealed, TOKEN))
    for name in ("pki/ca.key", "pki/etcd/ca.key", "pki/sa.key", "mesh/ca-key.pem"):
        assert (other.root / name).read_bytes() == (layout.root / name).read_bytes()
        assert (other.root / name).stat().st_mode & 0o077 == 0


def test_a_bundle_writes_only_known_files(layout):
    with pytest.raises(MemberError, match="does not know"):
        shared_keys.install(layout, Bundle(1, {"../outside": b""}, [], (), ()))


def test_the_store_url_holds_any_path(layout):
    assert cluster_at(store_url(layout)).ca_file == str(layout.etcd_pki / "ca.crt")


def test_lost_etcd_data_never_falls_back_to_the_old_store(layout):
    mark_migrated(layout.store, store_url(layout))
    with pytest.raises(MemberError, match=r"etcd's data in .* is missing"):
        with_managed_etcd(layout, SETTINGS)
    member_file(layout).unlink()
    with pytest.raises(MemberError, match="restore a backup"):
        with_managed_etcd(layout, SETTINGS)


async def test_authorities_renewed_on_two_machines_verify_each_others_certificates(tmp_path):
    clock, first, second = VirtualClock(), Layout(tmp_path / "first"), Layout(tmp_path / "second")
    former = EtcdPKI(first, clock).authority().certificate
    shutil.copytree(first.root, second.root)
    await clock.advance(9.5 * 365 * 86400)
    leaf = EtcdPKI(first, clock).ensure_member("192.0.2.1").certificate
    renewed = EtcdPKI(second, clock).authority().certificate
    assert renewed.not_valid_after_utc > former.not_valid_after_utc
    for authority in (former, renewed):
        x509.load_pem_x509_certificate(leaf.read_bytes()).verify_directly_issued_by(authority)


def answer_with_cluster_ids(monkeypatch, cluster_ids):
    """Let the members at these addresses answer, each for its etcd cluster, and no others."""

    async def status_of(_layout, address):
        return membership.PeerStatus(1, cluster_ids[address], 1, False, "", 0, ()) if address in cluster_ids else None

    monkeypatch.setattr(membership, "status_of", status_of)


@pytest.mark.parametrize(
    ("is_learner", "advice"), [(False, "cp2 is down: start it"), (True, "cp2 has not finished joining")]
)
async def test_a_join_that_must_wait_names_the_member_in_its_way(layout, monkeypatch, is_learner, advice):
    peers = [membership.Peer(1, "cp1", "192.0.2.1", False), membership.Peer(2, "cp2", "192.0.2.2", is_learner)]
    monkeypatch.setattr(membership, "agreed_peers", AsyncMock(return_value=peers))
    monkeypatch.setattr(membership, "is_listening", AsyncMock(return_value=False))
    monkeypatch.setattr(membership, "_RETRY_SECONDS", 0)
    answer_with_cluster_ids(monkeypatch, {"192.0.2.1": 7})
    client, told = Mock(member_add=AsyncMock(side_effect=[StoreError("refused"), StoreError("refused"), None])), []
    assert await membership.add_learner(layout, client, "cp3", "192.0.2.3", told.append) == peers
    (line,) = told
    assert advice in line
    assert "'sextant member remove cp2'" in line


async def test_a_peer_in_a_new_cluster_does_not_count_towards_the_quorum(layout, monkeypatch):
    save_member(layout, Member(1, "cp1", "192.0.2.1", "member", {"cp2": "192.0.2.2", "cp3": "192.0.2.3"}, 7))
    monkeypatch.setattr(member_lifecycle, "is_listening", AsyncMock(return_value=True))
    answer_with_cluster_ids(monkeypatch, {"192.0.2.2": 7})
    assert (await member_lifecycle.missing_majority(layout), await member_lifecycle.why_left_behind(layout)) == ([], "")
    answer_with_cluster_ids(monkeypatch, {"192.0.2.2": 8, "192.0.2.3": 8})
    assert await member_lifecycle.missing_majority(layout) == ["cp2", "cp3"]
    assert (await member_lifecycle.why_left_behind(layout)).startswith("cp2 runs a new cluster")


async def test_a_join_asks_the_given_server_as_well_as_the_members_in_the_token(layout, tmp_path, monkeypatch):
    answer_with_cluster_ids(monkeypatch, {})
    bundle, joiner = await shared_keys.collect(layout, SETTINGS), Layout(tmp_path / "joiner").create()
    with pytest.raises(MemberError, match=r"answers at 192\.0\.2\.1, 192\.0\.2\.2, 192\.0\.2\.9:"):
        await joining.join_cluster(joiner, SETTINGS, "https://192.0.2.9:6443", bundle, print)


def test_the_authority_is_not_rotated_on_one_of_several_control_planes(layout):
    before = (layout.pki / "ca.key").read_bytes()
    result = CliRunner().invoke(certs, ["rotate-ca", "--data-dir", str(layout.root)])
    assert "(cp2) would not trust the new CA" in result.output
    assert (layout.pki / "ca.key").read_bytes() == before


async def test_the_policy_webhook_is_served_on_the_pod_network(layout):
    policies = next(system for system in SYSTEMS if system.name == "policies")
    assert "--webhook-address=10.88.0.1" in policies.command(layout)
    webhook = Webhook("127.0.0.2")
    async with running({"webhook": webhook}):
        assert webhook.url.startswith("https://127.0.0.2:")
    names = x509.load_pem_x509_certificate(base64.b64decode(webhook.ca_bundle)).extensions
    assert [str(name.value) for name in names.get_extension_for_class(x509.SubjectAlternativeName).value] == [
        "127.0.0.2"
    ]


@pytest.fixture
async def etcd(tmp_path):
    with etcd_server(tmp_path) as server:
        async with EtcdClient([server.address], patience()) as client:
            yield client


@pytest.mark.slow
@needs_etcd
async def test_an_interrupted_join_expires_once_its_learner_is_down(layout, etcd, monkeypatch):
    port = free_port()
    monkeypatch.setattr("sextant._cluster.ha.member.ETCD_PEER_PORT", port)
    monkeypatch.setattr("sextant._cluster.ha.peer_port.ETCD_PEER_PORT", port)
    monkeypatch.setattr(membership, "_ABANDONED_SECONDS", 0)
    answer_with_cluster_ids(monkeypatch, {"127.0.0.1": 7})
    told = []
    await membership.add_learner(layout, etcd, "cp2", "127.0.0.2", told.append)
    with socket.create_server(("127.0.0.2", port)) as learner:

        def stop_learner(line):
            told.append(line)
            learner.close()

        peers = await membership.add_learner(layout, etcd, "cp3", "127.0.0.3", stop_learner)
    assert "too many learner" in told[0]
    assert "the interrupted join of 127.0.0.2 has expired" in told
    assert [peer.address for peer in peers] == ["127.0.0.1"]
    assert {peer.address for peer in await membership.list_peers(etcd)} == {"127.0.0.1", "127.0.0.3"}


@pytest.mark.slow
@needs_etcd
async def test_files_that_differ_between_control_planes_are_named(layout, etcd, tmp_path):
    (layout.root / "encryption.yaml").write_text("one key")
    other = Layout(shutil.copytree(layout.root, tmp_path / "other"))
    save_member(other, Member(1, "cp2", "192.0.2.2", "member"))
    for _ in range(2):
        await drift.publish(other, etcd)
        assert await drift.differences(layout, etcd, ["cp1", "cp2"]) == []
    (layout.root / "admission.yaml").touch()
    (other.root / "scheduler.yaml").touch()
    (other.root / "encryption.yaml").write_text("another key")
    await drift.publish(other, etcd)
    assert await drift.differences(layout, etcd, ["cp1", "cp2", "cp3"]) == [
        "admission.yaml is missing on cp2",
        "encryption.yaml differs on cp2",
        "scheduler.yaml is missing here, and cp2 has it",
        "not compared with cp3, which is stopped or starting",
    ]


def test_etcds_metrics_move_if_their_port_is_taken(layout, monkeypatch):
    taken = free_port()
    monkeypatch.setattr(etcd_metrics_port, "ETCD_METRICS_PORT", taken)
    with socket.create_server(("127.0.0.1", taken)):
        etcd_metrics_port.choose_metrics_port(layout)
        (job,) = (job for job in cluster_jobs(layout, 6443) if job["job_name"] == "etcd")
        (target,) = job["static_configs"][0]["targets"]
        assert target != f"127.0.0.1:{taken}"
        assert target == f"127.0.0.1:{etcd_metrics_port.metrics_port(layout)}"
