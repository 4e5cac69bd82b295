"""Passes a port at localhost from a Compose service that does not run to one that wants it.

In Docker a stopped container holds no port. Here its LoadBalancer stays, so it is turned into a ClusterIP Service,
which publishes nothing, and back when its service starts.
"""

from collections.abc import Collection, Sequence

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import DEPLOYMENTS, PODS, SERVICES
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.docker_annotations import annotation
from sextant._shared.kube.kinds.hostports import local_ports, local_udp_ports
from sextant._shared.kube.kinds.projects import (
    PROJECT_LABEL,
    PUBLISHES_ANNOTATION,
    State,
    awaits_start,
    replica_of,
    wanted_replicas,
)

Port = tuple[int, str]
"""A number, and ``tcp`` or ``udp``."""
_PUBLISHING: JSONObject = {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False}
_RELEASED: JSONObject = {"type": "ClusterIP", "allocateLoadBalancerNodePorts": None, "externalTrafficPolicy": None}


async def release_idle_ports(
    client: RestClient, objects: Sequence[JSONObject], *, of_scaled_down: bool = True
) -> tuple[set[Port], set[Port]]:
    """Free the ports that ``objects`` publish for Compose services. Return those freed, and those still in use.

    Without ``of_scaled_down``, a service that is scaled to 0 keeps its ports, which ``kubectl scale`` cannot regain.
    """
    wanted = {port for obj in objects if annotation(obj, PUBLISHES_ANNOTATION) for port in _ports_of(obj)}
    own = {(meta.namespace(obj), meta.name(obj)) for obj in objects if obj["kind"] == SERVICES.kind}
    return await release_ports(client, wanted, own, of_scaled_down=of_scaled_down)


async def release_ports(
    client: RestClient, wanted: set[Port], own: Collection[tuple[str, str]] = (), *, of_scaled_down: bool = True
) -> tuple[set[Port], set[Port]]:
    """Do the same for the ``wanted`` ports. The Services in ``own``, by namespace and name, keep theirs."""
    freed, in_use = set[Port](), set[Port]()
    for holder in ((await client.list(SERVICES))["items"] or ()) if wanted else ():
        ports = wanted & _ports_of(holder)
        if not ports or (meta.namespace(holder), meta.name(holder)) in own:
            continue
        if await _is_idle(client, holder, if_scaled_down=of_scaled_down):
            await client.patch(SERVICES, meta.name(holder), {"spec": _RELEASED}, meta.namespace(holder))
            freed |= ports
        else:
            in_use |= ports
    return freed, in_use


async def regain_ports(client: RestClient, workload: JSONObject) -> set[Port]:
    """Publish again the ports that a workload has had to release. If any are in use, only return those."""
    namespace = meta.namespace(workload)
    selection = Selection(labels=f"{PROJECT_LABEL}={meta.labels(workload)[PROJECT_LABEL]}")
    released = [
        obj | {"kind": SERVICES.kind, "spec": obj["spec"] | _PUBLISHING}
        for obj in (await client.list(SERVICES, namespace, selection=selection))["items"] or ()
        if annotation(obj, PUBLISHES_ANNOTATION) == meta.name(workload) and obj["spec"]["type"] == _RELEASED["type"]
    ]
    _, in_use = await release_idle_ports(client, released)
    for obj in () if in_use else released:
        await client.patch(SERVICES, meta.name(obj), {"spec": _PUBLISHING}, namespace)
    return in_use


def _ports_of(service: JSONObject) -> set[Port]:
    try:
        tcp = {(port, "tcp") for port in local_ports(service).values()}
    except ValueError:  # the node publishes nothing for a malformed annotation
        tcp = set()
    return tcp | {(port, "udp") for port in local_udp_ports(service).values()}


async def _is_idle(client: RestClient, service: JSONObject, *, if_scaled_down: bool) -> bool:
    """Whether a LoadBalancer is that of a Compose service that neither runs nor is about to."""
    name, namespace = annotation(service, PUBLISHES_ANNOTATION), meta.namespace(service)
    workload = await find(client, DEPLOYMENTS, name, namespace) if name else None
    if not workload:
        return False
    labels = ",".join(f"{key}={value}" for key, value in (service["spec"].get("selector") or {}).items())
    pods = (await client.list(PODS, namespace, selection=Selection(labels=labels)))["items"] or ()
    states = {replica_of(pod, name).state for pod in pods} - {State.REMOVING}
    if states:
        return states == {State.EXITED}
    return awaits_start(workload) or (if_scaled_down and not wanted_replicas(workload))
