"""Kubewarden's policies on a real API server."""

import asyncio
import contextlib
import json
import struct

import pytest

from sextant._cluster.addons.admissionpolicy import controller
from sextant._cluster.addons.admissionpolicy.capabilities import Capabilities
from sextant._cluster.addons.admissionpolicy.factory import PoliciesConfig, PolicyServer
from sextant._cluster.addons.admissionpolicy.kinds import AdmissionPolicy, ClusterAdmissionPolicy, Readable
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.controller.custom import definition_of
from sextant._shared.kube.client.resources import CONFIGMAPS, LEASES, PODS, SERVICEACCOUNTS
from sextant._shared.kube.client.rest import WriteOptions
from sextant._shared.wasm.errors import WasmError
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.apiservers import eventually
from tests.support.egress import allow
from tests.support.waits import becomes
from tests.support.wasmmodules import ENDLESS, GREEDY, call, data, made_by_others

LOCAL, WIDE = (definition_of(kind).resource for kind in (AdmissionPolicy, ClusterAdmissionPolicy))
OPTIONS = ClusterOptions(controllers=(), scheduler=False)
MAP = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m"}}
NO = {"accepted": False, "message": "not today"}
CHANGED = {
    "accepted": True,
    "mutated_object": {**MAP, "metadata": {"name": "m", "namespace": "default"}, "data": {"by": "wasm"}},
}
READ = b'{"api_version": "v1", "kind": "Namespace", "name": "default"}'


def module(path, answer, body=""):
    """Runs ``body`` for each request, and gives ``answer`` to everything."""
    text = json.dumps({"valid": True, **answer}).encode()
    path.write_text(f"""(module
      (import "wapc" "__guest_response" (func $respond (param i32 i32)))
      (import "wapc" "__host_call" (func $host (param {"i32 " * 8}) (result i32)))
      (memory (export "memory") 1) {data(0, b"kubewardenkubernetesget_resource" + READ)} {data(256, text)}
      (func (export "__guest_call") (param i32 i32) (result i32)
        (if (i32.eq (local.get 0) (i32.const {len("validate")})) (then {body}))
        {call("respond", 256, len(text))} (i32.const 1)))""")
    return path


def serving(client, **settings):
    return running({"policies": PolicyServer(client, PoliciesConfig(**settings))})


@contextlib.asynccontextmanager
async def policed():
    async with Cluster(OPTIONS) as cluster, serving(cluster.client()):
        yield cluster.client()


async def enact(client, path, kind=WIDE, resource="configmaps", state="active", **more):
    namespace = "default" if kind is LOCAL else ""
    rule = {"apiGroups": ["*"], "apiVersions": ["*"], "resources": [resource], "operations": ["*"]}
    metadata = {"name": "p", "namespace": namespace}
    wanted = {
        "apiVersion": kind.api_version,
        "kind": kind.kind,
        "metadata": metadata,
        "spec": {"module": path.as_uri(), "rules": [rule], **more},
    }
    generation = (await client.apply(kind, wanted, field_manager="test"))["metadata"]["generation"]

    async def status():
        found = (await client.get(kind, "p", namespace)).get("status", {})
        return found.get("observedGeneration"), found.get("policyStatus")

    await becomes(status, (generation, state), 300)


async def outcome(client, namespace="default", resource=CONFIGMAPS, document=MAP):
    try:
        return await client.create(resource, document, namespace, options=WriteOptions(dry_run=True))
    except StatusError as error:
        return str(error)


async def test_a_policy_refuses_watches_mutates_and_goes(tmp_path):
    async with policed() as client:
        await allow(client, tmp_path)
        await enact(client, module(tmp_path / "no", NO), LOCAL)
        assert "denied the request: not today" in await outcome(client)
        assert (await outcome(client, "kube-public"))["kind"] == "ConfigMap"
        await enact(client, module(tmp_path / "invalid", {"valid": False}), LOCAL, state="pending")
        assert "not today" in await outcome(client)
        await enact(client, tmp_path / "no", LOCAL, mode="monitor")
        assert (await outcome(client))["kind"] == "ConfigMap"
        await enact(client, module(tmp_path / "change", CHANGED), LOCAL, mutating=True)
        assert (await outcome(client))["data"] == {"by": "wasm"}
        await client.delete(LOCAL, "p", "default")

        async def fields():
            return set(await outcome(client))

        await becomes(fields, set(MAP))


async def test_a_deleted_webhook_is_restored(tmp_path, monkeypatch):
    async def is_enforced():
        return "not today" in await outcome(client)

    monkeypatch.setattr(controller, "_RESYNC_SECONDS", 0.2)
    async with policed() as client:
        await enact(client, module(tmp_path / "no", NO))
        await client.delete(controller._CONFIGURATIONS[False], "clusterwide-p")
        await eventually(client.get, controller._CONFIGURATIONS[False], "clusterwide-p")
        await becomes(is_enforced, True)


async def test_a_policy_on_everything_does_not_block_the_election_of_its_server(tmp_path):
    async with Cluster(OPTIONS) as cluster:
        client = cluster.client()

        async def is_enforced():
            return "not today" in await outcome(client)

        async with serving(client, leader_elect=True):
            await enact(client, module(tmp_path / "no", NO), resource="*")
            await becomes(is_enforced, True)
        async with serving(client, leader_elect=True):
            await becomes(is_enforced, True)
            for namespace, name in (("default", "sextant-policies"), ("kube-system", "other")):
                lease = {"apiVersion": LEASES.api_version, "kind": "Lease", "metadata": {"name": name}}
                assert "not today" in await outcome(client, namespace, LEASES, lease)


@pytest.mark.slow
async def test_a_module_that_misbehaves_denies_whatever_its_failure_policy(tmp_path):
    faults = [(NO, ENDLESS), (NO, GREEDY), (NO, call("respond", -9, 99)), ({"accepted": "yes"}, ""), (CHANGED, "")]
    async with policed() as client:
        for number, fault in enumerate(faults):
            path = module(tmp_path / str(number), *fault)
            await enact(client, path, timeoutEvalSeconds=1, failurePolicy="Ignore")
            assert "denied the request: the policy failed" in await outcome(client)
            await enact(client, path, timeoutEvalSeconds=1, mode="monitor")
            assert set(await outcome(client)) == set(MAP)


async def test_a_policy_reads_only_the_kinds_that_it_was_granted(tmp_path):
    reading = call("host", 0, 10, 10, 10, 20, 12, 32, len(READ))
    path = module(tmp_path / "reader", NO, f"(if (i32.eqz {reading}) (then unreachable))")
    async with policed() as client:
        await enact(
            client, path, contextAwareResources=[{"apiVersion": "v1", "kind": "Namespace"}], timeoutEvalSeconds=9
        )
        assert "not today" in await outcome(client)
        await enact(client, path)
        assert "the policy failed" in await outcome(client)


async def test_what_is_absent_is_told_in_kubewardens_words(monkeypatch):
    monkeypatch.setattr("sextant._cluster.addons.admissionpolicy.capabilities.READ_SECONDS", 60)
    async with Cluster(OPTIONS) as cluster:
        host = Capabilities(cluster.client(), [Readable("v1", "Namespace")])
        with pytest.raises(WasmError, match="Cannot find v1/Namespace named 'gone' inside of namespace 'None'"):
            await asyncio.to_thread(host, "kubewarden/kubernetes/get_resource", READ.replace(b"default", b"gone"))


async def test_a_wasi_policy_gets_its_operation_and_the_hosts_answers(tmp_path):
    """It refuses with its first argument, and with what it reads after a host call."""
    head, tail = b'{"valid": true, "accepted": false, "message": "', b'"}'
    pieces = struct.pack("<8I", 256, len(head), 512 + len("policy.wasm "), 8, 768, 12, 200, 2)
    wasi = '(import "wasi_snapshot_preview1"'
    (path := tmp_path / "program").write_text(f"""(module
      {wasi} "args_get" (func $arguments (param i32 i32) (result i32)))
      {wasi} "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
      {wasi} "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
      (import "host" "call" (func $host (param {"i32 " * 8}) (result i32)))
      (memory (export "memory") 1) {data(0, b"kubewardenkubernetesget_resource" + READ)}
      {data(128, pieces)} {data(200, tail)} {data(256, head)}
      (func (export "_start")
        (drop {call("arguments", 400, 512)})
        (if (i32.eqz {call("host", 0, 10, 10, 10, 20, 12, 32, len(READ))}) (then unreachable))
        (drop {call("read", 0, 144, 1, 400)})
        (drop {call("write", 2, 128, 1, 400)})
        (drop {call("write", 1, 128, 4, 400)})))""")
    async with policed() as client:
        await enact(client, path, timeoutEvalSeconds=9)
        assert (await outcome(client)).endswith("denied the request: validatev1/Namespace")


async def test_a_policy_against_everything_holds_while_the_server_is_down_and_lets_it_come_back(tmp_path):
    async with Cluster(OPTIONS) as cluster:
        client = cluster.client()
        async with serving(client):
            await enact(client, module(tmp_path / "no", NO), resource="*/*")
        assert "failed calling webhook" in await outcome(client)
        async with serving(client):
            await enact(client, tmp_path / "no", resource="*/*", message="closed")
            assert "denied the request: closed" in await outcome(client)


@pytest.mark.timeout(600)
async def test_policies_of_kubewarden():
    privileged, users = made_by_others("pod_privileged_policy"), made_by_others("user_group_psp")

    def pod(**context):
        return {
            "metadata": {"name": "p"},
            "spec": {"containers": [{"name": "c", "image": "i", "securityContext": context}]},
        }

    async with policed() as client:
        await client.create(SERVICEACCOUNTS, {"metadata": {"name": "default"}}, "default")
        await enact(client, privileged, resource="pods")
        assert "Privileged container is not allowed" in await outcome(client, "default", PODS, pod(privileged=True))
        rule = {"rule": "MustRunAs", "ranges": [{"min": 1000, "max": 2000}]}
        await allow(client, users)
        await enact(
            client,
            users,
            LOCAL,
            "pods",
            mutating=True,
            settings=dict.fromkeys(("run_as_user", "run_as_group", "supplemental_groups"), rule),
        )
        assert (await outcome(client, "default", PODS, pod()))["spec"]["containers"][0]["securityContext"][
            "runAsUser"
        ] == 1000
