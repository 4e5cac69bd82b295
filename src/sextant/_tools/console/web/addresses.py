"""The addresses at which each Service is reached, inside the cluster and from the user's machine. Sends no probe."""

from collections.abc import Iterator, Sequence
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.resources import INGRESSES, PODS, SERVICES, ResourceType
from sextant._shared.kube.client.rest import RestClient, Selection
from sextant._shared.kube.kinds.containers import CONTAINER_LABEL, DROPPED_ANNOTATION, BoundPort, state_of
from sextant._shared.kube.kinds.hostports import LOOPBACK, local_ports
from sextant._shared.kube.kinds.loadbalancers import ASSIGNED_CONDITION, balancer_ingress
from sextant._tools.diagnosis.services import Route, routes, selector_of
from sextant._tools.diagnosis.snapshot import Snapshot, group

_GATEWAY: Final = ("istio-ingressgateway", "istio-system")
_NOT_HTTP_PORTS: Final = frozenset({22, 25, 53, 1025, 1433, 1883, 3306, 5432, 5672, 6379, 9092, 11211, 27017})
_NOT_HTTP_NAMES: Final = frozenset({"amqp", "grpc", "mongo", "mysql", "postgres", "postgresql", "redis", "tcp", "tls"})


async def service_addresses(client: RestClient, namespace: str) -> list[JSONObject]:
    """Return the Services that the user may list, each with its selector and its addresses ``inside`` and ``outside``.

    An address is a URL where the port probably speaks HTTP, else ``HOST:PORT``.
    """
    services, ingresses = [await _listed(client, resource, namespace) for resource in (SERVICES, INGRESSES)]
    is_of_containers = any(DROPPED_ANNOTATION in meta.annotations(service) for service in services)
    pods = await _listed(client, PODS, namespace, CONTAINER_LABEL) if is_of_containers else []
    gateway = None
    if ingresses:
        with suppress_status(403, 404):
            gateway = await client.get(SERVICES, *_GATEWAY)
    routed = group(
        ((route.service.namespace, route.service.name), url)
        for route in routes(Snapshot(client.clock.now(), {"Ingress": ingresses}))
        for url in _ingress_urls(route, gateway)
    )
    return [
        {
            "namespace": key[0],
            "name": key[1],
            "selector": selector_of(service),
            "inside": [f"{key[1]}.{key[0]}:{port['port']}" for port in service["spec"].get("ports") or ()],
            "outside": list(
                dict.fromkeys([*_balancer_addresses(service), *_bound_addresses(service, pods), *routed.get(key, ())])
            ),
        }
        for service in services
        for key in [(meta.namespace(service), meta.name(service))]
    ]


def bound_address(port: BoundPort) -> str:
    """Return the address of a port that a container of the engine publishes."""
    host = f"[{port.address}]" if ":" in port.address else port.address
    if port.address in (LOOPBACK, "0.0.0.0", "::"):  # noqa: S104 - only compared
        host = "localhost"
    if port.protocol != "tcp":
        return f"{host}:{port.published}/{port.protocol}"
    return f"{_scheme({'port': port.published, 'targetPort': port.target})}{host}:{port.published}"


def _bound_addresses(service: JSONObject, pods: Sequence[JSONObject]) -> Iterator[str]:
    """Yield what the engine's containers behind a Service publish of the ports that it leads to."""
    selector = selector_of(service).items()
    targets = {port.get("targetPort", port["port"]) for port in service["spec"].get("ports") or ()}
    for pod in pods:
        is_selected = meta.namespace(pod) == meta.namespace(service) and selector <= meta.labels(pod).items()
        if selector and is_selected and (state := state_of(pod)) and not state.is_earlier_run:
            yield from (bound_address(port) for port in state.ports if port.target in targets)


async def _listed(client: RestClient, resource: ResourceType, namespace: str, labels: str = "") -> list[JSONObject]:
    with suppress_status(403, 404):
        return list((await client.list(resource, namespace, selection=Selection(labels=labels)))["items"])
    return []


def _localhost_ports(service: JSONObject) -> dict[int, int]:
    """Return the local port of each published port. Only a Sextant cluster, which sets the condition, has them."""
    conditions = (service.get("status") or {}).get("conditions") or ()
    if not any((one["type"], one["status"]) == (ASSIGNED_CONDITION, "True") for one in conditions):
        return {}
    try:
        return local_ports(service)
    except ValueError:  # the node publishes nothing for a malformed annotation
        return {}


def _balancer_addresses(service: JSONObject) -> Iterator[str]:
    local = _localhost_ports(service)
    hosts = [entry.get("hostname") or entry.get("ip") for entry in balancer_ingress(service)]
    for port in service["spec"].get("ports") or ():
        if port["port"] in local and port.get("protocol", "TCP") == "TCP":
            yield f"{_scheme(port)}localhost:{local[port['port']]}"
        for host in hosts:
            if host and host != service["spec"].get("clusterIP") and not (local and host == LOOPBACK):
                yield f"{_scheme(port)}{f'[{host}]' if ':' in host else host}:{port['port']}"


def _scheme(port: JSONObject) -> str:
    """Guess ``http://``, ``https://`` or nothing from a Service's port. Its name counts as in Istio."""
    declared = (port.get("appProtocol") or port.get("name") or "").lower().partition("-")[0]
    numbers = {port["port"], port.get("targetPort")}
    if port.get("protocol", "TCP") != "TCP" or declared in _NOT_HTTP_NAMES:
        return ""
    if declared in ("http", "https"):
        return f"{declared}://"
    return "" if numbers & _NOT_HTTP_PORTS else "https://" if numbers & {443, 8443} else "http://"


def _ingress_urls(route: Route, gateway: JSONObject | None) -> Iterator[str]:
    """Yield the URLs of a path of an Ingress that a controller serves. The bundled gateway has one under localhost."""
    ingress, host = route.owner, next(iter(route.hosts), "")
    served_at = [entry.get("ip") for entry in balancer_ingress(ingress)]
    if not served_at or not route.path.startswith("/"):
        return
    path = "" if route.path == "/" else route.path
    is_bundled = gateway is not None and served_at == [entry.get("ip") for entry in balancer_ingress(gateway)]
    if gateway and is_bundled and (port := _localhost_ports(gateway).get(80)):
        first_host = next(iter(ingress["spec"].get("rules") or [{}])).get("host", "")
        if host.endswith(".localhost") and "*" not in host:
            yield f"http://{host}:{port}{path}"
            return
        if host == first_host:
            yield f"http://{meta.name(ingress)}.{meta.namespace(ingress)}.localhost:{port}{path}"
    if host and "*" not in host:
        is_secure = any(host in (entry.get("hosts") or ()) for entry in ingress["spec"].get("tls") or ())
        yield f"{'https' if is_secure else 'http'}://{host}{path}"
