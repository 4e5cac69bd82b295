"""The kubelet of a simulated node on which some containers are local processes."""

from dataclasses import replace
from functools import partial
from typing import Any

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.kubernetes.node.lifecycle.prober import KINDS
from sextant._systems.kubernetes.node.lifecycle.shared import PodServices
from sextant._systems.kubernetes.node.pod.environment import service_variables
from sextant._systems.kubernetes.node.pod.spec import every_container, find_container
from sextant._tools.simulation.kubelet import SimulatedKubelet
from sextant._tools.simulation.local.network import LOOPBACK
from sextant._tools.simulation.local.pods import LocalPods
from sextant._tools.simulation.local.probes import delegated_handlers
from sextant._tools.simulation.local.process import ProgramState
from sextant._tools.simulation.local.runtime import LocalRuntime, warner
from sextant._tools.simulation.local.volumes import LocalVolumes
from sextant._tools.simulation.outcomes import ANNOTATION_PREFIX, outcome_of

_UNAPPLIED_OF_POD = ("hostNetwork", "hostAliases", "dnsConfig", "securityContext")
_UNAPPLIED_OF_CONTAINER = ("securityContext", "volumeDevices", "stdin", "tty")


class LocalKubelet(SimulatedKubelet):
    """Probes of local pods wait by ``wall``, since a process does not get faster when the cluster skips time."""

    def __init__(self, local: LocalPods, wall: Clock, *args: Any, **kwargs: Any) -> None:
        self._local, self._wall = local, wall
        self._create_runtime = partial(LocalRuntime, local, self._lookup)
        super().__init__(*args, **kwargs)

    def _isolated(self, pod: JSONObject) -> JSONObject:
        copy = super()._isolated(pod)
        if not self._is_local(pod):
            return copy
        copy["spec"].pop("hostNetwork", None)
        for container in every_container(copy):
            if state := self._local.state_of(container):
                self._make_local(container, pod, state)
            else:
                warner(self._local, container)("it is simulated, beside a local one: neither it nor its probes run")
        return copy

    def _make_local(self, container: JSONObject, pod: JSONObject, state: ProgramState) -> None:
        """Give the isolated copy of a container of ``pod`` its handlers and variables back."""
        original, warn = find_container(pod, container["name"]), warner(self._local, container)
        for kind in KINDS:
            container.pop(kind, None)
        container["env"] = [*_api_variables(state.access.port), *(original.get("env") or ())]
        container.update(delegated_handlers(original, state.program, warn))
        if unapplied := _unapplied_fields(pod, original):
            warn(f"not applied: {', '.join(unapplied)}")
        if self._has_unapplied_outcome(pod, container["name"]):
            warn("not applied: its simulated outcome")

    def _has_unapplied_outcome(self, pod: JSONObject, name: str) -> bool:
        """Whether a rule or an annotation decides more than the container's pull and usage."""
        annotations = pod["metadata"].get("annotations") or {}
        others = {key: value for key, value in annotations.items() if not key.startswith(ANNOTATION_PREFIX)}
        default = outcome_of(pod | {"metadata": pod["metadata"] | {"annotations": others}}, name, ())
        try:
            wanted = outcome_of(pod, name, self._rules)
        except ValueError:  # an event reports it
            return False
        return replace(wanted, start_delay=0, pull_error="", usage={}) != default

    def _pod_services(self) -> PodServices:
        volumes = LocalVolumes(self._info.data_dir / "pods", self._is_local)
        self._services = replace(
            super()._pod_services(), volumes=volumes, probe_clock=self._probe_clock, runs_programs=self._is_local
        )
        return self._services

    def _is_local(self, pod: JSONMapping) -> bool:
        return any(map(self._local.state_of, every_container(pod)))

    def _probe_clock(self, pod: JSONMapping) -> Clock | None:
        return self._wall if self._is_local(pod) else None

    def _lookup(self, uid: str) -> tuple[JSONObject, PodServices] | None:
        worker = self._running.get(uid) if self._running else None
        return (worker.pod, self._services) if worker else None


def _api_variables(port: int) -> list[JSONObject]:
    """Return the variables that lead to the API server. They come first, so that ``$(NAME)`` finds them."""
    service = {
        "metadata": {"name": "kubernetes"},
        "spec": {"clusterIP": LOOPBACK, "ports": [{"name": "https", "port": port}]},
    }
    return [{"name": name, "value": value} for name, value in service_variables([service]).items()]


def _unapplied_fields(pod: JSONMapping, container: JSONMapping) -> list[str]:
    nested = {
        "resources.limits": (container.get("resources") or {}).get("limits"),
        "lifecycle.stopSignal": (container.get("lifecycle") or {}).get("stopSignal"),
        "hostPort": any(port.get("hostPort") for port in container.get("ports") or ()),
    }
    fields = {*filter(pod["spec"].get, _UNAPPLIED_OF_POD), *filter(container.get, _UNAPPLIED_OF_CONTAINER)}
    return sorted(fields.union(filter(nested.get, nested)))
