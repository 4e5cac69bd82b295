"""Node-pressure eviction: thresholds, ranking, admission and allocatable, then the agent with made-up signals."""

from unittest.mock import AsyncMock

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.wiring.nodeconfig import kubelet_configuration
from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.kinds.docker_annotations import KEEP_FILES
from sextant._systems.kubernetes.node.eviction.ranking import PodUsage, pressure_rejection, rank
from sextant._systems.kubernetes.node.kubeletconfig import read_kubelet_configuration
from sextant._systems.kubernetes.node.machine.capacity import NodeCapacity
from sextant._systems.kubernetes.node.pod.ignored import refused_fields
from sextant._systems.kubernetes.node.thresholds import Observation, PressureTracker
from sextant._tools.testkit.fake_cri import CallError

MI, GI = 1 << 20, 1 << 30


@pytest.fixture
def configured(tmp_path):
    def read(text):
        (tmp_path / "kubelet.yaml").write_text(text)
        return read_kubelet_configuration(tmp_path / "kubelet.yaml")

    return read


@pytest.fixture
def signals(monkeypatch):
    readings = {}
    monkeypatch.setattr(NodeCapacity, "observe", lambda *_: dict(readings))
    return readings


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", "memory.available nodefs.available nodefs.inodesFree imagefs.available imagefs.inodesFree"),
        ("evictionHard: {pid.available: 100}", "pid.available"),
        ("evictionHard: {}", ""),
        (
            "{mergeDefaultEvictionSettings: true, evictionHard: {imagefs.available: 0%, nodefs.available: 100%}}",
            "memory.available nodefs.inodesFree imagefs.inodesFree",
        ),
    ],
)
def test_hard_thresholds_replace_the_defaults_unless_merged(configured, text, expected):
    assert [threshold.signal for threshold in configured(text).thresholds] == expected.split()


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("evictionHard: {memory.free: 1Gi}", "unsupported eviction signal memory.free"),
        ("evictionHard: {memory.available: '0'}", "must be positive"),
        ("evictionHard: {memory.available: -1Gi}", "negative"),
        ("evictionHard: {memory.available: lots}", "quantit"),
        ("evictionHard: {nodefs.available: 101%}", "between"),
        ("evictionHard: {nodefs.available: nan%}", "between"),
        ("evictionSoft: {memory.available: 1Gi}", "grace period must be specified"),
        ("evictionPressureTransitionPeriod: soon", "invalid duration"),
        ("kubeReserved: {gpu: 1}", "kubeReserved"),
        ("systemReserved: {cpu: -1}", "negative"),
        ("enforceNodeAllocatable: [kube-reserved]", "enforceNodeAllocatable"),
        ("containerLogMaxFiles: 1", "containerLogMaxFiles"),
        ("staticPodPath: /etc", "not supported: staticPodPath"),
    ],
)
def test_bad_settings_are_refused(configured, text, complaint):
    with pytest.raises(ConfigError, match=complaint):
        configured(text)


def test_only_default_percentages_are_capped_on_a_large_disk(configured):
    large = {"nodefs.available": Observation(20 * GI, 1000 * GI)}
    assert not PressureTracker(configured("").thresholds, 0).update(large, 0)
    assert PressureTracker(configured("evictionHard: {nodefs.available: 10%}").thresholds, 0).update(large, 0)


def test_grace_period_minimum_reclaim_and_transition_period(configured):
    config = configured("""
        evictionHard: {}
        evictionSoft: {memory.available: 100}
        evictionSoftGracePeriod: {memory.available: 30s}
        evictionMinimumReclaim: {memory.available: 5%}
    """)
    tracker = PressureTracker(config.thresholds, 300)
    steps = [(0, 100), (10, 99), (20, 120), (30, 99), (60, 99), (70, 149), (80, 150), (369, 150), (370, 150)]
    seen = [
        (len(tracker.update({"memory.available": Observation(available, 1000)}, now)), len(tracker.conditions))
        for now, available in steps
    ]
    assert seen == [(0, 0), (0, 1), (0, 1), (0, 1), (1, 1), (1, 1), (0, 1), (0, 1), (0, 0)]


def pod(name, request=0, priority=0, quality="Burstable", **spec):
    containers = [{"name": "c", "resources": {"requests": {"memory": str(request)}}}]
    spec = {"priority": priority, "containers": containers, **spec}
    return {"metadata": {"uid": name}, "spec": spec, "status": {"qosClass": quality}}


@pytest.mark.parametrize(
    ("resource", "order"),
    [("memory", "far-over over important within unstarted"), ("pids", "within over far-over important unstarted")],
)
def test_ranking(resource, order):
    used = {"within": 900, "over": 500, "far-over": 300, "important": 999, "critical": 999}
    pods = [pod("unstarted"), pod("within", 1000), pod("important", 0, 5), pod("over", 400), pod("far-over")]
    ranked = rank(
        [*pods, pod("critical", 0, 2_000_000_000)], resource, {name: PodUsage(total) for name, total in used.items()}
    )
    assert [found["metadata"]["uid"] for found in ranked] == order.split()


@pytest.mark.parametrize(
    ("candidate", "conditions", "is_admitted"),
    [
        (pod("p"), ["MemoryPressure"], True),
        (pod("p", quality="BestEffort"), ["MemoryPressure"], False),
        (pod("p", quality="BestEffort", tolerations=[{"operator": "Exists"}]), ["MemoryPressure"], True),
        (pod("p"), ["MemoryPressure", "PIDPressure"], False),
        (pod("p", priority=2_000_000_000), ["DiskPressure"], True),
    ],
)
def test_admission_under_pressure(candidate, conditions, is_admitted):
    assert (pressure_rejection(candidate, conditions) is None) == is_admitted


def test_allocatable_is_capacity_less_reserves_and_hard_thresholds(configured, tmp_path):
    config = configured("{kubeReserved: {memory: 200Mi, cpu: 100m}, systemReserved: {memory: 50Mi}}")
    node = NodeCapacity(config, tmp_path, None)
    capacity, allocatable = node.capacity(), node.allocatable()
    assert (capacity["memory"] - allocatable["memory"], capacity["cpu"] - allocatable["cpu"]) == (350 * MI, 100)
    assert capacity["memory"] - node.unreserved()["memory"] == 250 * MI


@pytest.mark.parametrize("resource", ["memory", "pid"])
def test_a_reserve_beyond_the_capacity_is_refused(configured, tmp_path, resource):
    NodeCapacity(configured(""), tmp_path, None).validate()
    with pytest.raises(ConfigError, match=f"leave no {resource} for pods"):
        NodeCapacity(configured(f"systemReserved: {{{resource}: 600Ti}}"), tmp_path, None).validate()


def test_clusters_on_one_machine_share_no_cgroup(configured, tmp_path, monkeypatch):
    monkeypatch.setattr("sextant._cluster.wiring.nodeconfig.SYSTEM_DATA_DIR", tmp_path / "system")
    system, *others = (kubelet_configuration(Layout(tmp_path / name)).pods_cgroup for name in ("system", "a", "b"))
    assert (system, len({system, *others})) == ("/kubepods", 3)
    configured("cgroupRoot: /chosen")
    assert kubelet_configuration(Layout(tmp_path)).pods_cgroup == "/chosen/kubepods"


async def node_condition(world, kind):
    return world.condition((await world.client.get(r.NODES, "node-1"))["status"], kind)


async def until_condition(world, kind, wanted):
    async def is_so():
        return await node_condition(world, kind) == wanted

    await world.until(is_so)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("signal", "kind", "resource", "stats"),
    [
        ("memory.available", "MemoryPressure", "memory", {"memory": {"workingSetBytes": {"value": GI}}}),
        ("nodefs.available", "DiskPressure", "ephemeral-storage", {"writableLayer": {"usedBytes": {"value": GI}}}),
        ("nodefs.inodesFree", "DiskPressure", "inodes", {"writableLayer": {"inodesUsed": {"value": 9000}}}),
        ("pid.available", "PIDPressure", "pids", {"process": {"processCount": {"value": 9000}}}),
    ],
)
@pytest.mark.long(but_every=4)
async def test_the_greedy_pod_is_evicted_without_the_api(
    world, signals, configured, monkeypatch, signal, kind, resource, stats
):
    # Writable layers count towards nodefs only if the images are on the node's disk, and /tmp can be a disk of its own.
    images = {"fsId": {"mountpoint": str(world.directory)}}
    monkeypatch.setattr(
        "sextant._systems.kubernetes.node.cri.CRIClient.image_file_system", AsyncMock(return_value=images)
    )
    await world.start(configured(f"{{evictionHard: {{{signal}: 1Ki}}, evictionPressureTransitionPeriod: 20s}}"))
    for name in ("modest", "greedy"):
        made = await world.create(world.pod_of(name, world.container(name), volumes=[{"name": "v", "emptyDir": {}}]))
        await world.until_ready(name)
    world.runtime.stats["greedy"] = stats
    world.take_api_away()
    signals[signal] = Observation(0, GI)
    await world.until(lambda: not world.runtime.named("greedy"), 30)
    signals[signal] = Observation(GI, GI)
    world.bring_api_back()
    status = await world.until_phase("greedy", "Failed")
    assert status["reason"] == "Evicted"
    assert status["message"].startswith(f"The node was low on resource: {resource}. Threshold quantity: ")
    assert world.condition(status, "DisruptionTarget") == "True"
    assert not (world.directory / "pods" / made["metadata"]["uid"]).exists()
    await until_condition(world, kind, "True")
    await world.create(world.pod_of("late"))
    assert (await world.until_phase("late", "Failed"))["message"].endswith(f"The node had condition: [{kind}]. ")
    await until_condition(world, kind, "False")
    assert world.running("modest")


@pytest.mark.parametrize("signal", ["nodefs.available", "imagefs.available"])
@pytest.mark.long(but_every=2)
async def test_only_a_pod_that_fills_the_disk_is_evicted(world, signals, monkeypatch, signal):
    images = {"fsId": {"mountpoint": str(world.directory)}}
    monkeypatch.setattr(
        "sextant._systems.kubernetes.node.cri.CRIClient.image_file_system", AsyncMock(return_value=images)
    )
    signals[signal] = Observation(3 * GI, 500 * GI)
    await world.start()
    for name in ("modest", "greedy"):
        world.runtime.stats[name] = {"writableLayer": {"usedBytes": {"value": 50 * MI}}}
        await world.create(world.pod_of(name, world.container(name)))
        await world.until_ready(name)
    assert await node_condition(world, "DiskPressure") == "False"

    world.runtime.stats["greedy"] = {"writableLayer": {"usedBytes": {"value": 2 * GI}}}
    signals[signal] = Observation(GI, 500 * GI)
    assert (await world.until_phase("greedy", "Failed"))["reason"] == "Evicted"

    signals[signal] = Observation(0, 500 * GI)
    await world.pass_time(10)
    assert world.running("modest")


async def test_a_nearly_full_disk_is_under_pressure_whoever_filled_it(world, signals):
    signals["nodefs.available"] = Observation(400 * MI, 500 * GI)
    await world.start()
    await until_condition(world, "DiskPressure", "True")


@pytest.mark.slow
async def test_a_pod_whose_files_are_kept_is_evicted_only_for_growing(world, signals):
    world.runtime.stats["main"] = {"writableLayer": {"usedBytes": {"value": 4 * GI}}}
    pod = world.pod_of("web")
    pod["metadata"]["annotations"] = {KEEP_FILES: "main"}
    await world.start()
    await world.create(pod)
    await world.until_ready("web")
    signals["imagefs.available"] = Observation(3 * GI, 500 * GI)
    await world.pass_time(10)
    assert world.running("main")

    world.runtime.stats["main"] = {"writableLayer": {"usedBytes": {"value": 6 * GI}}}
    signals["imagefs.available"] = Observation(GI, 500 * GI)
    assert (await world.until_phase("web", "Failed"))["reason"] == "Evicted"


@pytest.mark.slow
async def test_images_are_reclaimed_though_pods_cannot_be_measured(world, signals, monkeypatch):
    remove_unused = AsyncMock()
    monkeypatch.setattr("sextant._systems.kubernetes.node.cleanup.imagegc.ImageGCManager.remove_unused", remove_unused)
    monkeypatch.setattr(
        "sextant._systems.kubernetes.node.eviction.manager.pod_usage", AsyncMock(side_effect=OSError("damaged"))
    )
    signals["imagefs.available"] = Observation(0, 500 * GI)
    await world.start()
    await world.until(lambda: remove_unused.await_count, 10)


@pytest.mark.slow
async def test_finished_pods_are_reclaimed_before_any_is_evicted(world, monkeypatch):
    def observe(*_):
        return {"nodefs.available": Observation(0 if is_full and world.runtime.named("job") else GI, GI)}

    is_full = False
    monkeypatch.setattr(NodeCapacity, "observe", observe)
    world.runtime.outcomes = {"job": [0]}
    await world.start()
    await world.create(world.pod_of("web"))
    await world.create(world.pod_of("job", world.container("job"), restartPolicy="Never"))
    await world.until_ready("web")
    await world.until_phase("job", "Succeeded")
    await world.pass_time(2)
    before = await world.status("job")
    is_full = True
    await world.until(lambda: not world.runtime.named("job"), 30)
    await world.kill()
    await world.start()
    await world.pass_time(5)
    assert await world.status("job") == before
    assert world.running("main")


@pytest.mark.slow
async def test_pods_that_the_runtime_cannot_start_show_on_the_node(world):
    world.runtime.failures["RunPodSandbox"] = [CallError("INTERNAL", "pod monitor: it died at once")] * 100
    await world.start()
    await world.create(world.pod_of("web"))
    await until_condition(world, "PodsStuck", "True")
    world.runtime.failures.clear()
    await until_condition(world, "PodsStuck", "False")


@pytest.mark.slow
async def test_ignored_fields_are_warned_about(world):
    await world.start()
    await world.create(world.pod_of("web", securityContext={"seLinuxOptions": {"level": "s0"}}))
    await world.until_told("web", "UnsupportedField", "This node ignores spec.securityContext.seLinuxOptions")


@pytest.mark.slow
async def test_on_a_machine_with_selinux_a_pod_does_not_start_without_its_label(world, monkeypatch, tmp_path):
    monkeypatch.setattr("sextant._systems.kubernetes.node.agent._SELINUX", tmp_path)
    await world.start()
    await world.create(world.pod_of("web", securityContext={"seLinuxOptions": {"level": "s0"}}))
    message = "Error: this node cannot apply spec.securityContext.seLinuxOptions: remove that from the pod"
    await world.until_told("web", "Failed", message)
    assert not world.running("web")


def test_only_what_changes_a_result_is_refused():
    container = {"name": "c", "securityContext": {"seLinuxOptions": {"type": "spc_t"}}}
    spec = {"containers": [container], "volumes": [{"name": "v", "emptyDir": {"medium": "HugePages-2Mi"}}]}
    assert list(refused_fields({"spec": spec}, has_selinux=True)) == ["spec.volumes[v].emptyDir.medium"]


@pytest.mark.slow
async def test_a_pod_with_resource_claims_is_told_that_the_node_has_no_drivers(world):
    await world.start()
    await world.create(world.pod_of("web", resourceClaims=[{"name": "gpu", "resourceClaimName": "gpu"}]))
    text = "Sextant's nodes run no drivers for resource claims"
    await world.until_told("web", "FailedPrepareDynamicResources", text)
    assert not world.runtime.sandboxes


@pytest.mark.slow
async def test_a_run_stopped_for_a_new_image_is_followed_across_a_restart_of_the_node(world):
    await world.start()
    await world.create(world.pod_of("web", restartPolicy="Never"))
    await world.until_ready("web")
    world.runtime.failures["CreateContainer"] = [CallError("INTERNAL", "not now")] * 100
    (container,) = (await world.pod("web"))["spec"]["containers"]
    await world.client.patch(r.PODS, "web", {"spec": {"containers": [{**container, "image": "busybox:2"}]}}, "default")
    await world.until(lambda: not world.running("main"))
    await world.kill()
    world.runtime.failures.clear()
    await world.start()
    await world.until(lambda: world.running("main"), 60)


def test_the_limits_of_a_cgroup_above_the_nodes_own_cap_its_capacity(configured, tmp_path):
    for path, memory, pids in (("chosen", 64 * MI, 500), ("chosen/own", "max", "max")):
        (tmp_path / path).mkdir()
        files = {"memory.max": memory, "pids.max": pids, "memory.current": 0, "pids.current": 0}
        for name, value in (files | {"memory.stat": "anon 0", "cpu.stat": "usage_usec 0"}).items():
            (tmp_path / path / name).write_text(f"{value}\n")
    (tmp_path / "cgroup.controllers").write_text("cpu memory pids\n")
    capacity = NodeCapacity(configured("cgroupRoot: /chosen/own"), tmp_path, CgroupTree(tmp_path)).capacity()
    assert (capacity["memory"], capacity["pid"]) == (64 * MI, 500)
