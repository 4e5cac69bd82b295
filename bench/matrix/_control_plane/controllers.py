"""Each controller under its usual churn. All controllers run, and the CPU time is that of the whole control plane.

A step changes something, and watches until the controller has answered. Nothing runs pods, so steps report for them.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from bench.matrix._control_plane import objects
from bench.matrix._control_plane.kinds import usual_objects
from bench.matrix._control_plane.objects import new, pod
from bench.matrix._control_plane.servers import Plane, Row, Step, each, group_of, new_namespace
from bench.matrix._runner import Group, sized
from sextant._shared.foundation.formats.jsonio import JSONObject

_ONLY_OURS = ("service-lb-controller", "node-gateway-approving-controller", "local-volume-provisioner")
WITHOUT_ROW = {
    **dict.fromkeys(_ONLY_OURS, "the original lacks it"),
    **dict.fromkeys(
        (
            *("cronjob-controller", "horizontal-pod-autoscaler-controller", "node-lifecycle-controller"),
            *("pod-garbage-collector-controller", "service-repair-controller"),
            *("certificatesigningrequest-cleaner-controller", "podcertificaterequest-cleaner-controller"),
            "legacy-serviceaccount-token-cleaner-controller",
        ),
        "it acts on a timer, so its cost is that of an idle cluster",
    ),
    "kube-apiserver-serving-clustertrustbundle-publisher-controller": "it writes one object, at its start",
    "storage-version-migrator-controller": "the original waits for timers between its steps",
    "podgroup-protection-controller": "its kind is off by default",
    "persistentvolume-expander-controller": "the original acts only for in-tree volumes",
}
COVERED_BY = {
    "root-ca-certificate-publisher-controller": "controller/serviceaccount",
    "endpoints-controller": "controller/endpointslice",
    "persistentvolumeclaim-protection-controller": "controller/persistentvolume-binder",
    "persistentvolume-protection-controller": "controller/persistentvolume-binder",
    "ttl-controller": "controller/node-ipam",
    "certificatesigningrequest-approving-controller": "controller/certificatesigningrequest-signing",
}
"""The controllers that answer the same change as another one."""

Check = Callable[[JSONObject], object]


async def _seen(plane: Plane, obj: JSONObject, check: Check = bool) -> JSONObject:
    """Wait until the object exists and passes a check."""
    path = f"{plane.collection(obj)}?fieldSelector=metadata.name%3D{obj['metadata']['name']}"
    return (await plane.until(path, lambda found: found and check(found[0])))[0]


async def _gone(plane: Plane, obj: JSONObject) -> None:
    await plane.until(f"{plane.collection(obj)}?fieldSelector=metadata.name%3D{obj['metadata']['name']}", _is_empty)


def _is_empty(found: Sequence[JSONObject]) -> bool:
    return not found


async def _pods(plane: Plane, app: str, count: int) -> list[JSONObject]:
    return await plane.until(
        f"{plane.collection(pod(''))}?labelSelector=app%3D{app}", lambda found: len(found) == count
    )


async def _report_running(plane: Plane, pods: Sequence[JSONObject]) -> None:
    await each(lambda one: plane.merge(one, {"status": objects.running(1, plane.shape)}, "/status"), pods)


def _answered(
    make: Callable[[int], Sequence[JSONObject]], answer: Callable[[int], JSONObject] | None, check: Check
) -> Row:
    """Return a row whose steps create objects, and wait until ``answer``, or else the last of them, passes a check."""

    async def row(plane: Plane) -> Step:
        async def step(number: int) -> Any:
            for obj in (made := make(number)):
                await plane.create(obj)
            return check(await _seen(plane, answer(number) if answer else made[-1], check))

        return step

    return row


async def _scaling(kind: str, plane: Plane) -> Step:
    """A workload gets its pods, which become ready. Then it is deleted, and the garbage collector deletes them."""
    count = plane.count(sized(200) // 10)
    await plane.given(*(objects.node(f"node-{number}") for number in range(count if kind == "DaemonSet" else 0)))
    spec = {"replicas": count} | ({"podManagementPolicy": "Parallel"} if kind == "StatefulSet" else {})

    async def step(number: int) -> Any:
        await plane.create(owner := objects.workload(kind, f"web-{number}", **({} if kind == "DaemonSet" else spec)))
        await _report_running(plane, pods := await _pods(plane, f"web-{number}", count))
        ready = "numberReady" if kind == "DaemonSet" else "readyReplicas"
        await _seen(plane, owner, lambda found: found["status"].get(ready) == count)
        await plane.send("DELETE", f"{plane.path(owner)}?propagationPolicy=Background")
        await _pods(plane, f"web-{number}", 0)
        return len(pods)

    return step


async def _job(plane: Plane) -> Step:
    count = plane.count(sized(200) // 10)

    async def step(number: int) -> Any:
        await plane.create(job := objects.job(f"job-{number}", completions=count, parallelism=count))
        pods = await _pods(plane, f"job-{number}", count)
        await each(lambda one: plane.merge(one, {"status": {"phase": "Succeeded"}}, "/status"), pods)
        return (await _seen(plane, job, lambda found: "completionTime" in found["status"]))["status"]["succeeded"]

    return step


async def _finished_job(plane: Plane) -> Step:
    async def step(number: int) -> Any:
        await plane.create(job := objects.job(f"job-{number}", completions=0, ttlSecondsAfterFinished=0))
        await _gone(plane, job)
        return True

    return step


async def _flapping(watched: JSONObject, path: str, ready: Callable[[list[JSONObject]], int], plane: Plane) -> Step:
    """One of many pods turns ready and unready, and ``ready`` counts those that the objects at ``path`` know to be."""
    count = plane.count(sized(200))
    pods = [
        pod(f"web-{n}", {"labels": {"app": "web"}}, nodeName="node-0") | {"status": objects.running(n, plane.shape)}
        for n in range(count)
    ]
    await plane.given(objects.node("node-0"))
    await plane.given(watched, *pods)

    async def step(number: int) -> Any:
        await plane.merge(pods[0], {"status": objects.running(0, plane.shape, is_ready=number % 2 == 1)}, "/status")
        wanted = count - 1 + number % 2
        return ready(await plane.until(path.format(plane.namespace), lambda found: ready(found) == wanted))

    return step


def _ready_endpoints(slices: list[JSONObject]) -> int:
    return sum(one["conditions"]["ready"] for piece in slices for one in piece.get("endpoints") or ())


def _healthy(budgets: list[JSONObject]) -> int:
    return sum(budget.get("status", {}).get("currentHealthy", 0) for budget in budgets)


async def _mirroring(plane: Plane) -> Step:
    await plane.given(objects.service("web"), endpoints := new("Endpoints", "web"))

    async def step(number: int) -> Any:
        addresses = [{"ip": plane.shape.address(index)} for index in range(plane.count(50) + number % 2)]
        await plane.merge(endpoints, {"subsets": [{"addresses": addresses, "ports": [{"name": "http", "port": 80}]}]})
        path = plane.collection(new("EndpointSlice", ""))
        return _ready_endpoints(await plane.until(path, lambda found: _ready_endpoints(found) == len(addresses)))

    return step


async def _quota(plane: Plane) -> Step:
    await plane.given(quota := new("ResourceQuota", "all", spec={"hard": {"pods": "1M", "requests.cpu": "1M"}}))
    await _seen(plane, quota, lambda found: found.get("status", {}).get("used"))
    count = plane.count(sized(200))
    await plane.given(*(pod(f"web-{number}") for number in range(count)))

    async def step(_number: int) -> Any:
        await plane.create(pod("one-more"))
        await plane.remove(pod("one-more"))
        return (await _seen(plane, quota, lambda found: found["status"]["used"]["pods"] == str(count)))["status"]

    return step


async def _new_namespaces(plane: Plane) -> Step:
    async def step(number: int) -> Any:
        await plane.create(new("Namespace", name := f"{plane.namespace}-{number}"))
        await _seen(plane, new("ServiceAccount", "default", {"namespace": name}))
        return list((await _seen(plane, new("ConfigMap", "kube-root-ca.crt", {"namespace": name})))["data"])

    return step


async def _deleted_namespace(plane: Plane) -> Step:
    async def step(number: int) -> Any:
        await new_namespace(plane, name := f"{plane.namespace}-{number}")
        await each(
            plane.create, (new("Secret", f"s{index}", {"namespace": name}) for index in range(plane.count(sized(200))))
        )
        await plane.send("DELETE", plane.path(new("Namespace", name)))
        await _gone(plane, new("Namespace", name))
        return True

    return step


async def _dependents(plane: Plane) -> Step:
    async def step(number: int) -> Any:
        uid = (await plane.create(owner := new("ConfigMap", f"owner-{number}")))["metadata"]["uid"]
        reference = {"apiVersion": "v1", "kind": "ConfigMap", "name": f"owner-{number}", "uid": uid}
        owned = {"ownerReferences": [reference | {"blockOwnerDeletion": True}]}
        await each(
            plane.create, (new("Secret", f"s{number}-{index}", owned) for index in range(plane.count(sized(500) // 10)))
        )
        await plane.send("DELETE", f"{plane.path(owner)}?propagationPolicy=Foreground")
        await _gone(plane, owner)
        return not await plane.until(plane.collection(new("Secret", "")), _is_empty)

    return step


async def _binding(plane: Plane) -> Step:
    await plane.given(*(objects.volume(f"other-{n}", storageClassName="other") for n in range(plane.count(sized(200)))))

    async def step(number: int) -> Any:
        await plane.create(volume := objects.volume(f"data-{number}", storageClassName="fast"))
        await plane.create(claim := objects.claim(f"data-{number}", storageClassName="fast"))
        bound = await _seen(plane, claim, lambda found: found["status"]["phase"] == "Bound")
        for obj in (claim, volume):
            await plane.send("DELETE", plane.path(obj))
            await _gone(plane, obj)
        return bound["spec"]["volumeName"]

    return step


async def _attaching(plane: Plane) -> Step:
    node = objects.node("attaching")
    node["metadata"]["annotations"] = {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}
    await plane.given(node)

    async def step(number: int) -> Any:
        await plane.create(objects.volume(name := f"attached-{number}", storageClassName=name))
        await plane.create(claim := objects.claim(name, storageClassName=name))
        await _seen(plane, claim, lambda found: found["status"]["phase"] == "Bound")
        await plane.create(
            pod(name, nodeName="attaching", volumes=[{"name": "config", "persistentVolumeClaim": {"claimName": name}}])
        )
        return len(await plane.until(plane.collection(new("VolumeAttachment", "")), lambda found: len(found) > number))

    return step


async def _tainting(plane: Plane) -> Step:
    await plane.given(node := objects.node("tainted"))

    async def step(number: int) -> Any:
        await plane.merge(node, {"spec": {"taints": None}})
        await each(plane.create, pods := [pod(f"web-{number}-{index}", nodeName="tainted") for index in range(10)])
        await plane.merge(node, {"spec": {"taints": [{"key": "broken", "effect": "NoExecute"}]}})
        await plane.until(
            plane.collection(pods[0]), lambda found: all("deletionTimestamp" in one["metadata"] for one in found)
        )
        await each(plane.remove, pods)
        return True

    return step


async def _signing(plane: Plane) -> Step:
    spec = usual_objects()["CertificateSigningRequest"]["spec"]

    async def step(number: int) -> Any:
        await plane.create(request := new("CertificateSigningRequest", f"request-{number}", spec=spec))
        await plane.merge(request, {"status": {"conditions": [{"type": "Approved", "status": "True"}]}}, "/approval")
        return bool(await _seen(plane, request, lambda found: found["status"].get("certificate")))

    return step


async def _signed_cluster_info(plane: Plane) -> Step:
    await plane.given(info := new("ConfigMap", "cluster-info", {"namespace": "kube-public"}, data={"kubeconfig": "{}"}))

    async def step(number: int) -> Any:
        await plane.create(token := objects.bootstrap_token(f"{number:06}", **{"usage-bootstrap-signing": "true"}))
        signed = await _seen(plane, info, lambda found: f"jws-kubeconfig-{number:06}" in found["data"])
        await plane.remove(token)
        return signed["data"][f"jws-kubeconfig-{number:06}"]

    return step


async def _expired_tokens(plane: Plane) -> Step:
    async def step(number: int) -> Any:
        await plane.create(token := objects.bootstrap_token(f"x{number:05}", expiration="2020-06-01T00:00:00Z"))
        await _gone(plane, token)
        return True

    return step


async def _claims_of_pods(plane: Plane) -> Step:
    await plane.given(usual_objects()["ResourceClaimTemplate"])
    claims = [{"name": "gpu", "resourceClaimTemplateName": "gpu"}]
    made = _answered(
        lambda number: [pod(f"web-{number}", resourceClaims=claims)],
        None,
        lambda found: len(found["status"].get("resourceClaimStatuses", ())),
    )
    return await made(plane)


def _with_ephemeral_volume(number: int) -> list[JSONObject]:
    ephemeral = {"volumeClaimTemplate": {"spec": objects.claim("")["spec"]}}
    return [pod(f"web-{number}", volumes=[{"name": "config", "ephemeral": ephemeral}])]


def _token_secret(number: int) -> list[JSONObject]:
    annotations = {"annotations": {"kubernetes.io/service-account.name": "default"}}
    return [new("Secret", f"token-{number}", annotations, type="kubernetes.io/service-account-token")]


def _part_of_view(number: int) -> list[JSONObject]:
    part = objects.role(f"part-{number}", f"things{number}")
    part["metadata"]["labels"] = {"part-of": str(number)}
    selectors = [{"matchLabels": part["metadata"]["labels"]}]
    return [part, new("ClusterRole", f"whole-{number}", aggregationRule={"clusterRoleSelectors": selectors})]


def _has(condition: str) -> Check:
    return lambda found: any(
        (one["type"], one["status"]) == (condition, "True") for one in found.get("status", {}).get("conditions") or ()
    )


async def _unused_attributes_class(plane: Plane) -> Step:
    async def step(number: int) -> Any:
        obj = new("VolumeAttributesClass", f"class-{number}", driverName="csi.example.com", parameters={"iops": "1"})
        await plane.create(obj)
        await plane.send("DELETE", plane.path(obj))
        await _gone(plane, obj)
        return True

    return step


def groups() -> list[Group]:
    budget = new("PodDisruptionBudget", "web", spec={"minAvailable": 1, "selector": {"matchLabels": {"app": "web"}}})
    workloads = ("ReplicaSet", "ReplicationController", "Deployment", "StatefulSet", "DaemonSet")
    rows: dict[str, Row] = {
        **{kind.lower(): partial(_scaling, kind) for kind in workloads},
        "job": _job,
        "ttl-after-finished": _finished_job,
        "endpointslice": partial(
            _flapping,
            objects.service("web", selector={"app": "web"}),
            "/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices",
            _ready_endpoints,
        ),
        "endpointslice-mirroring": _mirroring,
        "disruption": partial(_flapping, budget, "/apis/policy/v1/namespaces/{}/poddisruptionbudgets", _healthy),
        "resourcequota": _quota,
        "garbage-collector": _dependents,
        "namespace": _deleted_namespace,
        "serviceaccount": _new_namespaces,
        "serviceaccount-token": _answered(_token_secret, None, lambda found: sorted(found.get("data", ()))),
        "persistentvolume-binder": _binding,
        "persistentvolume-attach-detach": _attaching,
        "ephemeral-volume": _answered(_with_ephemeral_volume, lambda n: objects.claim(f"web-{n}-config"), bool),
        "volumeattributesclass-protection": _unused_attributes_class,
        "resourceclaim": _claims_of_pods,
        "taint-eviction": _tainting,
        "certificatesigningrequest-signing": _signing,
        "bootstrap-signer": _signed_cluster_info,
        "token-cleaner": _expired_tokens,
        "clusterrole-aggregation": _answered(_part_of_view, None, lambda found: found.get("rules")),
        "service-cidr": _answered(
            lambda n: [new("ServiceCIDR", f"range-{n}", spec={"cidrs": [f"172.{16 + n // 250}.{n % 250}.0/24"]})],
            None,
            _has("Ready"),
        ),
        "node-ipam": _answered(lambda n: [objects.node(f"new-{n}")], None, lambda found: "podCIDR" in found["spec"]),
    }
    return [group_of({f"controller/{name}": row for name, row in rows.items()}, has_controllers=True)]
