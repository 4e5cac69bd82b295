"""Analysis of Istio Gateways: their ports and certificates, and conflicts between their servers."""

from collections.abc import Iterator, Mapping, Sequence

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.mesh.generate.gateways import server_protocol
from sextant._systems.mesh.generate.secrets import credential_names
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.credentials import ca_bundle, key_pair
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.hosts import split_scoped
from sextant._systems.mesh.model.policies import own_ports
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.services import Protocol
from sextant._systems.mesh.validation.messages import Finding, missing
from sextant._systems.mesh.validation.selector_analyzers import selected

type _Claim = tuple[object, ...]
"""Something that a server uses and another may use too, such as a host on a port, or a certificate."""


def ports(world: World, config: Config) -> Iterator[Finding]:
    pods = selected(world, config)
    known = {n for pod in pods for _, port, target in own_ports(world, pod.workload) for n in (port.number, target)}
    for number in sorted({server["port"]["number"] for server in config.spec["servers"]} - known) if pods else ():
        message = f"No Service of the selected pods has the port or target port {number}, so none leads to it."
        yield Finding("GatewayPortNotDefinedOnService", message)


def credentials(world: World, config: Config) -> Iterator[Finding]:
    for index, tls in enumerate(server.get("tls", {}) for server in config.spec["servers"]):
        if tls.get("mode", "PASSTHROUGH") == "PASSTHROUGH" and tls.keys() & {"credentialName", "serverCertificate"}:
            yield Finding(
                "SchemaWarning", f"spec.servers[{index}].tls: the mode PASSTHROUGH, the default, uses no certificates"
            )
    for namespace in sorted({replicas.workload.namespace for replicas in selected(world, config)}):
        for name in credential_names(config):
            if world.get("Secret", namespace, name) is None:
                yield missing("credentialName", name)
            elif not (key_pair(world, namespace, name) or ca_bundle(world, "Secret", namespace, name)):
                yield Finding("InvalidGatewayCredential", f"Secret {namespace}/{name} has no certificate with its key.")


def conflicts(world: World, config: Config) -> Iterator[Finding]:
    """Report servers that cannot share their port, that have the same host on it, or the same certificate."""
    for index, server in enumerate(config.spec["servers"]):
        socket, protocol = _socket(server), server_protocol(server)
        clashing = (other for other in Protocol if other is not protocol or other is Protocol.TCP)
        claims = [*((socket, other) for other in clashing), *_hosts(config, server)]
        if rival := _rival(world, config, index, claims):
            hosts = ",".join(server["hosts"])
            yield Finding("ConflictingGateways", f"Conflict with {rival.origin} on port {socket[0]}, hosts {hosts}.")
        if (rival := _rival(world, config, index, _certificates(server))) and rival.key != config.key:
            message = f"{rival.origin} has the same certificate: clients that reuse HTTP/2 connections may get 404."
            yield Finding("GatewayDuplicateCertificate", message)


def _socket(server: JSONMapping) -> tuple[int, str]:
    return server["port"]["number"], server.get("bind", "")


def _hosts(gateway: Config, server: JSONMapping) -> list[_Claim]:
    """Return a server's hosts. In plain HTTP, those that admit the routes of different namespaces do not conflict."""
    scoped = (split_scoped(text, gateway.namespace) for text in server["hosts"])
    is_tls = server_protocol(server) is Protocol.TLS
    return [(_socket(server), "*" if is_tls else namespace, host) for namespace, host in scoped]


def _certificates(server: JSONMapping) -> list[_Claim]:
    tls = server.get("tls", {})
    name = tls.get("credentialName") or tls.get("serverCertificate")
    return [(_socket(server), name)] if name else []


@derived
def _claimants(world: World) -> Mapping[_Claim, Sequence[tuple[Config, int]]]:
    found: dict[_Claim, list[tuple[Config, int]]] = {}
    for gateway in world.all("Gateway"):
        for index, server in enumerate(gateway.spec["servers"]):
            for claim in ((_socket(server), server_protocol(server)), *_hosts(gateway, server), *_certificates(server)):
                found.setdefault(claim, []).append((gateway, index))
    return found


def _rival(world: World, config: Config, index: int, claims: Sequence[_Claim]) -> Config | None:
    """Return a Gateway for the same pods in which a server other than this one has one of the claims."""
    return next(
        (
            other
            for claim in claims
            for other, place in _claimants(world).get(claim, ())
            if (other.key, place) != (config.key, index)
            and (other.selects(config.selector) or config.selects(other.selector))
        ),
        None,
    )
