"""Names the Ingresses, routes and policies whose traffic releases up to 0.5.0 let pass, and this one does not."""

import re

import orjson

from sextant._cluster.supervision.object_warnings import ingress_world
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import (
    CONFIGMAPS,
    INGRESSES,
    NAMESPACES,
    NETWORKPOLICIES,
    PODS,
    SECRETS,
    SERVICES,
    ResourceType,
)
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.ingress_annotations import SHARED_HOSTS
from sextant._systems.kubernetes.node.net.policyrules import allows_lookups, directions_of

_OTHER_HOST = f"use another host, or annotate the owner's Ingress with {SHARED_HOSTS}=true"
_REMEDIES = {
    "HostTaken": _OTHER_HOST,
    "TLSHostTaken": _OTHER_HOST,
    "TLSSecretNotShared": "add it, or copy the Secret to the Ingress's namespace",
}
"""By the reason of the event that the Ingress would get."""
_ALLOW_DNS = "allow port 53, UDP and TCP, to the pods k8s-app=kube-dns in kube-system"
_HTTP_ROUTES = ResourceType("gateway.networking.k8s.io", "v1", "httproutes", "HTTPRoute")
_PORT_SERVICE = re.compile(r"(?<![a-z0-9-])[a-z0-9-]{1,63}-(?:port|udp)-[0-9]+")


async def unserved_ingresses(client: RestClient) -> list[str]:
    """Return a sentence for each host or TLS Secret that an Ingress may no longer use."""
    world = await ingress_world(client)
    if world is None:
        return []
    from sextant._systems.mesh.kubernetes.ingress_notices import notices
    from sextant._systems.mesh.model.config import config_of
    from sextant._systems.mesh.model.ingress import served_ingresses
    from sextant._systems.mesh.model.ingress_tls import OWNERS_NAME

    root, ingresses = world.settings.root_namespace, served_ingresses(world, "")
    needed = {(CONFIGMAPS, root, OWNERS_NAME)}
    for ingress in ingresses:
        names = filter(None, (entry.get("secretName") for entry in ingress.spec.get("tls") or ()))
        needed |= {(SECRETS, namespace, name) for name in names for namespace in (ingress.namespace, root)}
    for resource, namespace, name in needed:
        if stored := await find(client, resource, name, namespace):
            world.put(config_of(resource.kind, stored))
    return [
        f"{ingress.origin} will not be served as written: {notice.message}; {_REMEDIES[notice.reason]}"
        for ingress in ingresses
        for notice in notices(world, ingress, client.clock.now())
        if notice.reason in _REMEDIES
    ]


async def routes_with_fewer_retries(client: RestClient) -> list[str]:
    """Return a sentence for each HTTPRoute that relies on the default number of retries."""
    return [
        f"HTTPRoute {meta.key_of(route)} will retry once, not twice: to keep that, set 'attempts: 2' in its 'retry'"
        for route in await _http_routes(client)
        if any("retry" in rule and "attempts" not in rule["retry"] for rule in route["spec"].get("rules") or ())
    ]


async def _http_routes(client: RestClient) -> list[JSONObject]:
    with suppress_status(404):
        return list((await client.list(_HTTP_ROUTES, ""))["items"])
    return []  # the cluster has no Gateway API


async def users_of_port_services(client: RestClient) -> list[str]:
    """Return a sentence for each pod, Ingress or route that names the Service of a container's published port."""
    services = (await client.list(SERVICES, ""))["items"]
    doomed = {meta.name(one) for one in services if "sextant.dev/facade-of" in meta.labels(one)}
    if not any(map(_PORT_SERVICE.fullmatch, doomed)):
        return []
    users = {resource.kind: (await client.list(resource, ""))["items"] for resource in (PODS, INGRESSES)}
    users[_HTTP_ROUTES.kind] = await _http_routes(client)
    return [
        f"{kind} {meta.key_of(user)} names the Service {name}, which will be deleted: "
        "name the Compose service and its container's port"
        for kind, objects in users.items()
        for user in objects
        for name in sorted(doomed.intersection(_PORT_SERVICE.findall(orjson.dumps(user["spec"]).decode())))
    ]


async def policies_without_dns(client: RestClient) -> list[str]:
    """Return a sentence for each NetworkPolicy that limits the egress of pods to which no policy allows DNS."""
    policies = [one for one in (await client.list(NETWORKPOLICIES, ""))["items"] if "Egress" in directions_of(one)]
    if not policies:
        return []
    namespaces = {meta.name(one): meta.labels(one) for one in (await client.list(NAMESPACES))["items"]}
    pods = [pod for pod in (await client.list(PODS, ""))["items"] if not pod["spec"].get("hostNetwork")]
    allowing = [policy for policy in policies if allows_lookups(policy, namespaces)]
    return [
        f"the pods of NetworkPolicy {meta.key_of(policy)} will resolve no names, as egress rules will apply to DNS: "
        f"{_ALLOW_DNS}"
        for policy in policies
        if policy not in allowing
        and not all(any(_selects(other, pod) for other in allowing) for pod in _subjects(policy, pods))
    ]


def _subjects(policy: JSONObject, pods: list[JSONObject]) -> list[JSONObject]:
    """Return the pods that a policy selects. If it has none now, as between a CronJob's runs, return a stand-in."""
    labels = (policy["spec"].get("podSelector") or {}).get("matchLabels") or {}
    stand_in = {"metadata": {"namespace": meta.namespace(policy), "labels": labels}}
    return [pod for pod in pods if _selects(policy, pod)] or [stand_in]


def _selects(policy: JSONObject, pod: JSONObject) -> bool:
    selector = selector_from_label_selector(policy["spec"].get("podSelector") or {})
    return meta.namespace(pod) == meta.namespace(policy) and selector.matches(meta.labels(pod))
