"""Controllers and a scheduler that lose their leases beside a running API server."""

import asyncio

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.wiring.controlplane import control_plane_stages
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client.leaderelection import LeaderElector, LeadershipLostError, LeaseSettings
from sextant._shared.kube.client.resources import CONFIGMAPS, LEASES, NODES, PODS, REPLICASETS
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.controllers.context import ControllersConfig
from sextant._systems.kubernetes.controllers.manager import ControllerManager
from sextant._systems.kubernetes.scheduler.config.file import read_configuration
from sextant._systems.kubernetes.scheduler.server import Scheduler, SchedulerConfig
from tests.support.apiservers import CLOCK, bare_cluster
from tests.support.waits import becomes, until

LEASE = LeaseSettings("kube-system", "lock", "us", retry_seconds=0.05)
POD = {"containers": [{"name": "c", "image": "i"}]}


@pytest.fixture
async def client():
    async with bare_cluster(("serviceaccount-controller",)) as cluster:
        yield cluster.client()


async def hand_over(client, lease, holder):
    await client.patch(LEASES, lease, {"spec": {"holderIdentity": holder, "leaseDurationSeconds": 600}}, "kube-system")


async def test_controllers_stop_with_their_lease_and_work_again_with_the_next(client, caplog):
    async def count():
        return len((await client.list(PODS, "default"))["items"])

    labels = {"app": "a"}
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": POD}}
    await client.create(REPLICASETS, {"metadata": {"name": "a"}, "spec": spec}, "default")
    config = ControllersConfig(("replicaset-controller",), rejoins_election=True)
    async with running({"controllers": ControllerManager(client, config, lease=LEASE)}):
        await becomes(count, 1)
        await hand_over(client, "lock", "another")
        await until(lambda: "waiting to lead again" in caplog.text)
        await client.patch(REPLICASETS, "a", {"spec": {"replicas": 3}}, "default")
        await CLOCK.sleep(0.3)
        assert await count() == 1
        await hand_over(client, "lock", "")
        await becomes(count, 3)


async def test_all_controllers_start_a_second_term(client, caplog):
    manager = ControllerManager(client, ControllersConfig(rejoins_election=True), lease=LEASE)
    async with running({"controllers": manager}):
        await manager.informers.wait_synced()
        first = dict(manager.controllers)
        await hand_over(client, "lock", "another")
        await until(lambda: "waiting to lead again" in caplog.text)
        await hand_over(client, "lock", "")
        await until(lambda: manager.controllers)
        await manager.informers.wait_synced()
        assert [name for name, controller in manager.controllers.items() if controller is not first[name]] == [*first]


async def test_a_controller_manager_of_its_own_still_ends_with_its_lease(client):
    manager = ControllerManager(client, ControllersConfig(("replicaset-controller",)), lease=LEASE)

    async def lose():
        async with running({"controllers": manager}):
            await manager.informers.wait_synced()
            await hand_over(client, "lock", "another")
            await asyncio.Event().wait()

    with pytest.raises(LeadershipLostError):
        await lose()


async def test_the_scheduler_stops_with_its_lease_and_works_again_with_the_next(client, caplog, tmp_path):
    async def create(name):
        await client.create(PODS, {"metadata": {"name": name}, "spec": POD | {"tolerations": [anywhere]}}, "default")

    async def node_of(name):
        return (await client.get(PODS, name, "default"))["spec"].get("nodeName")

    anywhere, room = {"operator": "Exists"}, {"cpu": "1", "memory": "1Gi", "pods": "10"}
    await client.create(NODES, {"metadata": {"name": "n"}, "status": {"capacity": room, "allocatable": room}})
    (file := tmp_path / "scheduler.yaml").write_text(
        "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n"
        "leaderElection: {retryPeriod: 50ms}\n"
    )
    config = SchedulerConfig(configuration=read_configuration(file), leader_elect=True, rejoins_election=True)
    async with running({"scheduler": Scheduler(client, config)}):
        await create("first")
        await becomes(lambda: node_of("first"), "n")
        await hand_over(client, "kube-scheduler", "another")
        await until(lambda: "waiting to lead again" in caplog.text)
        await create("second")
        await CLOCK.sleep(0.3)
        assert await node_of("second") is None
        await hand_over(client, "kube-scheduler", "")
        await becomes(lambda: node_of("second"), "n")


async def test_a_leader_past_its_deadline_sends_no_write_before_it_notices(client):
    elector = LeaderElector(client, LeaseSettings("kube-system", "lock", "us", 15, 0.02, 0.01))
    await elector.acquire()  # without renewals, as in a stalled process
    await CLOCK.sleep(0.03)
    fenced = elector.fenced(client)
    with pytest.raises(TransportError, match="does not hold lease 'lock'"):
        await fenced.create(CONFIGMAPS, {"metadata": {"name": "late"}}, "default")
    assert (await fenced.list(CONFIGMAPS, "default"))["items"] == []


def test_the_control_plane_keeps_its_api_server_when_a_lease_is_lost(tmp_path):
    stages = control_plane_stages(Layout(tmp_path).create(), ClusterSettings(node=False), "etcd://127.0.0.1:2379")
    configs = stages[1]()
    assert [(configs[name].leader_elect, configs[name].rejoins_election) for name in ("controllers", "scheduler")] == [
        (True, True)
    ] * 2
