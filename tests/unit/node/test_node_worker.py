"""Pod workers: from the API to a runtime and back, against a real API server and a runtime without containers."""

import json
import time
from typing import Any

import pytest

from sextant._shared.kube.client import resources as r
from sextant._systems.kubernetes.node.cri import CRIClient, CRIError
from sextant._systems.kubernetes.node.lifecycle.faults import is_node_fault
from sextant._tools.testkit.fake_cri import CallError

pytestmark = pytest.mark.slow

World = Any


def started_names(world: World) -> list[str]:
    return [one.name for one in sorted(world.runtime.containers.values(), key=lambda one: int(one.id[1:]))]


async def test_a_pod_comes_to_run(world: World) -> None:
    await world.start()
    await world.create(world.pod_of("web"))
    status = await world.until_ready("web")
    assert status["phase"] == "Running"
    assert status["podIP"].startswith("10.99.")
    assert status["hostIP"] == "127.0.0.1"
    (one,) = status["containerStatuses"]
    assert one["state"]["running"]["startedAt"]
    assert (one["ready"], one["started"], one["restartCount"]) == (True, True, 0)
    kinds = ("Initialized", "ContainersReady", "PodScheduled", "PodReadyToStartContainers")
    assert {world.condition(status, kind) for kind in kinds} == {"True"}

    async def told() -> bool:
        return [reason for reason, _ in await world.events("web")] == ["Pulling", "Pulled", "Created", "Started"]

    await world.until(told)


async def test_init_containers_and_sidecars_start_in_their_order(world: World) -> None:
    world.runtime.outcomes = {"first": [0], "second": [0]}
    await world.start()
    inits = [world.container("first"), world.container("side", restartPolicy="Always"), world.container("second")]
    await world.create(world.pod_of("web", initContainers=inits))
    status = await world.until_ready("web")
    assert started_names(world) == ["first", "side", "second", "main"]
    assert [one["name"] for one in status["initContainerStatuses"]] == ["first", "side", "second"]
    assert [one["ready"] for one in status["initContainerStatuses"]] == [True, True, True]


@pytest.mark.parametrize(
    ("policy", "codes", "phase", "restarts"),
    [
        ("Never", [0], "Succeeded", 0),
        ("Never", [3], "Failed", 0),
        ("OnFailure", [0], "Succeeded", 0),
        ("OnFailure", [1, 1, 0], "Succeeded", 2),
    ],
)
async def test_restart_policies_end_in_their_phases(
    world: World, policy: str, codes: list[int], phase: str, restarts: int
) -> None:
    world.runtime.outcomes = {"main": list(codes)}
    await world.start()
    await world.create(world.pod_of("job", restartPolicy=policy))
    status = await world.until_phase("job", phase)
    (one,) = status["containerStatuses"]
    assert one["state"]["terminated"]["exitCode"] == codes[-1]
    assert one["restartCount"] == restarts
    assert world.condition(status, "Ready") == "False"
    await world.until(lambda: all(box.state == "SANDBOX_NOTREADY" for box in world.runtime.sandboxes.values()))


async def test_a_crashing_container_backs_off(world: World) -> None:
    world.runtime.outcomes = {"main": [1, 1, 1, 1]}
    await world.start()
    await world.create(world.pod_of("crash"))
    waiting = await world.until_waiting("crash", "CrashLoopBackOff")
    uid = (await world.pod("crash"))["metadata"]["uid"]
    text = "restarting failed container=main pod=crash_default({uid})"
    assert waiting["message"] == f"back-off 10s {text}".format(uid=uid)
    (one,) = (await world.status("crash"))["containerStatuses"]
    assert one["lastState"]["terminated"]["exitCode"] == 1
    before = world.clock.now()
    await world.until(lambda: world.running("main"))
    runs = world.runtime.named("main")
    assert world.clock.now() - before >= 20 + 40 - 12
    (one,) = (await world.until_ready("crash"))["containerStatuses"]
    assert (one["restartCount"], one["lastState"]["terminated"]["exitCode"]) == (4, 1)
    assert len(runs) <= 3, "dead runs beyond the previous one are removed"
    await world.until_told("crash", "BackOff", f"Back-off restarting failed container main in pod crash_default({uid})")


async def test_out_of_memory_is_told(world: World) -> None:
    await world.start()
    await world.create(world.pod_of("big", restartPolicy="Never"))
    await world.until_ready("big")
    world.runtime.exit(world.running("main"), 137, "OOMKilled")
    (one,) = (await world.until_phase("big", "Failed"))["containerStatuses"]
    assert one["state"]["terminated"]["reason"] == "OOMKilled"


async def test_an_image_that_cannot_be_pulled(world: World) -> None:
    world.runtime.pullable = lambda name: name != "gone:1"
    await world.start()
    await world.create(world.pod_of("pod", world.container("main", image="gone:1"), world.container("other")))
    await world.until_told("pod", "Failed", "Error: ErrImagePull")
    waiting = await world.until_waiting("pod", "ImagePullBackOff")
    assert waiting["message"].startswith('Back-off pulling image "gone:1": ErrImagePull: ')
    assert world.running("other"), "the other container does not wait"
    world.runtime.pullable = lambda _name: True
    await world.until_ready("pod")
    reasons = [reason for reason, _ in await world.events("pod")]
    assert {"Pulling", "Failed", "BackOff", "Pulled"} <= set(reasons)


async def test_events_tell_how_the_image_came(world: World) -> None:
    world.runtime.pull_seconds = 2.0
    await world.start()
    await world.create(world.pod_of("a"))
    await world.until_ready("a")
    await world.create(world.pod_of("b"))
    await world.until_ready("b")
    (pulled,) = [text for reason, text in await world.events("a") if reason == "Pulled"]
    assert pulled.startswith('Successfully pulled image "busybox:1" in 2.')
    await world.until_told("b", "Pulled", 'Container image "busybox:1" already present on machine')


async def test_variables_that_are_not_utf8_are_named_in_an_event(world: World) -> None:
    await world.start()
    data = {"BINARY": "Yf9i", "TEXT": "77+9"}  # a, 0xFF, b; and U+FFFD itself
    await world.client.create(r.SECRETS, {"metadata": {"name": "s", "namespace": "default"}, "data": data})
    sources = {"envFrom": [{"secretRef": {"name": "s"}}], "env": [{"name": "COPY", "value": "$(BINARY)"}]}
    await world.create(world.pod_of("pod", world.container("main", **sources)))
    await world.until_ready("pod")
    assert {"key": "COPY", "value": "a\ufffdb"} in world.running("main").config["envs"]
    message = "Bytes that are not UTF-8 became U+FFFD in BINARY, COPY: mount such data as a volume"
    await world.until_told("pod", "InvalidEnvironmentVariableValues", message)


async def test_a_missing_config_map_holds_the_container_until_it_is_there(world: World) -> None:
    await world.start()
    env = [{"name": "A", "valueFrom": {"configMapKeyRef": {"name": "settings", "key": "a"}}}]
    await world.create(world.pod_of("pod", world.container("main", env=env)))
    waiting = await world.until_waiting("pod", "CreateContainerConfigError")
    assert waiting["message"] == 'configmap "settings" not found'
    await world.client.create(
        r.CONFIGMAPS, {"metadata": {"name": "settings", "namespace": "default"}, "data": {"a": "1"}}
    )
    await world.until_ready("pod")
    envs = {one["key"]: one["value"] for one in world.running("main").config["envs"]}
    assert envs["A"] == "1"


async def test_a_missing_volume_source_is_an_event(world: World) -> None:
    await world.start()
    volumes = [{"name": "v", "secret": {"secretName": "s"}}]
    mounts = [{"name": "v", "mountPath": "/v"}]
    await world.create(world.pod_of("pod", world.container("main", volumeMounts=mounts), volumes=volumes))
    await world.until_waiting("pod", "ContainerCreating")

    async def told() -> bool:
        wanted = ("FailedMount", 'MountVolume.SetUp failed for volume "v" : secret "s" not found')
        return wanted in await world.events("pod")

    await world.until(told)
    assert not world.runtime.sandboxes, "volumes come before the sandbox"
    await world.client.create(r.SECRETS, {"metadata": {"name": "s", "namespace": "default"}})
    await world.until_ready("pod")


async def test_root_is_refused_where_the_pod_says_so(world: World) -> None:
    world.runtime.images = {"busybox:1", "app:1"}
    world.runtime.users = {"app:1": "1000"}
    await world.start()
    strict = {"runAsNonRoot": True}
    await world.create(world.pod_of("rooted", securityContext=strict))
    waiting = await world.until_waiting("rooted", "CreateContainerConfigError")
    assert "image will run as root" in waiting["message"]
    await world.create(world.pod_of("user", world.container("main", image="app:1"), securityContext=strict))
    await world.until_ready("user")


async def test_deletion_takes_the_object_away_last(world: World) -> None:
    await world.start()
    await world.create(
        world.pod_of(
            "web",
            world.container("a"),
            initContainers=[
                world.container("s1", restartPolicy="Always"),
                world.container("s2", restartPolicy="Always"),
            ],
        )
    )
    await world.until_ready("web")
    volumes = world.directory / "pods"
    world.runtime.stop_seconds = {"a": 5.0, "s2": 2.0, "s1": 1.0}
    ended: list[str] = []

    async def note(method: str) -> None:
        if method == "StopPodSandbox":
            runs = sorted(world.runtime.containers.values(), key=lambda one: one.finished)
            ended.extend(one.name for one in runs)

    world.runtime.after = note
    await world.delete("web")
    await world.pass_time(2)
    assert await world.exists("web"), "the object stays while a container runs"
    await world.until_gone("web")
    assert ended[:3] == ["a", "s2", "s1"]
    assert not world.runtime.sandboxes
    assert not list(volumes.glob("*"))
    assert not list((world.directory / "logs").glob("*"))
    reasons = [text for reason, text in await world.events("web") if reason == "Killing"]
    assert sorted(reasons) == ["Stopping container a", "Stopping container s1", "Stopping container s2"]


async def test_a_force_deletion_does_not_wait_for_the_grace_period(world: World) -> None:
    await world.start()
    await world.create(world.pod_of("web", terminationGracePeriodSeconds=300))
    await world.until_ready("web")
    world.runtime.stop_seconds = {"main": 500.0}
    await world.delete("web", grace=0)
    assert not await world.exists("web")
    before = world.clock.monotonic()
    await world.until(lambda: not world.runtime.sandboxes)
    assert world.clock.monotonic() - before < 10


async def test_a_shorter_grace_period_counts_while_the_pod_ends(world: World) -> None:
    await world.start()
    await world.create(world.pod_of("web", terminationGracePeriodSeconds=500))
    await world.until_ready("web")
    world.runtime.stop_seconds = {"main": 1000.0}
    await world.delete("web")
    await world.pass_time(5)
    before = world.clock.monotonic()
    await world.delete("web", grace=3)
    await world.until_gone("web")
    assert world.clock.monotonic() - before < 400


async def test_a_pod_is_deleted_while_its_image_is_pulled(world: World) -> None:
    world.runtime.pull_seconds = 10_000.0
    await world.start()
    await world.create(world.pod_of("slow"))
    await world.until(lambda: "PullImage" in world.runtime.calls)
    before = world.clock.monotonic()
    await world.delete("slow")
    await world.until_gone("slow")
    assert world.clock.monotonic() - before < 400
    assert not world.runtime.sandboxes


async def test_a_pod_is_deleted_while_its_sandbox_is_made(world: World) -> None:
    world.runtime.hang = {"RunPodSandbox"}
    await world.start()
    await world.create(world.pod_of("slow"))
    await world.until(lambda: "RunPodSandbox" in world.runtime.calls)
    await world.delete("slow")
    await world.pass_time(2)
    assert await world.exists("slow")
    world.runtime.hang.clear()
    await world.until_gone("slow")
    assert not world.runtime.sandboxes


async def test_one_hung_pod_delays_neither_another_nor_the_lease(world: World) -> None:
    await world.start()
    await world.create(world.pod_of("hung"))
    await world.until_ready("hung")
    world.runtime.hang = {"ListContainers hung", "PodSandboxStatus hung", "ContainerStatus hung"}
    world.runtime.exit(world.running("main"), 1)
    await world.pass_time(1)
    renewed = (await world.client.get(r.LEASES, "node-1", "kube-node-lease"))["spec"]["renewTime"]
    await world.create(world.pod_of("fine", world.container("other")))
    await world.until_ready("fine", 30)
    await world.pass_time(15)
    lease = await world.client.get(r.LEASES, "node-1", "kube-node-lease")
    assert lease["spec"]["renewTime"] > renewed
    assert (await world.client.get(r.NODES, "node-1"))["status"]["conditions"][-1]["status"] == "True"


async def test_a_dead_sandbox_is_made_anew_and_init_runs_again(world: World) -> None:
    world.runtime.outcomes = {"setup": [0, 0]}
    await world.start()
    await world.create(world.pod_of("web", initContainers=[world.container("setup")]))
    first = await world.until_ready("web")
    (box,) = world.runtime.sandboxes.values()
    world.runtime.kill_sandbox(box)

    async def is_new() -> bool:
        status = await world.status("web")
        return status["podIP"] != first["podIP"] and world.condition(status, "Ready") == "True"

    await world.until(is_new)
    assert [one.config["metadata"]["attempt"] for one in world.runtime.named("setup")] == [0, 1]
    status = await world.status("web")
    assert status["containerStatuses"][0]["restartCount"] == 1
    assert status["containerStatuses"][0]["lastState"]["terminated"]["exitCode"] == 137


async def test_the_pod_of_a_docker_container_follows_its_address(world: World) -> None:
    await world.start()
    await world.create(world.pod_of("web", schedulerName="sextant-docker"))
    await world.until_ready("web")
    (box,) = world.runtime.sandboxes.values()

    async def is_reported() -> bool:
        status = await world.status("web")
        addresses = [entry["ip"] for entry in status.get("podIPs", ())]
        return (status.get("podIP", ""), addresses) == (box.address, box.address.split())

    for address in ("10.192.0.2", "", "10.192.16.2"):
        box.address = address
        await world.client.patch(r.PODS, "web", {"metadata": {"annotations": {"wake": address}}}, "default")
        await world.until(is_reported)


async def test_the_next_pod_of_a_name_waits_for_the_last_one(world: World) -> None:
    await world.start()
    await world.create(world.pod_of("web", world.container("old")))
    await world.until_ready("web")
    world.runtime.hang = {"StopContainer"}
    await world.delete("web", grace=0)
    await world.create(world.pod_of("web", world.container("new")))
    await world.pass_time(5)
    assert world.running("old")
    assert not world.running("new")
    world.runtime.hang.clear()
    await world.until_ready("web")
    assert [one.name for one in world.runtime.containers.values()] == ["new"]


async def test_what_the_node_cannot_hold_is_rejected(world: World) -> None:
    await world.start()
    huge = {"resources": {"requests": {"cpu": "1000"}}}
    await world.create(world.pod_of("huge", world.container("main", **huge)))
    status = await world.until_phase("huge", "Failed")
    assert status["reason"] == "OutOfcpu"
    assert status["message"].startswith("Pod was rejected: Node didn't have enough resource: cpu, requested: 1000000")
    await world.create(world.pod_of("elsewhere", nodeSelector={"disk": "ssd"}))
    assert (await world.until_phase("elsewhere", "Failed"))["reason"] == "NodeAffinity"
    port = [{"containerPort": 80, "hostPort": 8080}]
    await world.create(world.pod_of("first", world.container("main", ports=port)))
    await world.until_ready("first")
    await world.create(world.pod_of("second", world.container("main", ports=port)))
    assert (await world.until_phase("second", "Failed"))["reason"] == "NodePorts"
    assert len(world.runtime.sandboxes) == 1


async def test_a_force_deleted_pod_that_still_stops_leaves_its_port_and_resources_to_the_next(world: World) -> None:
    await world.start()
    allocatable = (await world.client.get(r.NODES, "node-1"))["status"]["allocatable"]
    wants = {"ports": [{"containerPort": 80, "hostPort": 8080}], "resources": {"requests": {"cpu": allocatable["cpu"]}}}
    await world.create(world.pod_of("first", world.container("old", **wants)))
    await world.until_ready("first")
    world.runtime.hang = {"StopContainer"}
    await world.delete("first", grace=0)
    await world.create(world.pod_of("second", world.container("new", **wants)))
    await world.until_ready("second")
    assert world.running("old")
    world.runtime.hang.clear()


async def test_a_deadline_ends_the_pod(world: World) -> None:
    await world.start()
    await world.create(world.pod_of("late", activeDeadlineSeconds=30))
    await world.until_ready("late")
    before = world.clock.monotonic()
    status = await world.until_phase("late", "Failed")
    assert 25 < world.clock.monotonic() - before < 40
    assert (status["reason"], status["containerStatuses"][0]["state"]["terminated"]["exitCode"]) == (
        "DeadlineExceeded",
        143,
    )


async def test_a_changed_image_starts_the_container_anew(world: World) -> None:
    await world.start()
    await world.create(world.pod_of("web", restartPolicy="Never"))
    await world.until_ready("web")
    patch = [{"op": "replace", "path": "/spec/containers/0/image", "value": "busybox:2"}]
    await world.client.patch(r.PODS, "web", patch, "default", content_type="application/json-patch+json")
    await world.until(lambda: len(world.runtime.named("main")) == 2)

    async def restarted() -> bool:
        return (await world.status("web"))["containerStatuses"][0]["restartCount"] == 1

    await world.until(restarted)


async def test_a_pod_stays_ready_while_its_image_is_swapped_for_one_that_is_present(world: World) -> None:
    async def restarted() -> bool:
        return (await world.status("web"))["containerStatuses"][0]["restartCount"] == 1

    await world.start()
    pod = world.pod_of("web")
    pod["spec"]["containers"].append({"name": "other", "image": "busybox:2"})
    await world.create(pod)
    await world.until_ready("web")
    patch = [{"op": "replace", "path": "/spec/containers/0/image", "value": "busybox:2"}]
    async with await world.client.watch(r.PODS, "default", bookmarks=False) as watch:
        await world.client.patch(r.PODS, "web", patch, "default", content_type="application/json-patch+json")
        await world.until(restarted)
        was_ready = False
        async for event in watch:
            status = event.object["status"]
            is_ready = world.condition(status, "Ready") == "True"
            assert is_ready or not was_ready
            was_ready = is_ready
            if is_ready and status["containerStatuses"][0]["restartCount"]:
                break


async def test_a_deleted_pod_says_how_it_ended_while_a_finalizer_holds_it(world: World) -> None:
    await world.start()
    pod = world.pod_of("held")
    pod["metadata"]["finalizers"] = ["example.com/hold"]
    await world.create(pod)
    await world.until_ready("held")
    await world.delete("held")
    status = await world.until_phase("held", "Failed")
    assert status["containerStatuses"][0]["state"]["terminated"]["exitCode"] == 143
    await world.until(lambda: not world.runtime.sandboxes)
    calls = len(world.runtime.calls)
    await world.client.patch(r.PODS, "held", {"metadata": {"labels": {"a": "b"}}}, "default")
    await world.pass_time(5)
    assert not [one for one in world.runtime.calls[calls:] if one in {"StopContainer", "RunPodSandbox"}]
    await world.client.patch(r.PODS, "held", {"metadata": {"finalizers": None}}, "default")
    await world.until_gone("held")


async def test_a_failing_runtime_is_tried_again(world: World) -> None:
    world.runtime.failures = {"RunPodSandbox": [CallError("INTERNAL", "no network")] * 2}
    await world.start()
    await world.create(world.pod_of("web"))
    await world.until_ready("web")
    told = [text for reason, text in await world.events("web") if reason == "FailedCreatePodSandBox"]
    assert told == ["Failed to create pod sandbox: no network"]


@pytest.mark.parametrize("method", ["RunPodSandbox", "CreateContainer", "StartContainer"])
async def test_a_start_that_is_refused_during_a_shutdown_leaves_no_warning(world: World, method: str) -> None:
    world.runtime.failures = {method: [CallError("UNAVAILABLE", "the node is shutting down")]}
    await world.start()
    await world.create(world.pod_of("web", world.container("main")))
    await world.until_ready("web")
    await world.until_told("web", "Started", "Container started: main")
    assert not world.runtime.failures[method]
    assert [event for event in await world.events("web") if event[0].startswith("Failed")] == []


def test_a_long_shutdown_is_no_fault_of_the_node() -> None:
    assert not is_node_fault(CRIError("UNAVAILABLE", "the node is shutting down"))
    assert is_node_fault(CRIError("UNAVAILABLE", "connection refused"))


async def test_a_container_that_cannot_be_made_says_why(world: World) -> None:
    world.runtime.failures = {"CreateContainer": [CallError("INTERNAL", "bad mount")] * 100}
    await world.start()
    await world.create(world.pod_of("web"))
    waiting = await world.until_waiting("web", "CreateContainerError")
    assert waiting["message"] == "bad mount"
    world.runtime.failures.clear()
    await world.until_ready("web")


@pytest.mark.long
async def test_fifty_pods_and_a_quick_restart(world: World) -> None:
    await world.start()
    for number in range(50):
        await world.create(world.pod_of(f"p{number}", world.container("main")))

    async def all_ready() -> bool:
        pods = (await world.client.list(r.PODS, "default"))["items"]
        return all(world.condition(pod.get("status") or {}, "Ready") == "True" for pod in pods)

    await world.until(all_ready)
    await world.kill()
    created = world.runtime.calls.count("CreateContainer")
    before = time.thread_time()
    await world.start()
    assert time.thread_time() - before < 5
    await world.pass_time(10)
    assert world.runtime.calls.count("CreateContainer") == created == 50


@pytest.mark.parametrize("policy", ["Never", "OnFailure"])
async def test_a_changed_image_does_not_run_a_finished_container_again(world: World, policy: str) -> None:
    async def has_finished() -> bool:
        return any("terminated" in one["state"] for one in (await world.status("job"))["containerStatuses"])

    await world.start()
    await world.create(world.pod_of("job", world.container("done"), world.container("busy"), restartPolicy=policy))
    await world.until_ready("job")
    world.runtime.exit(world.running("done"), 0)
    await world.until(has_finished)
    patch = [{"op": "replace", "path": f"/spec/containers/{index}/image", "value": "busybox:2"} for index in (0, 1)]
    await world.client.patch(r.PODS, "job", patch, "default", content_type="application/json-patch+json")
    await world.until(lambda: len(world.runtime.named("busy")) == 2 and world.running("busy"))
    assert len(world.runtime.named("done")) == 1
    world.runtime.exit(world.running("busy"), 0)
    await world.until_phase("job", "Succeeded")


@pytest.mark.parametrize("is_agent_new", [False, True])
async def test_only_readiness_is_probed_while_a_pod_terminates(world: World, is_agent_new: bool) -> None:
    asked, code = set(), 0

    async def answer(_name: str, command: list[str]) -> tuple[str, int]:
        asked.add(command[0])
        return "", code

    async def is_unready() -> bool:
        return world.condition(await world.status("web"), "Ready") == "False"

    world.runtime.commands, world.runtime.stop_seconds = answer, {"main": 10_000.0}
    kinds = ("startupProbe", "livenessProbe", "readinessProbe")
    probes = {kind: {"exec": {"command": [kind]}, "periodSeconds": 1} for kind in kinds}
    await world.start()
    await world.create(world.pod_of("web", world.container("main", **probes), terminationGracePeriodSeconds=10_000))
    await world.until_ready("web")
    await world.delete("web")
    await world.until(lambda: "StopContainer" in world.runtime.calls)
    if is_agent_new:
        await world.kill()
        await world.start()
    code = 1
    await world.until(is_unready)
    asked.clear()
    code = 0
    assert (await world.until_ready("web"))["phase"] == "Running"
    assert asked == {"readinessProbe"}


async def test_the_machines_login_serves_pods_after_their_own(world: World, monkeypatch, caplog) -> None:
    users = []

    async def pull(_client, _image, auth=None):
        users.append((auth or {}).get("username"))
        raise CRIError("PERMISSION_DENIED", "denied")

    def logins(user):
        return json.dumps({"auths": {"https://index.docker.io/v1/": {"username": user, "password": "p"}}})

    monkeypatch.setattr(CRIClient, "pull", pull)
    (file := world.directory / "config.json").write_text(logins("machine"))
    secret = {"metadata": {"name": "own", "namespace": "default"}, "stringData": {".dockerconfigjson": logins("pod")}}
    await world.client.create(r.SECRETS, secret)
    await world.start()
    pod = world.pod_of("private")
    pod["spec"]["imagePullSecrets"] = [{"name": "own"}]
    await world.create(pod)
    await world.until(lambda: len(users) >= 2)
    file.write_text("{")
    await world.until(lambda: len(users) >= 3)
    assert users == ["pod", "machine", "pod"]
    assert f"the machine's registry logins are not used: {file}" in caplog.text


async def test_a_login_file_that_leads_nowhere_fails_pulls_only(world: World) -> None:
    (file := world.directory / "config.json").symlink_to("unmounted/config.json")
    await world.start()
    await world.create(world.pod_of("private"))
    waiting = await world.until_waiting("private", "ErrImagePull")
    assert f"cannot read configuration file {file}: it is a link to unmounted/config.json" in waiting["message"]
    file.unlink()
    await world.until_ready("private")
    file.symlink_to("unmounted/config.json")
    await world.create(world.pod_of("second", world.container("main", imagePullPolicy="IfNotPresent")))
    await world.until_ready("second")


async def test_sidecars_do_not_wait_for_their_turn_beyond_the_grace_period(world: World) -> None:
    names = ["a", "b", "c", "d", "e"]
    world.runtime.stop_seconds = dict.fromkeys([*names, "main"], 100.0)
    await world.start()
    inits = [world.container(name, restartPolicy="Always") for name in names]
    await world.create(world.pod_of("web", initContainers=inits, terminationGracePeriodSeconds=10))
    await world.until_ready("web")
    main, sidecars = world.running("main"), [world.running(name) for name in names]
    await world.delete("web")
    await world.until_gone("web")
    ends = [sidecar.finished for sidecar in sidecars]
    assert main.finished <= min(ends) <= max(ends) <= min(ends) + 2 * 10**9


async def test_a_sidecar_does_not_wait_for_a_debug_container(world: World) -> None:
    world.runtime.stop_seconds = {"debug": 100.0}
    await world.start()
    await world.create(world.pod_of("web", initContainers=[world.container("side", restartPolicy="Always")]))
    await world.until_ready("web")
    patch = {"spec": {"ephemeralContainers": [world.container("debug")]}}
    await world.client.patch(r.PODS, "web", patch, "default", subresource="ephemeralcontainers")
    await world.until(lambda: world.running("debug"))
    main, sidecar, debug = map(world.running, ("main", "side", "debug"))
    await world.delete("web")
    await world.until_gone("web")
    assert main.finished <= sidecar.finished < debug.finished


@pytest.mark.parametrize("phase", ["Pending", "Running"])
async def test_a_mirror_pod_is_never_run(world: World, phase: str) -> None:
    pod = world.pod_of("mirror", containers=[world.container("mirrored")])
    pod["metadata"]["annotations"] = {"kubernetes.io/config.mirror": ""}
    await world.client.update_status(r.PODS, await world.create(pod) | {"status": {"phase": phase}})
    await world.start()
    await world.create(world.pod_of("web"))
    await world.until_ready("web")
    await world.pass_time(5)
    assert started_names(world) == ["main"]


@pytest.mark.parametrize("is_deleted", [False, True])
async def test_the_node_deletes_its_mirror_pods(world: World, is_deleted: bool) -> None:
    pod = world.pod_of("mirror")
    pod["metadata"]["annotations"] = {"kubernetes.io/config.mirror": ""}
    await world.create(pod)
    if is_deleted:
        await world.delete("mirror")
    await world.start()
    await world.pass_time(5)
    await world.until_gone("mirror")
