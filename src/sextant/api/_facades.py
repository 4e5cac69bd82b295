"""The facades of a Compose service: objects that only describe its containers. No I/O. See docs/format/docker.md.

A service that runs as a workload has a Deployment or a Job, and a Service for each published port. A service that runs
as containers of Docker's engine has facades with the same names, so that ``kubectl logs deploy/NAME`` and the like work
for both. A facade selects the engine's pods, but never starts or owns a pod.

``sextant compose`` writes an ``Outline`` on the service's headless Service. A controller derives the facades from that
and from the pods, and an admission plug-in refuses edits that could have no effect. The API server removes
a facade when somebody creates or applies a real Deployment or Job with its name.
"""

from collections.abc import Iterable

import msgspec

from sextant.api._containers import SCHEDULER, is_facade
from sextant.apimachinery import meta
from sextant.foundation.jsonio import JSONMapping, JSONObject

OUTLINE_ANNOTATION = "sextant.dev/outline.v1"
"""On the headless Service of a Compose service: its ``Outline``."""
FACADE_ANNOTATION = "sextant.dev/facade.v1"
"""On a facade: a digest of the spec that the controller gave it."""
FACADE_CONTROLLER = "compose-facade-controller"
WITHHELD_NAMESPACE = "kube-system"
WITHHELD_NAME = "sextant-facades-withheld"
"""The ConfigMap that keeps the controller from making facades, as before a rollback."""
COMPLETED = "service_completed_successfully"
"""A service that another one awaits with this condition is described as a Job."""


_WORKLOAD_TYPES = (("apps/v1", "Deployment"), ("batch/v1", "Job"))
_MAX_PORTS = 128
_MAX_NAME_LENGTH = 63
_NAME_INFIXES = {"tcp": "port", "udp": "udp"}


class Port(msgspec.Struct, frozen=True):
    """A port as the Compose file publishes it, whichever port of the machine it has got."""

    published: int
    target: int
    protocol: str


class Outline(msgspec.Struct, frozen=True, rename="camel"):
    """What the facades of a service need from its Compose file."""

    image: str
    is_job: bool = False
    ports: list[Port] = []

    @property
    def kind(self) -> str:
        return "Job" if self.is_job else "Deployment"

    def port_services(self, service: str) -> dict[str, Port]:
        """Return the ports by the names of their Services. Of those with one name, the first counts."""
        named: dict[str, Port] = {}
        for port in self.ports[:_MAX_PORTS]:
            if infix := _NAME_INFIXES.get(port.protocol):
                named.setdefault(f"{service}-{infix}-{port.published}", port)
        return {name: port for name, port in named.items() if len(name) <= _MAX_NAME_LENGTH}

    def names(self, service: str) -> list[tuple[str, str]]:
        """Return the kind and the name of each facade."""
        return [(self.kind, service), *(("Service", name) for name in self.port_services(service))]


def gives_way(stored: JSONObject, new: JSONObject) -> bool:
    """Whether ``stored`` is a facade that the creation of ``new``, with the same kind and name, replaces.

    Whoever may only create must not be able to remove a real workload, so the facade's label alone is not enough.
    """
    if not (may_replace_facade(new) and is_facade(stored) and stored.get("kind") == new["kind"]):
        return False
    return _runs_no_pods(stored) and not meta.finalizers(stored)


def may_replace_facade(new: JSONObject) -> bool:
    """Whether an object is a Deployment or Job that runs pods."""
    return (new.get("apiVersion"), new.get("kind")) in _WORKLOAD_TYPES and not _runs_no_pods(new)


def _runs_no_pods(workload: JSONObject) -> bool:
    return bool(workload["spec"]["template"]["spec"].get("schedulerName") == SCHEDULER)


def published_ports(entries: Iterable[JSONMapping]) -> list[Port]:
    """Read the long form of ``ports``. A range counts as its first port, and a port left to chance as its target."""
    ports = []
    for entry in entries:
        first = str(entry.get("published") or "0").partition("-")[0]
        ports.append(Port(int(first) or entry["target"], entry["target"], entry["protocol"].lower()))
    return ports[:_MAX_PORTS]
