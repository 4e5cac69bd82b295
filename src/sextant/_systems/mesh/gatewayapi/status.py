"""Computes the status of Gateway API objects. Condition timestamps are added later, when it is written."""

from collections.abc import Iterator, Sequence
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.mesh.gatewayapi.attachment import attachments, listener_routes
from sextant._systems.mesh.gatewayapi.classes import CONTROLLER, class_status, condition
from sextant._systems.mesh.gatewayapi.listeners import Listener, gateway_above, listeners_of, refusal, services_of
from sextant._systems.mesh.gatewayapi.references import (
    Problem,
    backend,
    backend_authorities,
    backend_tls_policy,
    client_certificate,
    unresolved,
)
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.ingress import entrances
from sextant._systems.mesh.model.kinds import GATEWAY_API, KUBERNETES_GATEWAY, ROUTE_KINDS
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.services import Service

_INVALID_LISTENERS: Final = Problem("ListenersNotValid", "see the conditions of the listeners")


@derived
def status_of(world: World, config: Config, fault: str) -> JSONObject | None:
    """Compute this controller's part of a Gateway API object's status; None if it has no part in it.

    ``fault`` says why the object was rejected, if it was.
    """
    if config.kind in ROUTE_KINDS:
        return {"parents": list(_parents(world, config, fault))}
    if config.kind == "BackendTLSPolicy":
        return {"ancestors": _ancestors(world, config)}
    if config.kind == "GatewayClass" and config.spec["controllerName"] == CONTROLLER:
        return class_status(config)
    if config.kind in (KUBERNETES_GATEWAY, "ListenerSet") and (gateway := gateway_above(world, config)):
        if fault:
            return {
                "conditions": [
                    condition(config, name, Problem("Invalid", fault)) for name in ("Accepted", "Programmed")
                ]
            }
        own = [listener for listener in listeners_of(world, gateway) if listener.owner.key == config.key]
        status = _listener_set(config, own) if config.kind == "ListenerSet" else _gateway(world, config, own)
        return status | {"listeners": [_listener(world, listener) for listener in own]}
    return None


def _parents(world: World, route: Config, fault: str) -> Iterator[JSONObject]:
    resolved = condition(route, "ResolvedRefs", next(unresolved(world, route), None))
    for attachment in attachments(world, route):
        accepted = condition(route, "Accepted", Problem("UnsupportedValue", fault) if fault else attachment.problem)
        yield {"parentRef": attachment.ref, "controllerName": CONTROLLER, "conditions": [accepted, resolved]}


def _listener(world: World, listener: Listener) -> JSONObject:
    owner, problems = listener.owner, listener.problems
    conditions = [condition(owner, name, problems.get(name)) for name in ("Accepted", "Programmed", "ResolvedRefs")]
    conflicted = condition(owner, "Conflicted", problems.get("Conflicted", Problem("NoConflicts", "")))
    return {
        "name": listener.name,
        "supportedKinds": [{"group": GATEWAY_API, "kind": kind} for kind in listener.kinds],
        "attachedRoutes": len(listener_routes(world, listener)),
        "conditions": [*conditions, conflicted | {"status": str("Conflicted" in problems)}],
    }


def _listener_set(config: Config, listeners: Sequence[Listener]) -> JSONObject:
    problem = None if any(listener.is_served for listener in listeners) else _INVALID_LISTENERS
    if not listeners:
        problem = Problem("NotAllowed", "the gateway's allowedListeners do not admit this namespace")
    return {"conditions": [condition(config, name, problem) for name in ("Accepted", "Programmed")]}


def _gateway(world: World, gateway: Config, listeners: Sequence[Listener]) -> JSONObject:
    invalid = ["Accepted" in listener.problems for listener in listeners]
    refused = refusal(gateway) or (_INVALID_LISTENERS if all(invalid) else None)
    accepted = condition(gateway, "Accepted", refused or (_INVALID_LISTENERS if any(invalid) else None))
    addresses = [address for service in services_of(world, gateway) for address in _addresses(service)]
    asked = {
        address["value"]
        for address in gateway.spec.get("addresses", ())
        if address.get("type") != "Hostname" and address.get("value")
    }
    pending = None
    if refused:
        pending = Problem("Invalid", refused.message)
    elif not addresses:
        pending = Problem("AddressNotAssigned", "the gateway's Service has no address yet")
    elif missing := asked - {address["value"] for address in addresses}:
        pending = Problem("AddressNotUsable", f"no load balancer has assigned {', '.join(sorted(missing))}")
    presented = client_certificate(world, gateway)
    conditions = [
        accepted | {"status": str(not refused)},
        condition(gateway, "Programmed", pending),
        condition(gateway, "ResolvedRefs", presented if isinstance(presented, Problem) else None),
    ]
    if any(listener.admits_untrusted for listener in listeners):
        conditions.append(condition(gateway, "InsecureFrontendValidationMode") | {"reason": "ConfigurationChanged"})
    sets = {listener.owner.key for listener in listeners_of(world, gateway) if listener.is_served} - {gateway.key}
    return {"addresses": addresses, "conditions": conditions, "attachedListenerSets": len(sets)}


def _addresses(service: Service) -> list[JSONObject]:
    types = {"ip": "IPAddress", "hostname": "Hostname"}
    return [
        {"type": kind, "value": address[key]}
        for address in entrances(service)
        for key, kind in types.items()
        if address.get(key)
    ]


def _ancestors(world: World, policy: Config) -> list[JSONObject]:
    found = backend_authorities(world, policy)
    broken = found if isinstance(found, Problem) else None
    refused = Problem("NoValidCACertificate", broken.message) if broken else None
    users: set[tuple[str, str]] = set()
    for target in policy.targets:
        if service := world.get(target["kind"], policy.namespace, target["name"]):
            users.update(_gateways_using(world, service))
            winner = backend_tls_policy(world, service, target.get("sectionName", ""))
            if winner and winner.key != policy.key:
                refused = Problem("Conflicted", f"{winner.origin} is older and has the same target")
    conditions = [condition(policy, "Accepted", refused), condition(policy, "ResolvedRefs", broken)]
    refs = [
        {"group": GATEWAY_API, "kind": "Gateway", "namespace": where, "name": name} for where, name in sorted(users)
    ]
    return [{"ancestorRef": ref, "controllerName": CONTROLLER, "conditions": conditions} for ref in refs[:16]]


def _gateways_using(world: World, service: Config) -> Iterator[tuple[str, str]]:
    for route in (obj for kind in ROUTE_KINDS for obj in world.all(kind)):
        used = (
            backend(world, route, ref) for rule in route.spec.get("rules", ()) for ref in rule.get("backendRefs", ())
        )
        if any(isinstance(backend, Service) and backend.source.key == service.key for backend in used):
            yield from (
                attachment.parent[1:]
                for attachment in attachments(world, route)
                if attachment.parent[0] == KUBERNETES_GATEWAY
            )
