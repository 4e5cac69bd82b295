"""The pod cache of ``k8s_attributes``, indexed by pod association identifiers."""

import os
from collections import deque
from collections.abc import Iterator, Mapping
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.regex import Regex
from sextant._systems.collector.cluster import (
    CRONJOBS,
    DAEMONSETS,
    DEPLOYMENTS,
    HORIZONTALPODAUTOSCALERS,
    JOBS,
    NAMESPACES,
    NODES,
    PODS,
    REPLICASETS,
    STATEFULSETS,
    Deleted,
    EventHandler,
    InformerFactory,
    Registration,
    ResourceType,
    Selection,
    last_state,
)
from sextant._systems.collector.processors.k8s_attributes.config import K8sAttributesConfig
from sextant._systems.collector.processors.k8s_attributes.injected import has_injected_agent
from sextant._systems.collector.processors.k8s_attributes.owners import (
    FieldRules,
    Object,
    cronjob_name,
    deployment_name,
    owner,
    read_fields,
)

type Identifier = tuple[tuple[str, str], ...]
"""A pod association key, as (source name, value) pairs. The name "" stands for the connection's address."""

_KINDS: Final[Mapping[str, ResourceType]] = {
    "namespace": NAMESPACES,
    "node": NODES,
    "deployment": DEPLOYMENTS,
    "replicaset": REPLICASETS,
    "statefulset": STATEFULSETS,
    "daemonset": DAEMONSETS,
    "job": JOBS,
    "cronjob": CRONJOBS,
    "hpa": HORIZONTALPODAUTOSCALERS,
}
_OWNERS: Final = {"ReplicaSet": "replicaset", "StatefulSet": "statefulset", "DaemonSet": "daemonset", "Job": "job"}
_SERVICE_NAMES: Final = ("deployment", "replicaset", "statefulset", "daemonset", "cronjob", "job", "pod")
_IGNORE: Final = "opentelemetry.io/k8s-processor/ignore"


class PodCache:
    """Watches pods, and the other objects that the configuration needs."""

    def __init__(self, config: K8sAttributesConfig, factory: InformerFactory, clock: Clock) -> None:
        self._config = config
        self._clock = clock
        self.wanted = config.extract.wanted
        self._excluded = [Regex(pod.name) for pod in config.exclude.pods if pod.name]
        self._pod_rules = FieldRules("pod", config.extract)
        self.rules = {kind: FieldRules(kind, config.extract) for kind in _KINDS}
        self._pods: dict[Identifier, Object] = {}
        self._leaving: deque[tuple[float, Identifier, Object]] = deque()
        self._running: set[str] = set()
        self.host_network_agents: set[str] = set()
        """The UIDs of the pods with an injected Java agent that no address identifies."""
        self._by_uid: dict[str, dict[str, Object]] = {}
        self._registrations = list(self._follow(factory))

    async def wait_synced(self) -> None:
        """Wait until the initial lists are cached."""
        for registration in self._registrations:
            await registration.wait_synced()

    def _follow(self, factory: InformerFactory) -> Iterator[Registration]:
        namespace = self._config.filter.namespace
        needed = {kind for kind, rules in self.rules.items() if rules}
        by_name = self._config.extract.deployment_name_from_replicaset
        names_deployments = bool(self.wanted & {"k8s.deployment.name", "service.name"})
        if "k8s.deployment.uid" in self.wanted or "deployment" in needed or (names_deployments and not by_name):
            needed.add("replicaset")
        if "k8s.node.uid" in self.wanted:
            needed.add("node")
        if "k8s.cluster.uid" in self.wanted:
            needed.add("namespace")
        if "k8s.cronjob.uid" in self.wanted or "cronjob" in needed:
            needed.add("job")
        # no more is asked for than the Collector asks for, so that roles written for it suffice
        only = {"node": self._config.filter.node_name, "namespace": "" if self.rules["namespace"] else "kube-system"}
        for kind in sorted(needed):
            resource = _KINDS[kind]
            objects = self._by_uid.setdefault(kind, {})
            key = "name" if kind in {"namespace", "node"} else "uid"
            named = Selection(fields=f"metadata.name={only[kind]}") if only.get(kind) else None
            informer = factory.informer(resource, namespace if resource.namespaced else "", named)
            yield informer.add_handler(_keeping(objects, key))
        selection = Selection(labels=self._config.filter.label_selector(), fields=self._config.filter.field_selector())
        handler = EventHandler(lambda pod, _: self._add(pod), self._update, lambda pod: self._remove(last_state(pod)))
        yield factory.informer(PODS, namespace, selection).add_handler(handler)

    def pod(self, identifier: Identifier) -> Object | None:
        """Look up a pod by its association identifier. Return None if it is unknown or ignored."""
        self.expire()
        found = self._pods.get(identifier)
        return None if found is None or self.is_ignored(found) else found

    def at_address(self, address: str) -> Object | None:
        """Return the pod that has, or last had, an IP address. Unlike ``pod``, this finds ignored pods too."""
        self.expire()
        return self._pods.get((("", address),))

    def holds_address(self, pod: Object) -> bool:
        """Whether a pod has neither ended nor been deleted, so that no other pod can have its address."""
        return pod["metadata"]["uid"] in self._running

    def expire(self) -> None:
        """Forget the deleted pods whose grace period is over."""
        now = self._clock.monotonic()
        while self._leaving and self._leaving[0][0] <= now:
            _, gone, pod = self._leaving.popleft()
            if self._pods.get(gone) is pod:
                del self._pods[gone]

    def related(self, kind: str, key: str) -> Object | None:
        """Look up a cached object: a namespace or node by name, and any other kind by UID."""
        return self._by_uid.get(kind, {}).get(key)

    def _add(self, pod: Object) -> None:
        if (pod.get("status") or {}).get("phase") not in ("Succeeded", "Failed"):
            self._running.add(pod["metadata"]["uid"])
        if pod["spec"].get("hostNetwork") and has_injected_agent(pod):
            self.host_network_agents.add(pod["metadata"]["uid"])
        started = (pod.get("status") or {}).get("startTime") or ""
        for identifier in self._identifiers(pod):
            known = self._pods.get(identifier)
            # an address may have gone to a newer pod before the last news of the older one
            if known is None or not started or started >= ((known.get("status") or {}).get("startTime") or ""):
                self._pods[identifier] = pod

    def _update(self, old: Object, new: Object) -> None:
        self._remove(old, kept=frozenset(self._identifiers(new)))
        self._add(new)

    def _remove(self, pod: Object, kept: frozenset[Identifier] = frozenset()) -> None:
        """Expire a pod's association identifiers, except those in ``kept``, after a grace period for late telemetry."""
        self.expire()
        self._running.discard(pod["metadata"]["uid"])
        self.host_network_agents.discard(pod["metadata"]["uid"])
        at = self._clock.monotonic() + self._config.pod_delete_grace_period
        for identifier in set(self._identifiers(pod)) - kept:
            known = self._pods.get(identifier)
            if known is not None and known["metadata"]["uid"] == pod["metadata"]["uid"]:
                self._leaving.append((at, identifier, known))

    def _identifiers(self, pod: Object) -> Iterator[Identifier]:
        status = pod.get("status") or {}
        address = "" if pod["spec"].get("hostNetwork") else status.get("podIP") or ""
        values = {
            **self.attributes(pod),
            "": address,
            "k8s.namespace.name": pod["metadata"].get("namespace", ""),
            "k8s.pod.name": pod["metadata"]["name"],
            "k8s.pod.uid": pod["metadata"]["uid"],
            "host.name": status.get("podIP") or "",
            "k8s.pod.ip": status.get("podIP") or "",
        }
        containers = [
            entry.get("containerID", "").rpartition("://")[2]
            for key in ("containerStatuses", "initContainerStatuses")
            for entry in status.get(key) or ()
        ]
        names = [
            ["" if source.from_ == "connection" else source.name for source in entry.sources]
            for entry in self._config.pod_association
        ]
        for keys in [*names, ["k8s.pod.uid"], [""], ["k8s.pod.ip"]]:
            for container in containers if "container.id" in keys else [""]:
                found = tuple((key, container if key == "container.id" else values.get(key, "")) for key in keys)
                if all(value for _, value in found):
                    yield found

    def is_ignored(self, pod: Object) -> bool:
        annotations = pod["metadata"].get("annotations") or {}
        name = pod["metadata"]["name"]
        return annotations.get(_IGNORE, "").strip().lower() == "true" or any(
            pattern.search(name) for pattern in self._excluded
        )

    def attributes(self, pod: Object) -> dict[str, str]:
        """Return the attributes to add for a pod, excluding those of its containers."""
        if self.is_ignored(pod):
            return {}
        metadata, status = pod["metadata"], pod.get("status") or {}
        names = self.owners(pod)
        found = {
            **names,
            "k8s.pod.name": metadata["name"],
            "k8s.pod.uid": metadata["uid"],
            "k8s.pod.hostname": pod["spec"].get("hostname") or metadata["name"],
            "k8s.pod.ip": status.get("podIP") or "",
            "k8s.pod.start_time": metadata.get("creationTimestamp") or "",
            "k8s.namespace.name": metadata.get("namespace", ""),
            "k8s.node.name": pod["spec"].get("nodeName") or "",
        }
        system = self.related("namespace", "kube-system")
        if system is not None:
            found["k8s.cluster.uid"] = system["metadata"]["uid"]
        labels = metadata.get("labels") or {}
        keys = [f"k8s.{kind}.name" for kind in _SERVICE_NAMES]
        found["service.name"] = next(found[key] for key in keys if found.get(key))
        labelled = {
            "service.name": labels.get("app.kubernetes.io/instance") or labels.get("app.kubernetes.io/name", ""),
            "service.version": labels.get("app.kubernetes.io/version", ""),
        }
        chosen = {key: value for key, value in found.items() if key in self.wanted and value}
        chosen |= read_fields(self._pod_rules.labels, pod, "labels")
        chosen |= {key: value for key, value in labelled.items() if key in self.wanted and value}
        return chosen | read_fields(self._pod_rules.annotations, pod, "annotations")

    def owners(self, pod: Object) -> dict[str, str]:
        """Return the names and UIDs of a pod's owners as attributes, such as ``k8s.replicaset.name``."""
        found: dict[str, str] = {}
        for kind, name in _OWNERS.items():
            reference = owner(pod, kind)
            if reference is None:
                continue
            found |= {f"k8s.{name}.name": reference["name"], f"k8s.{name}.uid": reference["uid"]}
            above = {"replicaset": "Deployment", "job": "CronJob"}.get(name)
            known = self.related(name, reference["uid"])
            upper = owner(known, above) if known is not None and above is not None else None
            if upper is not None and above is not None:
                key = above.lower()
                found |= {f"k8s.{key}.name": upper["name"], f"k8s.{key}.uid": upper["uid"]}
            elif known is None and name == "job":
                found["k8s.cronjob.name"] = cronjob_name(reference["name"], pod)
            elif known is None and name == "replicaset" and self._config.extract.deployment_name_from_replicaset:
                found["k8s.deployment.name"] = deployment_name(reference["name"], pod)
        return found


def _keeping(objects: dict[str, Object], key: str) -> EventHandler:
    """Return an informer event handler that caches objects' metadata in ``objects``, by the metadata field ``key``."""

    def put(found: Object) -> None:
        objects[found["metadata"][key]] = {"metadata": found["metadata"]}

    def drop(found: Deleted) -> None:
        objects.pop(last_state(found)["metadata"][key], None)

    return EventHandler(lambda found, _: put(found), lambda _, found: put(found), drop)


def check_environment(config: K8sAttributesConfig) -> None:
    """Check that the variable named by ``filter::node_from_env_var`` is set.

    Raises:
        ValueError: it is not set.

    """
    name = config.filter.node_from_env_var
    if name and name not in os.environ:
        raise ValueError(f'`node_from_env_var` is configured but envvar "{name}" is not set')
