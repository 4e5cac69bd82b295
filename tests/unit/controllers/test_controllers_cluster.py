"""The controllers together, against the real API server in process."""

import pytest

from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.kube.apimachinery.meta import labels
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.rest import DeleteOptions
from sextant._systems.kubernetes.controllers.deployment.revisions import REVISION
from sextant._systems.kubernetes.controllers.manager import ControllerManager
from tests.support.stalls import ignoring_stalls

pytestmark = pytest.mark.ci


def deployment(namespace, name="web", replicas=3, image="app:1", **spec):
    return {
        "metadata": {"name": name, "namespace": namespace},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"containers": [{"name": "c", "image": image, "ports": [{"containerPort": 8080}]}]},
            },
            **spec,
        },
    }


async def available(world, namespace, name="web", *, replicas=3, revision=None):
    async def check():
        found = await world.get(r.DEPLOYMENTS, name, namespace)
        status = found["status"]
        is_done = (
            status.get("observedGeneration") == found["metadata"]["generation"]
            and status.get("availableReplicas", 0) == replicas
            and status.get("updatedReplicas", 0) == replicas
            and status.get("replicas", 0) == replicas
        )
        if revision is not None:
            is_done = is_done and found["metadata"]["annotations"][REVISION] == revision
        return found if is_done else None

    return await world.until(check)


async def test_a_namespace_gets_its_account_and_its_certificates(world):
    namespace = await world.namespace()
    await world.until(lambda: world.get(r.SERVICEACCOUNTS, "default", namespace))
    config = await world.until(lambda: world.get(r.CONFIGMAPS, "kube-root-ca.crt", namespace))
    assert config["data"]["ca.crt"].startswith("-----BEGIN")
    await world.client.delete(r.SERVICEACCOUNTS, "default", namespace)
    await world.client.patch(r.CONFIGMAPS, "kube-root-ca.crt", {"data": {"ca.crt": "tampered"}}, namespace)
    await world.until(lambda: world.get(r.SERVICEACCOUNTS, "default", namespace))

    async def restored():
        return (await world.get(r.CONFIGMAPS, "kube-root-ca.crt", namespace))["data"] == config["data"]

    await world.until(restored)


async def test_a_deployment_rolls_out_updates_rolls_back_and_scales(world):
    namespace = await world.namespace()
    await world.client.create(r.DEPLOYMENTS, deployment(namespace))
    first = await available(world, namespace, revision="1")
    assert {c["type"]: c["status"] for c in first["status"]["conditions"]} == {
        "Available": "True",
        "Progressing": "True",
    }
    assert len(await world.items(r.PODS, namespace)) == 3

    image = {"spec": {"template": {"spec": {"containers": [{"name": "c", "image": "app:2"}]}}}}
    await world.client.patch(
        r.DEPLOYMENTS, "web", image, namespace, content_type="application/strategic-merge-patch+json"
    )
    await available(world, namespace, revision="2")
    sets = await world.items(r.REPLICASETS, namespace)
    assert sorted((one["spec"]["replicas"], one["metadata"]["annotations"][REVISION]) for one in sets) == [
        (0, "1"),
        (3, "2"),
    ]

    image["spec"]["template"]["spec"]["containers"][0]["image"] = "app:1"
    await world.client.patch(
        r.DEPLOYMENTS, "web", image, namespace, content_type="application/strategic-merge-patch+json"
    )
    await available(world, namespace, revision="3")
    assert len(await world.items(r.REPLICASETS, namespace)) == 2

    await world.client.patch(r.DEPLOYMENTS, "web", {"spec": {"replicas": 5}}, namespace)
    await available(world, namespace, replicas=5)
    await world.client.patch(r.DEPLOYMENTS, "web", {"spec": {"replicas": 1}}, namespace)
    await available(world, namespace, replicas=1)

    async def one_pod():
        return len(await world.items(r.PODS, namespace)) == 1

    await world.until(one_pod)


async def test_a_deleted_pod_is_replaced(world):
    namespace = await world.namespace()
    await world.client.create(r.DEPLOYMENTS, deployment(namespace, replicas=2))
    await available(world, namespace, replicas=2)
    before = {pod["metadata"]["name"] for pod in await world.items(r.PODS, namespace)}
    await world.client.delete(r.PODS, min(before), namespace)

    async def replaced():
        names = {pod["metadata"]["name"] for pod in await world.items(r.PODS, namespace)}
        return len(names) == 2 and min(before) not in names

    await world.until(replaced)


async def test_a_replication_controller_keeps_its_pods(world):
    namespace = await world.namespace()
    template = deployment(namespace)["spec"]["template"]
    spec = {"replicas": 2, "selector": {"app": "web"}, "template": template}
    await world.client.create(r.REPLICATIONCONTROLLERS, {"metadata": {"name": "web"}, "spec": spec}, namespace)

    async def is_ready():
        found = await world.get(r.REPLICATIONCONTROLLERS, "web", namespace)
        return (found.get("status") or {}).get("readyReplicas") == 2

    await world.until(is_ready)
    assert len(await world.items(r.PODS, namespace)) == 2


async def test_recreate_starts_nothing_new_before_everything_old_is_gone(world):
    namespace = await world.namespace()
    await world.client.create(r.DEPLOYMENTS, deployment(namespace, replicas=2, strategy={"type": "Recreate"}))
    await available(world, namespace, replicas=2)
    patch = {"spec": {"template": {"metadata": {"labels": {"app": "web", "v": "2"}}}}}
    await world.client.patch(r.DEPLOYMENTS, "web", patch, namespace)
    await available(world, namespace, replicas=2, revision="2")
    assert all(labels(pod).get("v") == "2" for pod in await world.items(r.PODS, namespace))


async def test_a_rollout_that_cannot_progress_keeps_what_works(world):
    namespace = await world.namespace()
    await world.client.create(r.DEPLOYMENTS, deployment(namespace, replicas=4))
    await available(world, namespace, replicas=4)
    world.kubelet.phase_of = lambda pod: "Pending" if labels(pod).get("v") == "2" else "Running"
    patch = {
        "spec": {"progressDeadlineSeconds": 4, "template": {"metadata": {"labels": {"v": "2"}}}, "minReadySeconds": 0}
    }
    await world.client.patch(r.DEPLOYMENTS, "web", patch, namespace)

    async def given_up():
        found = await world.get(r.DEPLOYMENTS, "web", namespace)
        reasons = {c["type"]: c["reason"] for c in found["status"]["conditions"]}
        return found if reasons["Progressing"] == "ProgressDeadlineExceeded" else None

    stuck = await world.until(given_up)
    # 25 % of 4: one may be missing, one may be too many.
    assert stuck["status"]["availableReplicas"] == 3
    assert stuck["status"]["updatedReplicas"] == 2


async def test_a_paused_deployment_follows_its_size_but_not_its_template(world):
    namespace = await world.namespace()
    await world.client.create(r.DEPLOYMENTS, deployment(namespace, replicas=2))
    await available(world, namespace, replicas=2)
    patch = {"spec": {"paused": True, "replicas": 3, "template": {"metadata": {"labels": {"v": "2"}}}}}
    await world.client.patch(r.DEPLOYMENTS, "web", patch, namespace)

    async def grown():
        pods = await world.items(r.PODS, namespace)
        return pods if len(pods) == 3 else None

    assert not any("v" in labels(pod) for pod in await world.until(grown))
    await world.client.patch(r.DEPLOYMENTS, "web", {"spec": {"paused": False}}, namespace)
    await available(world, namespace, replicas=3, revision="2")


@pytest.mark.parametrize("propagation", ["Background", "Foreground"])
async def test_what_belongs_to_a_deleted_deployment_goes(world, propagation):
    namespace = await world.namespace()
    await world.client.create(r.DEPLOYMENTS, deployment(namespace))
    await available(world, namespace)
    await world.client.delete(r.DEPLOYMENTS, "web", namespace, options=DeleteOptions(propagation=propagation))
    if propagation == "Foreground":
        going = await world.get(r.DEPLOYMENTS, "web", namespace)
        assert going is None or going["metadata"]["deletionTimestamp"]

    async def nothing_left():
        left = [await world.items(kind, namespace) for kind in (r.DEPLOYMENTS, r.REPLICASETS, r.PODS)]
        return not any(left)

    await world.until(nothing_left)


async def test_orphaned_pods_stay_and_are_adopted_again(world):
    namespace = await world.namespace()
    await world.client.create(r.DEPLOYMENTS, deployment(namespace))
    await available(world, namespace)
    replica_set = (await world.items(r.REPLICASETS, namespace))[0]
    await world.client.delete(r.DEPLOYMENTS, "web", namespace, options=DeleteOptions(propagation="Orphan"))

    async def orphaned():
        gone = await world.get(r.DEPLOYMENTS, "web", namespace) is None
        found = await world.get(r.REPLICASETS, replica_set["metadata"]["name"], namespace)
        return gone and not found["metadata"].get("ownerReferences")

    await world.until(orphaned)
    assert len(await world.items(r.PODS, namespace)) == 3
    again = await world.client.create(r.DEPLOYMENTS, deployment(namespace))
    await available(world, namespace)
    adopted = await world.get(r.REPLICASETS, replica_set["metadata"]["name"], namespace)
    assert adopted["metadata"]["ownerReferences"][0]["uid"] == again["metadata"]["uid"]


async def test_a_service_has_the_addresses_of_its_pods(world):
    namespace = await world.namespace()
    await world.client.create(r.DEPLOYMENTS, deployment(namespace))
    service = {
        "metadata": {"name": "web", "namespace": namespace},
        "spec": {"selector": {"app": "web"}, "ports": [{"name": "http", "port": 80, "targetPort": 8080}]},
    }
    await world.client.create(r.SERVICES, service)
    await available(world, namespace)

    async def addresses():
        slices = await world.items(r.ENDPOINTSLICES, namespace)
        found = [e for one in slices for e in one["endpoints"] or () if e["conditions"]["ready"]]
        return slices if len(found) == 3 else None

    slices = await world.until(addresses)
    assert len(slices) == 1
    assert slices[0]["ports"] == [{"name": "http", "port": 8080, "protocol": "TCP"}]
    assert labels(slices[0])["kubernetes.io/service-name"] == "web"

    async def legacy():
        found = await world.get(r.ENDPOINTS, "web", namespace)
        return found and len(found.get("subsets", [{}])[0].get("addresses", ())) == 3

    await world.until(legacy)
    await world.client.delete(r.SERVICES, "web", namespace)

    async def gone():
        return not await world.items(r.ENDPOINTSLICES, namespace) and not await world.items(r.ENDPOINTS, namespace)

    await world.until(gone)


async def test_a_deleted_namespace_takes_everything_along(world):
    namespace = await world.namespace()
    await world.client.create(r.DEPLOYMENTS, deployment(namespace))
    await world.client.create(r.CONFIGMAPS, {"metadata": {"name": "c", "namespace": namespace}})
    await available(world, namespace)
    held = {"metadata": {"name": "held", "namespace": namespace, "finalizers": ["example.com/hold"]}}
    await world.client.create(r.CONFIGMAPS, held)
    await world.client.delete(r.NAMESPACES, namespace)

    async def waiting():
        found = await world.get(r.NAMESPACES, namespace)
        reasons = {c["type"]: c for c in found["status"].get("conditions") or ()}
        remaining = reasons.get("NamespaceFinalizersRemaining", {})
        return found if remaining.get("status") == "True" and "example.com/hold" in remaining["message"] else None

    assert (await world.until(waiting))["status"]["phase"] == "Terminating"
    await world.client.patch(r.CONFIGMAPS, "held", {"metadata": {"finalizers": None}}, namespace)

    async def gone():
        return await world.get(r.NAMESPACES, namespace) is None

    await world.until(gone)
    assert not await world.items(r.PODS, namespace)


def job(namespace, **spec):
    template = {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "app:1"}]}}
    return {"metadata": {"name": "job", "namespace": namespace}, "spec": {"template": template, **spec}}


async def finished(world, namespace, kind="Complete"):
    async def check():
        found = await world.get(r.JOBS, "job", namespace)
        states = {c["type"]: c["status"] for c in found["status"].get("conditions") or ()}
        return found if states.get(kind) == "True" else None

    return await world.until(check)


async def test_a_job_counts_its_completions(world):
    namespace = await world.namespace()
    world.kubelet.phase_of = lambda _pod: "Succeeded"
    await world.client.create(r.JOBS, job(namespace, completions=5, parallelism=2))
    done = await finished(world, namespace)
    assert done["status"]["succeeded"] == 5
    assert done["status"].get("uncountedTerminatedPods", {}) == {}
    pods = await world.items(r.PODS, namespace)
    assert len(pods) == 5
    assert not any(pod["metadata"].get("finalizers") for pod in pods)


async def test_an_indexed_job_gives_each_index_once(world):
    namespace = await world.namespace()
    world.kubelet.phase_of = lambda _pod: "Succeeded"
    await world.client.create(r.JOBS, job(namespace, completions=4, parallelism=4, completionMode="Indexed"))
    done = await finished(world, namespace)
    assert done["status"]["completedIndexes"] == "0-3"
    names = sorted(pod["metadata"]["name"].rsplit("-", 1)[0] for pod in await world.items(r.PODS, namespace))
    assert names == ["job-0", "job-1", "job-2", "job-3"]


async def test_a_job_that_fails_too_often_ends(world):
    namespace = await world.namespace()
    world.kubelet.phase_of = lambda _pod: "Failed"
    await world.client.create(r.JOBS, job(namespace, backoffLimit=0))
    ended = await finished(world, namespace, "Failed")
    reason = next(c["reason"] for c in ended["status"]["conditions"] if c["type"] == "Failed")
    assert (reason, ended["status"]["failed"]) == ("BackoffLimitExceeded", 1)


async def test_the_pods_of_a_job_deleted_alone_can_be_deleted(world):
    namespace = await world.namespace()
    await world.client.create(r.JOBS, job(namespace))

    async def running():
        return [pod for pod in await world.items(r.PODS, namespace) if pod["status"].get("phase") == "Running"]

    await world.until(running)
    await world.client.delete(r.JOBS, "job", namespace, options=DeleteOptions(propagation="Orphan"))

    async def freed():
        [pod] = await world.items(r.PODS, namespace)
        return not pod["metadata"].get("finalizers") and "ownerReferences" not in pod["metadata"]

    await world.until(freed)


async def test_a_running_job_is_deleted_in_the_foreground(world):
    namespace = await world.namespace()
    world.kubelet.phase_of = lambda _pod: "Pending"
    await world.client.create(r.JOBS, job(namespace))
    await world.until(lambda: world.items(r.PODS, namespace))
    await world.client.delete(r.JOBS, "job", namespace, options=DeleteOptions(propagation="Foreground"))

    async def is_gone():
        return not await world.items(r.JOBS, namespace) and not await world.items(r.PODS, namespace)

    await world.until(is_gone)


async def test_a_suspended_job_runs_nothing_until_resumed_and_goes_after_its_time(world):
    namespace = await world.namespace()
    world.kubelet.phase_of = lambda _pod: "Succeeded"
    await world.client.create(r.JOBS, job(namespace, suspend=True, ttlSecondsAfterFinished=0))

    async def suspended():
        found = await world.get(r.JOBS, "job", namespace)
        return [
            c for c in found["status"].get("conditions") or () if c["type"] == "Suspended" and c["status"] == "True"
        ]

    await world.until(suspended)
    assert await world.items(r.PODS, namespace) == []
    await world.client.patch(r.JOBS, "job", {"spec": {"suspend": False}}, namespace)

    async def announced():
        return {"Suspended", "Resumed"} <= {event["reason"] for event in await world.items(r.EVENTS, namespace)}

    await world.until(announced)

    async def gone():
        return await world.get(r.JOBS, "job", namespace) is None and not await world.items(r.PODS, namespace)

    await world.until(gone)


@pytest.mark.parametrize("world", [{"node_grace_seconds": 2.0}], indirect=True)
@ignoring_stalls
async def test_a_silent_node_is_tainted_and_its_pods_leave(world):
    namespace = await world.namespace()
    for name in ("node-1", "node-2"):
        await world.client.create(r.NODES, {"metadata": {"name": name}})
        ready = {
            "type": "Ready",
            "status": "True",
            "reason": "KubeletReady",
            "message": "",
            "lastHeartbeatTime": "2026-01-01T00:00:00Z",
            "lastTransitionTime": "2026-01-01T00:00:00Z",
        }
        node = await world.client.get(r.NODES, name)
        await world.client.update_status(r.NODES, {**node, "status": {"conditions": [ready]}})
    await world.client.create(r.DEPLOYMENTS, deployment(namespace, replicas=1))
    await available(world, namespace, replicas=1)
    pod = (await world.items(r.PODS, namespace))[0]
    impatient = {
        "spec": {
            "tolerations": [
                *(pod["spec"].get("tolerations") or []),
                {
                    "key": "node.kubernetes.io/unreachable",
                    "operator": "Exists",
                    "effect": "NoExecute",
                    "tolerationSeconds": 0,
                },
            ]
        }
    }
    await world.client.patch(r.PODS, pod["metadata"]["name"], impatient, namespace)

    async def keep_alive():
        node = await world.client.get(r.NODES, "node-2")
        node["status"]["conditions"][0]["lastHeartbeatTime"] = (
            f"2026-01-01T00:00:{int(world.client.clock.now()) % 60:02}Z"
        )
        await world.client.update_status(r.NODES, node)
        found = await world.get(r.NODES, "node-1")
        taints = {(t["key"], t["effect"]) for t in found["spec"].get("taints") or ()}
        return ("node.kubernetes.io/unreachable", "NoExecute") in taints

    await world.until(keep_alive)

    async def left():
        await keep_alive()
        return await world.get(r.PODS, pod["metadata"]["name"], namespace) is None

    await world.until(left)


async def test_a_manager_killed_in_the_middle_is_succeeded_without_doubles(world):
    namespace = await world.namespace()
    await world.client.create(r.DEPLOYMENTS, deployment(namespace, replicas=20))

    async def begun():
        return len(await world.items(r.PODS, namespace)) >= 3

    await world.until(begun)
    await world.manager.stop()
    successor = ControllerManager(world.client, world.manager.config)
    async with StandaloneHost("successor", world.client.clock) as host:
        await successor.start(host)
        await available(world, namespace, replicas=20)
        assert len(await world.items(r.PODS, namespace)) == 20
        assert len(await world.items(r.REPLICASETS, namespace)) == 1
        await successor.stop()
