"""What a chart has added to the cluster, and what is wrong with it."""

import contextlib
from collections.abc import Collection, Iterator
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.rest import RestClient

_RESOURCES = (
    resources.PODS,
    resources.DEPLOYMENTS,
    resources.STATEFULSETS,
    resources.DAEMONSETS,
    resources.JOBS,
    resources.SERVICES,
    resources.ENDPOINTSLICES,
)
_FILLED_VOLUMES = ("hostPath", "configMap", "secret", "projected", "downwardAPI")
Symptom = tuple[JSONObject, str]
"""An object, and what is seen to be wrong with it."""
_Source = tuple[str, str, str]
"""The type of a volume, and the namespace and name of its object."""


@dataclass(frozen=True, slots=True)
class Inventory:
    """The cluster's pods, workloads and Services in all namespaces."""

    objects: list[JSONObject]

    @classmethod
    async def read(cls, client: RestClient, without: Inventory | None = None) -> Inventory:
        known = {obj["metadata"]["uid"] for obj in without.objects} if without else set()
        objects = [
            {**obj, "kind": resource.kind} for resource in _RESOURCES for obj in (await client.list(resource))["items"]
        ]
        return cls([obj for obj in objects if obj["metadata"]["uid"] not in known])

    def of(self, *kinds: str) -> list[JSONObject]:
        return [obj for obj in self.objects if obj["kind"] in kinds and "deletionTimestamp" not in obj["metadata"]]

    def unstarted_pods(self) -> list[Symptom]:
        return [(pod, symptom) for pod in self.of("Pod") if (symptom := _pod_symptom(pod))]

    def incomplete_workloads(self) -> list[Symptom]:
        """Return the workloads that have not created all their pods."""
        workloads = self.of("Deployment", "StatefulSet", "DaemonSet", "Job")
        return [(workload, symptom) for workload in workloads if (symptom := _workload_symptom(workload))]

    def idle_daemon_sets(self) -> list[Symptom]:
        idle = [obj for obj in self.of("DaemonSet") if not obj["status"].get("desiredNumberScheduled")]
        return [(daemon_set, "it fits no node") for daemon_set in idle]

    def services_without_endpoints(self) -> list[Symptom]:
        services = [service for service in self.of("Service") if service["spec"]["type"] != "ExternalName"]
        return [(service, symptom) for service in services if (symptom := self._service_symptom(service))]

    def _service_symptom(self, service: JSONObject) -> str:
        owner = service["metadata"]["namespace"], service["metadata"]["name"]
        ready = [
            endpoint_slice
            for endpoint_slice in self.of("EndpointSlice")
            for metadata in [endpoint_slice["metadata"]]
            if (metadata["namespace"], metadata.get("labels", {}).get("kubernetes.io/service-name")) == owner
            and any(end.get("conditions", {}).get("ready", True) for end in endpoint_slice.get("endpoints") or ())
        ]
        served = {port.get("name", "") for endpoint_slice in ready for port in endpoint_slice.get("ports") or ()}
        unserved = [
            str(port["port"]) for port in service["spec"].get("ports", ()) if port.get("name", "") not in served
        ]
        if not ready:
            return "it has no ready endpoints"
        return f"it has no endpoints for port {', '.join(unserved)}" if unserved else ""

    def empty_mounts(self, keyless: Collection[_Source]) -> list[Symptom]:
        """Return the empty mounts of running containers, once for all replicas of a workload."""
        roots = _container_roots()
        symptoms: dict[tuple[str, str], Symptom] = {}
        for pod in self.of("Pod"):
            owner = (pod["metadata"].get("ownerReferences") or [pod["metadata"]])[0]["uid"]
            for symptom in _empty_mounts(pod, roots, keyless):
                symptoms.setdefault((owner, symptom), (pod, symptom))
        return list(symptoms.values())


async def keyless_sources(client: RestClient) -> set[_Source]:
    """Return the ConfigMaps and Secrets that have no keys. Their mounts are empty on any cluster."""
    return {
        (kind, obj["metadata"]["namespace"], obj["metadata"]["name"])
        for kind, resource in (("configMap", resources.CONFIGMAPS), ("secret", resources.SECRETS))
        for obj in (await client.list(resource))["items"]
        if not obj.get("data") and not obj.get("binaryData")
    }


def _statuses(pod: JSONObject) -> list[JSONObject]:
    return [*pod["status"].get("initContainerStatuses", ()), *pod["status"].get("containerStatuses", ())]


def _pod_symptom(pod: JSONObject) -> str:
    """Return why a pod has not started, or "" if it has succeeded or all its containers are up."""
    status = pod["status"]
    holding = {condition["type"] for condition in status.get("conditions", ()) if condition["status"] == "True"}
    if status["phase"] == "Succeeded" or "ContainersReady" in holding:
        return ""
    waiting = [container["state"]["waiting"] for container in _statuses(pod) if "waiting" in container["state"]]
    messages = (detail.get("message") for detail in (status, *waiting, *status.get("conditions", ())))
    return next(filter(None, messages), f"it is {status['phase']}")


def _workload_symptom(workload: JSONObject) -> str:
    spec, status = workload["spec"], workload.get("status", {})
    if workload["kind"] == "Job":
        is_complete = any(condition["type"] == "Complete" for condition in status.get("conditions", ()))
        return "" if is_complete or spec.get("suspend") else "it has not completed"
    if not status.get("observedGeneration"):
        return "its controller has not seen it"
    if workload["kind"] == "DaemonSet":
        present, wanted = status.get("currentNumberScheduled", 0), status.get("desiredNumberScheduled", 0)
    else:
        present, wanted = status.get("replicas", 0), spec["replicas"]
    return f"it has {present} of {wanted} pods" if present < wanted else ""


def _container_roots() -> dict[str, Path]:
    """Return the root directory of a process in each cgroup, by the cgroup's name: a container's is its ID."""
    roots = {}
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # it has just exited
            for line in (process / "cgroup").read_text().splitlines():
                roots[line.rpartition("/")[2]] = process / "root"
    return roots


def _empty_mounts(pod: JSONObject, roots: dict[str, Path], keyless: Collection[_Source]) -> Iterator[str]:
    """Describe each mount that should bring files and is an empty directory, as its container sees it."""
    volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes", ())}
    specs = {spec["name"]: spec for spec in (*pod["spec"]["containers"], *pod["spec"].get("initContainers", ()))}
    for status in _statuses(pod):
        if "running" not in status["state"] or not (root := roots.get(status["containerID"].partition("://")[2])):
            continue
        for mount in specs[status["name"]].get("volumeMounts", ()):
            path = root / mount["mountPath"].lstrip("/")
            kind, name = _expected_source(volumes[mount["name"]], mount)
            if kind and path.is_dir() and all(entry.name.startswith("..") for entry in path.iterdir()):
                source = f"{kind} {name}" + (f", subPath {mount['subPath']}" if mount.get("subPath") else "")
                source += ", which has no keys" if (kind, pod["metadata"]["namespace"], name) in keyless else ""
                yield f"{mount['mountPath']} in container {status['name']} is empty ({source})"


def _expected_source(volume: JSONObject, mount: JSONObject) -> tuple[str, str]:
    """Return the type and name of a mount's source; none if it may be empty: scratch space, state, optional objects."""
    kind = next((kind for kind in _FILLED_VOLUMES if kind in volume), "")
    source = volume.get(kind, {})
    is_state = source.get("type") == "DirectoryOrCreate" and not mount.get("readOnly")
    parts = [part for projection in source.get("sources") or () for part in projection.values()] or [source]
    if not kind or all(part.get("optional") for part in parts) or is_state:
        return "", ""
    return kind, source.get("path") or source.get("name") or source.get("secretName") or volume["name"]
