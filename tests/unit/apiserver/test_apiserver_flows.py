"""Joining the nodes' flows, and who may read them."""

import pytest
from msgspec.structs import replace

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.flows import read_flows
from sextant._shared.kube.kinds.flows import Drop, Flow, NodeRecord, Outcome, Peer, PodRecord
from sextant._systems.kubernetes.apiserver.flows.handler import FlowsHandler
from sextant._systems.kubernetes.apiserver.flows.joining import Rights, build_report
from sextant._tools.diagnosis.report import format_missing_flows
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.simulation.nodes import default_nodes
from tests.support.plans import apply, manifest

WEB = Peer("default", "Deployment", "web", "web-1", "w1")
DB = Peer("kube-public", "StatefulSet", "db", "db-0", "d0")
SERVER = PodRecord(DB, ("10.0.0.2",), 0, flows=(Flow(DB, "192.0.2.1", 443, "TCP", Outcome.CONNECTED, 1, 50),))


def client(*outcomes, pod=WEB, started=0, ended=None):
    flows = tuple(Flow(pod, "10.0.0.2", 5432, "TCP", Outcome(outcome), 1, last) for outcome, last in outcomes)
    return PodRecord(pod, ("10.0.0.1",), started, ended, flows)


def flows(*records, drops=(), created=0):
    nodes = {"a": NodeRecord(records), "b": NodeRecord((SERVER,), drops)}
    return build_report(nodes, [], [], Rights({"default": created, "kube-public": 0}, {}), "default", 100).flows


@pytest.mark.parametrize(
    ("records", "is_current"),
    [
        ([client(("refused", 50), ("connected", 40))], True),
        ([client(("refused", 50), ("connected", 51))], False),
        ([client(("refused", 50)), client(("connected", 99), started=60)], True),  # a replica
        ([client(("refused", 50), ended=60), client(started=95)], True),  # a crash loop
        ([client(("refused", 50), ended=60), client(("connected", 99), started=95)], False),
        ([client(("refused", 50), ended=60), client(started=60)], False),
    ],
)
def test_what_ends_a_failure(records, is_current):
    assert flows(*records)[0].is_current == is_current


@pytest.mark.parametrize(("dropped", "outcome"), [(50, "dropped"), (20, "unanswered")])
def test_only_a_recent_drop_explains_silence(dropped, outcome):
    drop = Drop("10.0.0.1", "10.0.0.2", 5432, "TCP", "Ingress", dropped)
    assert flows(client(("unanswered", 50)), drops=(drop,))[0].outcome == outcome


def test_a_reused_address_or_namespace_is_not_confused_with_its_past():
    heir = replace(SERVER, pod=replace(DB, pod="heir"), started=80)
    assert flows(client(("connected", 50)), heir)[0].destination == DB
    assert flows(client(("connected", 50), ended=60), created=70) == ()


async def test_why_does_not_miss_the_flows_of_simulated_nodes():
    simulated = {"status": {"nodeInfo": {"containerRuntimeVersion": "simulated://1"}}}
    silent = {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}
    handler = FlowsHandler(None, None)
    nodes = dict.fromkeys("abc", await handler._ask(simulated, ""))

    def said():
        report = build_report(nodes, [], [], Rights({}, {}), "", 100)
        return list(format_missing_flows(Snapshot(100, {}, flows=report)))

    assert said() == []
    nodes["d"] = await handler._ask(silent, "")
    assert said() == ["failed calls are inferred from logs: node d is not recorded: it has stopped reporting"]


@pytest.mark.long
async def test_a_user_sees_the_pods_that_they_may_list(monkeypatch):
    async def ask(*_):
        return NodeRecord((client(("connected", 50)), SERVER))

    rbac = "rbac.authorization.k8s.io/v1"
    rules = [
        {"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]},
        {"apiGroups": [""], "resources": ["nodes/proxy"], "verbs": ["get"]},
    ]
    ann = {"subjects": [{"kind": "User", "name": "ann"}]}
    async with Cluster(ClusterOptions(nodes=default_nodes(1))) as cluster:
        admin, user = cluster.client(), cluster.client("ann", ())
        simulated = await read_flows(admin)
        assert not simulated.recorded
        node = simulated.unrecorded[0].node
        assert list(simulated.gaps()) == [f"node {node} is not recorded: it is simulated"]
        assert not list(format_missing_flows(Snapshot(0, {}, flows=simulated)))
        monkeypatch.setattr(FlowsHandler, "_ask", ask)
        with pytest.raises(StatusError, match='cannot list resource "pods"'):
            await read_flows(user)
        for kind, rule in zip(("Role", "ClusterRole"), rules, strict=True):
            binding = manifest(rbac, f"{kind}Binding", "ann", roleRef={"kind": kind, "name": "ann"}, **ann)
            await apply(admin, manifest(rbac, kind, "ann", rules=[rule]), binding)
        await cluster.settle()
        assert {(one.source, one.destination) for one in (await read_flows(admin)).flows} == {(WEB, DB), (DB, None)}
        assert {(one.source, one.destination) for one in (await read_flows(user)).flows} == {(WEB, None)}
        for request in (read_flows(user, "kube-public"), user.call("GET", f"/api/v1/nodes/{node}/proxy/flows")):
            with pytest.raises(StatusError, match='cannot list resource "pods"'):
                await request
