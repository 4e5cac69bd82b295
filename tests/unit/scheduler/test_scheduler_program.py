"""The program kube-scheduler: its flags, its port, and two instances of it in a cluster where much goes wrong.

``SEXTANT_EFFORT`` is the number of leaders that are killed.
"""

import asyncio
import itertools
import random
import sys
from dataclasses import replace

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery.meta import key_of
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.cache.informer import EventHandler, SharedInformer, last_state
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import ClientConfig
from sextant._shared.kube.client.resources import (
    CLUSTERROLEBINDINGS,
    LEASES,
    NODES,
    PODS,
    PRIORITYCLASSES,
    SCHEDULERPROFILES,
    SERVICEACCOUNTS,
)
from sextant._systems.kubernetes.scheduler.config.file import API_VERSION, FILE_KIND, LeaderElection, read_configuration
from sextant._systems.kubernetes.scheduler.explain.cluster_snapshot import take_snapshot
from sextant._systems.kubernetes.scheduler.plugins.topology_spread import HOSTNAME
from sextant._systems.kubernetes.scheduler.program.flags import kube_scheduler
from sextant._systems.kubernetes.scheduler.program.standalone import Standalone
from sextant._systems.kubernetes.scheduler.selectors import REQUIRED
from sextant._tools.simulation.cluster import Cluster
from sextant._tools.testkit.ports import free_port
from sextant._tools.testkit.scheduling.documents import node_document, register_node
from sextant._tools.testkit.scheduling.invariants import violations
from tests.support.effort import scaled
from tests.unit.scheduler.clusters import OPTIONS, add_node, bound, pod

KILLS = scaled(1)
HEAD = f"apiVersion: {API_VERSION}\nkind: {FILE_KIND}\n"
WITHOUT_SCHEDULER = replace(OPTIONS, scheduler=False, listen=True)


def test_flags_override_the_file_and_what_is_written_can_be_read(tmp_path):
    (tmp_path / "in").write_text(
        HEAD + "leaderElection: {leaseDuration: 1m, resourceName: mine}\nprofiles:\n- schedulerName: x\n", "utf-16"
    )
    assert (
        kube_scheduler(
            [
                f"--config={tmp_path}/in",
                "--leader-elect=false",
                "--leader-elect-resource-name",
                "other",
                "-v=2",
                f"--write-config-to={tmp_path}/out",
            ],
            None,
        )
        == 0
    )
    written = read_configuration(tmp_path / "out")
    assert written.leader_election == LeaderElection(leader_elect=False, lease_duration="1m", resource_name="other")
    assert written.profiles[0].scheduler_name == "x"


@pytest.mark.parametrize(
    ("flag", "text"),
    [
        ("--nope", "unknown flag: --nope"),
        ("--leader-elect=perhaps", "neither true nor false"),
        ("--leader-elect-lease-duration=1s", "renew deadline < lease duration"),
        ("--secure-port=70000", "between 0 and 65535"),
        ("--config=/absent.yaml", "absent.yaml"),
    ],
)
def test_wrong_flags(flag, text, capsys):
    assert kube_scheduler([flag], None) == 1
    assert text in capsys.readouterr().err


@pytest.mark.slow
async def test_the_port_explains_pods_and_guards_its_metrics():
    async with Cluster(WITHOUT_SCHEDULER) as cluster:
        client, port, systems = cluster.client(), free_port(), {}
        kube_scheduler(
            [f"--kubeconfig={cluster.kubeconfig}", f"--secure-port={port}"], lambda given, **_: systems.update(given)
        )
        await add_node(client, "a")
        await client.create(PODS, pod("p"))
        role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"}
        await client.create(
            CLUSTERROLEBINDINGS,
            {
                "metadata": {"name": "asker"},
                "roleRef": role,
                "subjects": [{"kind": "ServiceAccount", "name": "default", "namespace": "default"}],
            },
        )
        token = (await client.post_subresource(SERVICEACCOUNTS, "default", "token", {"spec": {}}, "default"))["status"][
            "token"
        ]
        asker = connect(ClientConfig(f"https://127.0.0.1:{port}", insecure=True, token=token))
        async with running({"scheduler": Standalone(systems["kube-scheduler"])}):
            await bound(client, "p")
            assert (await asker.transport.request("GET", "/healthz")).status == 200
            assert (await asker.transport.request("GET", "/metrics")).status in (401, 403)
            assert b"scheduler_pending_pods" in (await asker.request("GET", "/metrics")).body
            found = await asker.call("GET", SCHEDULERPROFILES.path("", "default-scheduler", "explain"), [("pod", "p")])
            assert found["verdicts"][0]["scores"]["TaintToleration"] == 300
            await asker.close()
        assert not (await client.get(LEASES, "kube-scheduler", "kube-system"))["spec"].get("holderIdentity")


RULE = {"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": {"app": "x"}}}
KINDS = {
    "above its capacity": {"cpu": "2500m"},
    "held twice": {"ports": [{"containerPort": 80, "hostPort": 80}]},
    "anti-affinity": {"labels": {"app": "x"}, "affinity": {"podAntiAffinity": {REQUIRED: [RULE]}}},
    "does not select": {"nodeSelector": {"pool": "1"}},
    "its affinity": {"affinity": {"podAffinity": {REQUIRED: [RULE]}}},
    "skew of 2": {
        "labels": {"app": "x"},
        "topologySpreadConstraints": [{**RULE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}],
    },
}
"""Pods, by what is wrong when two of them are alone on a plain node."""


@pytest.mark.parametrize("fault", KINDS)
def test_the_checker_finds_each_fault(fault):
    assert fault in violations(map(node_document, "ab"), [pod(name, nodeName="a", **KINDS[fault]) for name in "xy"])[0]


class Chaos:
    def __init__(self, client):
        self.client, self.chance, self.numbers = client, random.Random(1), itertools.count()
        self.nodes, self.pods, self.broken = {}, {}, []

    async def add_node(self):
        node = node_document(f"n{next(self.numbers)}", labels={"pool": self.chance.choice("12")})
        self.nodes[key_of(node)] = node
        await register_node(self.client, node)

    async def step(self):
        name, roll = f"p{next(self.numbers)}", self.chance.random()
        urgent = {"priorityClassName": "high"} if self.chance.random() < 0.1 else {}
        await self.client.create(PODS, pod(name, **self.chance.choice(list(KINDS.values())), **urgent))
        try:
            if roll < 0.4:
                await self.client.delete(
                    PODS, name if roll < 0.1 else self.chance.choice([name, *self.pods]), "default"
                )
            elif roll < 0.5:
                await self.client.post_subresource(
                    PODS, name, "binding", {"metadata": {"name": name}, "target": {"name": "elsewhere"}}, "default"
                )
            elif roll < 0.6:
                await self.add_node()
                await self.client.delete(NODES, gone := self.chance.choice(list(self.nodes)))
                del self.nodes[gone]
        except StatusError as error:
            if error.code not in (404, 409):
                raise

    def changed(self, old, new):
        """Every binding is checked, in the store's order."""
        self.pods[new["metadata"]["name"]] = new
        if node := self.nodes.get(new["spec"].get("nodeName")):
            self.broken += violations([node], self.pods.values(), undisturbed=False)

    async def starved(self):
        async with take_snapshot(self.client) as picture:
            return [one.name for one in picture.waiting.values() if (await picture.placer.place(one)).decision.node]


@pytest.mark.timeout(180 + 120 * KILLS)
@pytest.mark.long
async def test_no_rule_breaks_and_no_pod_starves_in_chaos():
    async def start():
        election = (
            "--leader-elect-lease-duration=5m",
            "--leader-elect-renew-deadline=4m",
            "--leader-elect-retry-period=500ms",
        )
        instances.append(
            await asyncio.create_subprocess_exec(
                sys.executable,
                "-m",
                "sextant",
                "run",
                "kube-scheduler",
                f"--kubeconfig={cluster.kubeconfig}",
                "--secure-port=0",
                *election,
            )
        )

    async def kill():
        instances[0].kill()
        await instances.pop(0).wait()

    async with Cluster(WITHOUT_SCHEDULER) as cluster, asyncio.TaskGroup() as group:
        chaos, instances = Chaos(client := cluster.client()), []
        informer = SharedInformer(client, PODS)
        informer.add_handler(
            EventHandler(
                on_update=chaos.changed,
                on_delete=lambda gone: chaos.pods.pop(last_state(gone)["metadata"]["name"], None),
            )
        )
        following = group.create_task(informer.run())
        await client.create(PRIORITYCLASSES, {"metadata": {"name": "high"}, "value": 1000})
        for _ in range(12):
            await chaos.add_node()
        try:
            await start()
            for leader in range(KILLS + 1):
                await client.create(PODS, pod(f"probe{leader}", "0", memory="0"))
                await bound(client, f"probe{leader}")
                if leader < KILLS:
                    await start()
                for _ in range(60):
                    await chaos.step()
                if leader < KILLS:
                    await kill()
                    # in place of its expiry: a short lease would also be lost by a leader on a busy machine
                    await client.patch(LEASES, "kube-scheduler", {"spec": {"holderIdentity": ""}}, "kube-system")
            async with asyncio.timeout(120):
                while await chaos.starved():
                    await SystemClock().sleep(0.5)
        finally:
            following.cancel()
            while instances:
                await kill()
    assert chaos.broken == []
    assert sum(one["spec"].get("nodeName") in chaos.nodes for one in chaos.pods.values()) >= 12
