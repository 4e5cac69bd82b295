"""Analysis of what selects workloads: selectors that match nothing, and objects that compete for the same pods."""

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from sextant._systems.mesh.inject.opt_in import is_wanted
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.kinds import KUBERNETES_GATEWAY
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.workloads import Workload, pod_workload
from sextant._systems.mesh.validation.messages import Finding, missing

_CONFLICTS: Final = {
    "Sidecar": ("MultipleSidecarsWithoutWorkloadSelectors", "ConflictingSidecarWorkloadSelectors"),
    "Telemetry": ("MultipleTelemetriesWithoutWorkloadSelectors", "ConflictingTelemetryWorkloadSelectors"),
}
"""The messages for rivals without and with a selector. Both rivals get one."""


class Replicas(NamedTuple):
    """Pods that differ in nothing that the analyzers look at. ``is_in_mesh``: they have a proxy, or will get one."""

    workload: Workload
    has_proxy: bool
    is_in_mesh: bool


@derived
def replicas_in(world: World, namespace: str) -> frozenset[Replicas]:
    """Return the distinct pods of a namespace, or of all for "". Scaling a workload does not change the result."""
    return frozenset(_replicas_of(world, pod) for pod in world.all("Pod", namespace))


@derived
def _replicas_of(world: World, pod: Config) -> Replicas:
    return Replicas(pod_workload(world, pod), pod.spec["hasProxy"], pod.spec["hasProxy"] or wants_proxy(world, pod))


@derived
def knows_pods(world: World) -> bool:
    """Whether there are any pods. In manifests alone there are none, and that a selector matches none means nothing."""
    return bool(world.all("Pod"))


def wants_proxy(world: World, pod: Config) -> bool:
    namespace = world.get("Namespace", "", pod.namespace)
    return not pod.spec["hostNetwork"] and is_wanted(pod.labels, pod.annotations, namespace.labels if namespace else {})


def selected(world: World, config: Config) -> list[Replicas]:
    is_global = config.kind == "Gateway" or config.namespace == world.settings.root_namespace
    candidates = replicas_in(world, "" if is_global else config.namespace)
    return [replicas for replicas in candidates if config.selects(replicas.workload.labels)]


def selection(world: World, config: Config) -> Iterator[Finding]:
    """Report a selector that matches no pod, and a policy whose pods have no proxy to enforce it."""
    is_policy = config.kind == "AuthorizationPolicy" and not config.targets
    if not knows_pods(world) or not (
        config.selector or (is_policy and config.namespace != world.settings.root_namespace)
    ):
        return
    found, labels = selected(world, config), ",".join(f"{key}={value}" for key, value in config.selector.items())
    if not found and config.kind in ("Gateway", "Sidecar", "Telemetry"):
        yield missing("selector", labels)
    elif not found or (is_policy and not any(replicas.is_in_mesh for replicas in found)):
        cause = " (the pods that match have no proxy)" if found else ""
        message = f"No matching workloads for this resource with the following labels: {labels}{cause}"
        yield Finding("NoMatchingWorkloadsFound", message)


def targets(world: World, config: Config) -> Iterator[Finding]:
    for target in config.targets:
        if target["kind"] == "Gateway" and world.get(KUBERNETES_GATEWAY, config.namespace, target["name"]) is None:
            yield missing("Gateway of the Gateway API", target["name"])


def shadowing(world: World, config: Config) -> Iterator[Finding]:
    """Report objects of a kind of which only the oldest counts for a workload."""
    own = selected(world, config) if config.selector else []
    if config.namespace == world.settings.root_namespace and any(
        replicas.workload.namespace != config.namespace for replicas in own
    ):
        yield Finding("IneffectivePolicy", "With a selector this does not reach the workloads of other namespaces.")
    rivals = [other for other in world.all(config.kind, config.namespace) if _competes(config, other, own)]
    if not rivals:
        return
    name = _CONFLICTS[config.kind][bool(config.selector)] if config.kind in _CONFLICTS else "IneffectivePolicy"
    if rivals[0].seniority < config.seniority:
        yield Finding(
            name, f"{rivals[0].origin} is older and selects the same workloads, so this has no effect on them."
        )
    elif config.kind in _CONFLICTS:
        yield Finding(name, f"{rivals[0].origin} selects the same workloads, and has no effect on them: this is older.")


def _competes(config: Config, other: Config, own: Sequence[Replicas]) -> bool:
    return other.key != config.key and (
        (other.selector, other.targets) == (config.selector, config.targets)
        or (bool(other.selector) and any(other.selects(replicas.workload.labels) for replicas in own))
    )
