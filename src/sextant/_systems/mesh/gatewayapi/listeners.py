"""The Gateway API gateways that this controller manages, and their listeners, including those of ListenerSets."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._systems.mesh.gatewayapi.classes import CONTROLLER, DEFAULT_CLASS
from sextant._systems.mesh.gatewayapi.references import Problem, authorities, certificate
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.credentials import ca_bundle
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.kinds import GATEWAY_API, KUBERNETES_GATEWAY
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.service_registry import services_named
from sextant._systems.mesh.model.services import Service
from sextant._systems.mesh.model.workloads import GATEWAY_NAME, Workload

_TLS_MODE: Final = "gateway.istio.io/tls-terminate-mode"
_TLS_MODES: Final = ("SIMPLE", "MUTUAL", "OPTIONAL_MUTUAL", "ISTIO_MUTUAL")
_KINDS: Final = {
    "HTTP": ("HTTPRoute", "GRPCRoute"),
    "HTTPS": ("HTTPRoute", "GRPCRoute"),
    "TLS": ("TLSRoute",),
    "TCP": ("TCPRoute",),
    "UDP": ("UDPRoute",),
}


@dataclass(slots=True)
class Listener:
    """A Gateway API listener, declared by ``owner``: a Gateway or a ListenerSet.

    ``problems`` holds its errors by status condition type.
    """

    owner: Config
    name: str
    port: int
    protocol: str
    hostname: str
    spec: JSONMapping
    kinds: Sequence[str] = ()
    certificates: list[str] = field(default_factory=list)
    client_authorities: str = ""
    revoked_clients: str = ""
    requires_client: bool = False
    problems: dict[str, Problem] = field(default_factory=dict)

    @property
    def is_served(self) -> bool:
        return "Programmed" not in self.problems

    @property
    def tls_mode(self) -> str:
        """The listener's TLS termination mode, in the terms of Istio's Gateway, or "" if it does not terminate TLS."""
        tls = self.spec.get("tls", {})
        terminates = self.protocol in ("HTTPS", "TLS") and tls.get("mode") != "Passthrough"
        return (tls.get("options", {}).get(_TLS_MODE) or "SIMPLE") if terminates else ""

    @property
    def admits_untrusted(self) -> bool:
        """Whether the listener accepts a client whose certificate fails validation."""
        return bool(self.client_authorities) and not self.requires_client and self.tls_mode == "SIMPLE"


def is_ours(world: World, gateway: Config) -> bool:
    name = gateway.spec["gatewayClassName"]
    found = world.get("GatewayClass", "", name)
    return bool(found.spec["controllerName"] == CONTROLLER if found else name == DEFAULT_CLASS)


def refusal(gateway: Config) -> Problem | None:
    """Return the reason for setting a Gateway's Accepted condition to False, or None if it is accepted."""
    if "parametersRef" in gateway.spec.get("infrastructure", {}):
        return Problem("InvalidParameters", "infrastructure.parametersRef is not supported")
    if any(
        address.get("type", "IPAddress") not in ("IPAddress", "Hostname")
        for address in gateway.spec.get("addresses", ())
    ):
        return Problem("UnsupportedAddress", "an address must be an IPAddress or a Hostname")
    return None


def deployment_name(gateway: Config) -> str:
    """The name of a gateway's Deployment, Service and ServiceAccount."""
    default = f"{gateway.name}-{gateway.spec['gatewayClassName']}".replace(".", "-")
    return gateway.annotations.get("gateway.istio.io/name-override", default)


def manual_hosts(gateway: Config) -> list[str]:
    """Return a Gateway's addresses of type Hostname, which name the Services of a manually deployed gateway."""
    return [
        address["value"]
        for address in gateway.spec.get("addresses", ())
        if address.get("type") == "Hostname" and "value" in address
    ]


def services_of(world: World, gateway: Config) -> list[Service]:
    hosts = (
        world.hostname(address, gateway.namespace) for address in manual_hosts(gateway) or [deployment_name(gateway)]
    )
    return [service for host in hosts for service in services_named(world, host, gateway.namespace)]


@derived
def gateways_of(world: World, workload: Workload) -> Sequence[Config]:
    """Return the gateways that a proxy implements. They are in its own namespace."""
    return [
        gateway
        for gateway in world.all(KUBERNETES_GATEWAY, workload.namespace)
        if is_ours(world, gateway) and not refusal(gateway)
        if workload.labels.get(GATEWAY_NAME) == gateway.name
        or any(service.selects(workload.labels) for service in services_of(world, gateway))
    ]


def admits(world: World, allowed: JSONMapping, home: str, namespace: str, default: str) -> bool:
    """Whether an ``allowedRoutes`` or ``allowedListeners`` field, ``allowed``, admits objects from ``namespace``.

    ``home`` is the namespace of the object that has the field. ``default`` is used if ``namespaces.from`` is unset.
    """
    rule = allowed.get("namespaces", {})
    source: str = rule.get("from", default)
    if source != "Selector":
        return source == "All" or (source == "Same" and namespace == home)
    found = world.get("Namespace", "", namespace)
    labels = {**(found.labels if found else {}), "kubernetes.io/metadata.name": namespace}
    return selector_from_label_selector(rule.get("selector")).matches(labels)


def gateway_above(world: World, owner: Config) -> Config | None:
    """Return the Gateway that a Gateway or ListenerSet belongs to, or None if this controller does not manage it."""
    ref = owner.spec.get("parentRef")
    found = world.get(KUBERNETES_GATEWAY, ref.get("namespace", owner.namespace), ref["name"]) if ref else owner
    return found if found and is_ours(world, found) else None


@derived
def listeners_of(world: World, gateway: Config) -> Sequence[Listener]:
    """Return a Gateway's listeners in order of precedence. If two conflict, the later one is not served."""
    sets = [
        listener_set
        for listener_set in world.all("ListenerSet")
        if gateway_above(world, listener_set) == gateway
        and admits(world, gateway.spec.get("allowedListeners", {}), gateway.namespace, listener_set.namespace, "None")
    ]
    found: list[Listener] = []
    for owner in (gateway, *sets):
        for spec in owner.spec["listeners"]:
            listener = Listener(owner, spec["name"], spec["port"], spec["protocol"], spec.get("hostname", "*"), spec)
            _resolve_kinds(listener)
            if listener.tls_mode not in ("", "ISTIO_MUTUAL"):
                _resolve_certificates(world, listener)
                if listener.protocol == "HTTPS":
                    _resolve_client_validation(world, gateway, listener)
                if listener.tls_mode != "SIMPLE":
                    _resolve_mutual(world, listener)
            if conflict := _conflict(listener, found):
                listener.problems |= dict.fromkeys(("Accepted", "Programmed", "Conflicted"), conflict)
            found.append(listener)
    return found


def _fail(listener: Listener, condition: str, problem: Problem) -> None:
    listener.problems |= {condition: problem, "Programmed": Problem("Invalid", problem.message)}


def _resolve_kinds(listener: Listener) -> None:
    listener.kinds = possible = _KINDS.get(listener.protocol, ())
    if not possible:
        _fail(listener, "Accepted", Problem("UnsupportedProtocol", f"the protocol must be one of {', '.join(_KINDS)}"))
    if asked := listener.spec.get("allowedRoutes", {}).get("kinds"):
        listener.kinds = [
            entry["kind"]
            for entry in asked
            if entry["kind"] in possible and entry.get("group", GATEWAY_API) == GATEWAY_API
        ]
        if len(listener.kinds) < len(asked):
            listener.problems["ResolvedRefs"] = Problem(
                "InvalidRouteKinds", f"{listener.protocol} takes only {', '.join(possible)}"
            )


def _resolve_certificates(world: World, listener: Listener) -> None:
    found = [certificate(world, listener.owner, ref) for ref in listener.spec.get("tls", {}).get("certificateRefs", ())]
    for problem in found or [Problem("InvalidCertificateRef", "terminating TLS needs certificateRefs")]:
        if isinstance(problem, Problem):
            _fail(listener, "ResolvedRefs", problem)
        else:
            listener.certificates.append(problem)


def _resolve_client_validation(world: World, gateway: Config, listener: Listener) -> None:
    frontend = gateway.spec.get("tls", {}).get("frontend", {})
    by_port = {entry["port"]: entry["tls"] for entry in frontend.get("perPort", ())}
    if validation := by_port.get(listener.port, frontend.get("default", {})).get("validation"):
        found = authorities(world, gateway, validation["caCertificateRefs"])
        if isinstance(found, Problem):
            _fail(listener, "ResolvedRefs", found)
            _fail(listener, "Accepted", Problem("NoValidCACertificate", found.message))
        else:
            listener.client_authorities = found
            listener.requires_client = validation.get("mode") != "AllowInsecureFallback"


def _resolve_mutual(world: World, listener: Listener) -> None:
    """Resolve a listener's client CA: from the gateway, else the certificate's Secret or ``NAME-cacert``."""
    if listener.tls_mode not in _TLS_MODES:
        message = f"{_TLS_MODE} is {listener.tls_mode!r}, not one of {', '.join(_TLS_MODES)}"
        _fail(listener, "Accepted", Problem("UnsupportedValue", message))
    listener.requires_client = listener.tls_mode == "MUTUAL"
    if listener.client_authorities or not listener.is_served:
        return
    namespace, _, name = listener.certificates[0].partition("/")
    for holder in (f"{name}-cacert", name):
        if (secret := world.get("Secret", namespace, holder)) and (bundle := ca_bundle(world, *secret.key)):
            listener.client_authorities = bundle
            listener.revoked_clients = secret.spec.get("ca.crl") or secret.spec.get("crl", "")
            return
    _fail(
        listener, "ResolvedRefs", Problem("InvalidCACertificateRef", f"Secret {namespace}/{name} has no valid ca.crt")
    )


def _conflict(listener: Listener, earlier: Sequence[Listener]) -> Problem | None:
    for other in earlier:
        protocols = {listener.protocol, other.protocol}
        if other.port != listener.port or "Accepted" in other.problems or ("UDP" in protocols and len(protocols) > 1):
            continue
        if len(protocols) > 1 and protocols != {"HTTPS", "TLS"}:
            return Problem("ProtocolConflict", f"port {other.port} speaks {other.protocol} for listener {other.name}")
        if other.hostname == listener.hostname:
            return Problem("HostnameConflict", f"listener {other.name} has {other.hostname} on port {other.port}")
    return None
