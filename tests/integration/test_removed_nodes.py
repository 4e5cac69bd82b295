"""The certificates of a removed node, against an API server over TLS."""

import asyncio
import base64
import contextlib
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from sextant._cluster.ha import node_removal
from sextant._cluster.ha.joining import _claim_pod_range
from sextant._cluster.ha.node_removal import NodeRemovalError, confirm_revocation, remove_node, remove_worker
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.wiring.controlplane import _with_bundled_parts
from sextant._cluster.wiring.identity import node_kubeconfig
from sextant._cluster.wiring.join import _note_machine_key, connected
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.indexer import Indexer
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.kubeconfig import ClientConfig, load_file
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.node_epochs import read_record, write_epoch
from sextant._shared.kube.client.resources import CERTIFICATESIGNINGREQUESTS, CONFIGMAPS, NODES, ROLES, SERVICES
from sextant._shared.kube.kinds import removed_nodes
from sextant._shared.wire.http.messages import Response, TransportError
from sextant._systems.kubernetes.apiserver.assembly import FeaturesConfig
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer, ServerConfig
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.controllers.node_names import MAX_RECORD_BYTES, give_out
from sextant._systems.kubernetes.node.machine.tls_bootstrap import (
    BootstrapError,
    certificate_request,
    request_certificate,
)
from tests.support.apiservers import CLOCK, bare_cluster, eventually
from tests.support.joining import JOIN_CONTROLLERS, TOKEN, invite, join
from tests.support.waits import becomes

FIRST = ClusterSettings(node_name="first")
SIGNER_ROLE = "system:sextant:removed-nodes-reader"


@pytest.fixture
async def cluster():
    async with bare_cluster(JOIN_CONTROLLERS, listen=True) as cluster:
        await invite(cluster)
        yield cluster


def home(cluster):
    return Layout(cluster.kubeconfig.parent)


async def joined(cluster, directory, name="worker"):
    await join(cluster, layout := Layout(directory).create(), name)
    return load_file(layout.kubeconfig).client_config()


async def remove(cluster, name="worker"):
    told = []
    assert await remove_worker(home(cluster), FIRST, name, told.append), told
    return told


async def status_for(config):
    async with connected(config) as client:
        try:
            await client.list(SERVICES)
        except StatusError as error:
            return error.code
    return 200


async def renewed(config, name="worker"):
    async with connected(config) as client:
        pair = await request_certificate(client, name)
    return ClientConfig(config.server, ca_data=config.ca_data, cert_data=pair.certificate, key_data=pair.key)


async def test_only_the_latest_machine_of_a_name_is_accepted(cluster, tmp_path):
    other, former = await joined(cluster, tmp_path / "other", "other"), []
    for turn in "ab":
        own = await joined(cluster, tmp_path / turn)
        current = [own, await renewed(own)]
        assert [await status_for(config) for config in (*current, *former)] == [200, 200] + [401] * len(former)
        assert await remove(cluster) == []
        former += current
        assert {await status_for(config) for config in former} == {401}
        assert await find(cluster.client(), NODES, "worker") is None
    assert await status_for(other) == 200


async def test_a_node_that_was_only_deleted_registers_again_until_it_is_removed(cluster, tmp_path):
    async with connected(await joined(cluster, tmp_path)) as node:
        await cluster.client().delete(NODES, "worker")
        await node.create(NODES, {"metadata": {"name": "worker"}})
        await cluster.client().delete(NODES, "worker")
        assert "there is no Node 'worker'" in (await remove(cluster))[0]
        with pytest.raises(StatusError, match='"worker" was removed'):
            await node.create(NODES, {"metadata": {"name": "worker"}})


async def test_open_watches_end(cluster, tmp_path):
    async with connected(await joined(cluster, tmp_path)) as node:
        stream = await node.stream("GET", SERVICES.path(), [("watch", "true")])
        await remove(cluster)
        async with asyncio.timeout(30):
            with contextlib.suppress(TransportError):
                while await stream.read():
                    pass
        await stream.close()


async def test_a_renewal_that_is_signed_after_the_removal_is_revoked_too(cluster):
    admin, spec = cluster.client(), certificate_request(ec.generate_private_key(ec.SECP256R1()), "worker")
    spec |= {"username": "system:node:worker", "groups": ["system:nodes", "system:authenticated"]}
    await remove_node(admin, "worker")
    store = cluster.api.server.registry.store_of("certificates.k8s.io", "certificatesigningrequests")
    await store.create({"metadata": {"name": "late"}, "spec": spec})
    certificate = await eventually(issued, admin, "late")
    assert certificate.subject.rfc4514_string() == "CN=system:node:worker,O=system:nodes"


async def issued(client, name):
    status = (await client.get(CERTIFICATESIGNINGREQUESTS, name)).get("status") or {}
    assert status.get("certificate")
    return x509.load_pem_x509_certificate(base64.b64decode(status["certificate"]))


async def test_a_server_that_starts_later_refuses_its_first_request(cluster):
    await remove(cluster)
    later = CompleteApiServer(ServerConfig(), cluster.api.server.engine)
    async with running({"apiserver": later}):
        with pytest.raises(StatusError, match="was removed"):
            await client_for(later, "system:node:worker", ("system:nodes",)).list(SERVICES)


async def test_a_control_plane_that_joins_under_a_removed_name_issues_itself_a_valid_certificate(cluster):
    admin = load_file(cluster.kubeconfig).client_config()

    def own():
        pair = ClusterPKI(home(cluster).pki, CLOCK).node("cp2")
        files = {"cert_data": pair.certificate.read_bytes(), "key_data": pair.key.read_bytes()}
        return ClientConfig(admin.server, ca_data=admin.ca_data, **files)

    old = own()
    await remove(cluster, "cp2")
    await _claim_pod_range(home(cluster), admin.server, "cp2", "192.0.2.2")
    assert [await status_for(old), await status_for(own())] == [401, 200]


async def test_a_damaged_entry_refuses_the_name_until_it_is_removed_again(cluster, tmp_path):
    await remove(cluster)
    own = await joined(cluster, tmp_path / "a")
    await cluster.client().patch(CONFIGMAPS, removed_nodes.CONFIG_MAP, {"data": {"worker": "x"}}, "kube-system")
    await becomes(lambda: status_for(own), 401)
    await remove(cluster)
    assert await status_for(await joined(cluster, tmp_path / "b")) == 200


async def test_a_server_that_still_accepts_the_node_is_named(cluster, monkeypatch):
    monkeypatch.setattr(node_removal, "CONFIRM_SECONDS", 1.0)
    told = []
    assert not await confirm_revocation(home(cluster), "never-removed", 7, told.append)
    assert f"127.0.0.1:{cluster.address[1]}" in told[0]


async def test_this_machines_node_is_not_removed(cluster):
    with pytest.raises(NodeRemovalError, match="runs on this machine"):
        await remove(cluster, "first")


async def test_a_token_gives_the_name_of_a_node_only_to_its_machine(cluster, tmp_path):
    await cluster.client().create(NODES, {"metadata": {"name": "first"}})
    await joined(cluster, tmp_path / "own")
    for name in ("worker", "first"):
        with pytest.raises(BootstrapError, match=f'Denied: another machine is the node "{name}"'):
            await joined(cluster, tmp_path / "other", name)
    assert await status_for(await joined(cluster, tmp_path / "own")) == 200


async def certified(cluster, name="worker"):
    """Get a certificate with the token and no machine key, as 0.2.0 does, and register no Node."""
    admin = load_file(cluster.kubeconfig).client_config()
    return await renewed(ClientConfig(admin.server, ca_data=admin.ca_data, token=TOKEN), name)


async def test_a_join_revokes_the_certificates_that_tokens_got_for_its_name_before(cluster, tmp_path):
    interrupted, repeated = await certified(cluster), await certified(cluster)
    renewal = await renewed(repeated)
    await becomes(lambda: status_for(interrupted), 401)
    own = await joined(cluster, tmp_path)
    await becomes(lambda: status_for(repeated), 401)
    assert [await status_for(renewal), await status_for(own)] == [401, 200]
    early = await certified(cluster, "cp2")
    await _claim_pod_range(home(cluster), own.server, "cp2", "192.0.2.2")
    await becomes(lambda: status_for(early), 401)


async def test_a_token_gets_no_name_that_cannot_be_recorded(cluster, monkeypatch):
    signer = client_for(cluster.api, "system:serviceaccount:kube-system:certificate-controller")
    await write_epoch(signer, await read_record(signer), "damaged", "x")
    with pytest.raises(StatusError, match="forbidden"):
        await signer.create(CONFIGMAPS, {"metadata": {"name": "other"}}, "kube-system")
    monkeypatch.setattr("sextant._systems.kubernetes.controllers.node_names.MAX_RECORD_BYTES", 10)
    for name, cause in (("damaged", "is damaged"), ("new", "no room"), ("a b", "valid name")):
        with pytest.raises(BootstrapError, match=cause):
            await certified(cluster, name)


async def test_a_request_that_was_approved_before_the_node_came_is_not_signed(cluster, tmp_path, monkeypatch):
    own = await joined(cluster, tmp_path)
    monkeypatch.setattr(
        "sextant._systems.kubernetes.controllers.bootstrap_tokens.KubeletApprover._name_in_use", lambda *_: ""
    )
    with pytest.raises(BootstrapError, match="Failed: another machine"):
        await certified(cluster)
    assert await status_for(own) == 200


async def test_a_worker_of_an_earlier_release_gets_a_machine_key(cluster, tmp_path):
    config = await joined(cluster, tmp_path)
    (tmp_path / "pki/machine.key").unlink()
    await cluster.client().patch(NODES, "worker", {"metadata": {"annotations": {"sextant.dev/machine-key.v1": None}}})
    assert await status_for(await renewed(config)) == 200
    await _note_machine_key(Layout(tmp_path), ClusterSettings(node_name="worker"))
    assert await status_for(await joined(cluster, tmp_path)) == 200


async def test_a_local_node_takes_over_a_name_that_has_joined_before(cluster, monkeypatch):
    former, layout = await certified(cluster, "first"), home(cluster).create()
    monkeypatch.setattr("sextant._cluster.wiring.controlplane.switch_parts", AsyncMock())
    monkeypatch.setattr("sextant._cluster.wiring.controlplane.TelemetryRoute.install", lambda _: None)
    for _ in range(2):
        await _with_bundled_parts(FeaturesConfig(), layout, FIRST).on_assembled(cluster.api.server, None)
    await becomes(lambda: status_for(former), 401)
    assert await status_for(replace(load_file(node_kubeconfig(layout)).client_config(), server=former.server)) == 200
    assert (await read_record(cluster.client()))["data"] == {"first": "2"}


async def test_a_record_that_joins_have_filled_has_room_for_removals(cluster):
    admin, names = cluster.client(), [f"{number:0232}" for number in range(MAX_RECORD_BYTES // 256 + 1)]
    await admin.update(CONFIGMAPS, {**await read_record(admin), "data": dict.fromkeys(names, "1")})
    with pytest.raises(BootstrapError, match=r"no room.*--node-name"):
        await certified(cluster)
    await admin.update(CONFIGMAPS, {**await read_record(admin), "data": dict.fromkeys(names, "9" * 17)})
    assert await remove_node(admin, names[0]) == 10**17
    assert await remove_node(admin, "never-joined") >= removed_nodes.LEAST_REMOVAL_EPOCH


@pytest.mark.parametrize("is_late", [False, True])
async def test_a_node_that_no_cache_has_yet_keeps_its_name(cluster, monkeypatch, is_late):
    own, node = await certified(cluster), {"metadata": {"name": "worker"}}

    async def register_and_give_out(client, name):
        await cluster.client().create(NODES, node)
        return await give_out(client, name)

    get = Indexer.get
    monkeypatch.setattr(Indexer, "get", lambda store, key: None if key == "worker" else get(store, key))
    if is_late:
        monkeypatch.setattr("sextant._systems.kubernetes.controllers.certificates.give_out", register_and_give_out)
    else:
        await cluster.client().create(NODES, node)
    with pytest.raises(BootstrapError, match="another machine"):
        await certified(cluster)
    assert (await read_record(cluster.client()))["data"] == {"worker": "1"}
    await becomes(lambda: status_for(own), 200)


async def signer_may(cluster, verb):
    wanted = {"verb": verb, "resource": "configmaps", "namespace": "kube-system", "name": removed_nodes.CONFIG_MAP}
    spec = {"user": "system:serviceaccount:kube-system:certificate-controller", "resourceAttributes": wanted}
    review = await cluster.client().call(
        "POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", body={"spec": spec}
    )
    return review["status"]["allowed"]


async def test_without_its_role_the_signer_serves_joins_only_on_another_api_server(cluster):
    own = await certified(cluster)
    await cluster.client().delete(ROLES, SIGNER_ROLE, "kube-system")
    await becomes(lambda: signer_may(cluster, "get"), False)
    with pytest.raises(BootstrapError, match=f"Failed: .*{SIGNER_ROLE}"):
        await certified(cluster)
    assert await status_for(await renewed(own)) == 200
    version = Response(200, [("content-type", "application/json")], b'{"gitVersion": "v1.34.1"}')
    cluster.api.server.routes.paths["/version"] = AsyncMock(return_value=version)
    assert await status_for(await certified(cluster, "other")) == 200


@pytest.mark.parametrize("role", ["deleted", "of 0.2.0"])
async def test_a_server_that_starts_gives_the_signer_its_rights(cluster, role):
    if role == "deleted":
        await cluster.client().delete(ROLES, SIGNER_ROLE, "kube-system")
    else:
        (rule,) = (await cluster.client().get(ROLES, SIGNER_ROLE, "kube-system"))["rules"]
        await cluster.client().patch(ROLES, SIGNER_ROLE, {"rules": [rule | {"verbs": ["get"]}]}, "kube-system")
    await becomes(lambda: signer_may(cluster, "update"), False)
    async with running({"apiserver": CompleteApiServer(ServerConfig(), cluster.api.server.engine)}):
        await becomes(lambda: signer_may(cluster, "update"), True)
    await certified(cluster)
    assert (await read_record(cluster.client()))["data"] == {"worker": "1"}
