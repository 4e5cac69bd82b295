"""Analysis of Services, ServiceEntries and DestinationRules."""

from collections.abc import Iterator

from sextant._systems.mesh.inject.dns import DNS_CAPTURE
from sextant._systems.mesh.model.auto_addresses import auto_address
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.endpoints import endpoints_of
from sextant._systems.mesh.model.hosts import covers
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.service_registry import canonical_host, declared_by, services_in, services_named
from sextant._systems.mesh.model.services import Protocol, Service
from sextant._systems.mesh.validation.messages import Finding
from sextant._systems.mesh.validation.schemas import fields_of
from sextant._systems.mesh.validation.selector_analyzers import knows_pods, replicas_in


def service(world: World, config: Config) -> Iterator[Finding]:
    (own,) = declared_by(world, config)
    for port in own.ports:
        if own.is_alias and (port.protocol is Protocol.AUTO or port.name == "tcp"):
            message = f"Port {port.number} does not say HTTP or TLS, so its traffic cannot be told from others by name."
            yield Finding("ExternalNameServiceTypeInvalidPortName", message)
        elif port.protocol is Protocol.AUTO:
            message = f"Port {port.number} has no protocol in its name or appProtocol, so sidecars have to detect it."
            yield Finding("PortNameIsNotUnderNamingConvention", message)
    if own.is_alias and world.settings.outbound_traffic_policy.get("mode") == "REGISTRY_ONLY":
        target = canonical_host(world, own.hostname, own.namespace)
        if not services_named(world, target, own.namespace):
            yield Finding("IneffectivePolicy", f"With REGISTRY_ONLY, sidecars reach {target} only by a ServiceEntry.")


def service_entry(world: World, config: Config) -> Iterator[Finding]:
    for own in declared_by(world, config):
        for other in world.all("Service", f"host:{own.hostname}"):
            if declared_by(world, other)[0].is_visible(config.namespace):
                yield Finding("IneffectivePolicy", f"{other.origin} has the host {own.hostname} and goes first.")
        is_addressed = own.addresses or (_captures_dns(world) and auto_address(world, own))
        if not is_addressed and any(port.protocol in (Protocol.TCP, Protocol.AUTO) for port in own.ports):
            yield Finding(
                "ServiceEntryAddressesRequired", "Without addresses this takes every TCP connection to its ports."
            )
        for entry in world.all("ServiceEntry", f"host:{own.hostname}"):
            for rival in (one for one in declared_by(world, entry) if one.hostname == own.hostname):
                yield from _protocol_conflicts(own, rival)


def _captures_dns(world: World) -> bool:
    variables = world.settings.default_config.get("proxyMetadata")
    return isinstance(variables, dict) and str(variables.get(DNS_CAPTURE)).lower() == "true"


def _protocol_conflicts(own: Service, rival: Service) -> Iterator[Finding]:
    namespaces = {own.namespace, rival.namespace, *own.export_to, *rival.export_to} - {".", "~"}
    if any(own.is_visible(namespace) and rival.is_visible(namespace) for namespace in namespaces):
        for port in own.ports:
            if (theirs := rival.port(port.number)) and theirs.protocol is not port.protocol:
                message = f"{rival.source.origin} declares {own.hostname}:{port.number} as {theirs.protocol}."
                yield Finding("ConflictingServiceEntryProtocol", message)


def destination_rule(world: World, config: Config) -> Iterator[Finding]:
    host = world.hostname(config.spec["host"], config.namespace)
    candidates = services_in(world, "" if "*" in host else f"host:{host}")
    services = [one for one in candidates if covers(host, one.hostname) and not one.is_alias]
    if not services:
        yield Finding("UnknownDestinationRuleHost", f'The host "{config.spec["host"]}" matches no service.')
    for subset in config.spec.get("subsets", ()) if services and knows_pods(world) else ():
        if not any(_has_members(world, one, subset.get("labels", {})) for one in services):
            message = f"The subset {subset['name']} selects no pods or endpoints, so requests to it get 503 (UH)."
            yield Finding("DestinationRuleSubsetNotSelectPods", message)
    aim = config.namespace, config.selector
    for older in world.all("DestinationRule", f"host:{host}"):
        is_rival = older.seniority < config.seniority and (older.namespace, older.selector) == aim
        if is_rival and (shared := _parts(config) & _parts(older)):
            message = f"{older.origin} is older and defines {', '.join(sorted(shared))} for the same host."
            yield Finding("IneffectivePolicy", message)


def _parts(rule: Config) -> set[str]:
    subsets = {f"subset {subset['name']}" for subset in rule.spec.get("subsets", ())}
    return subsets | (rule.spec.keys() & {"trafficPolicy"})


def _has_members(world: World, own: Service, labels: dict[str, str]) -> bool:
    """Whether a pod of a service, ready or not, or another endpoint has the labels."""
    pods = (replicas.workload.labels for replicas in replicas_in(world, own.namespace))
    return any(own.selects(theirs) and labels.items() <= theirs.items() for theirs in pods) or any(
        labels.items() <= endpoint.labels.items() for endpoint in endpoints_of(world, own)
    )


def server_verification(_world: World, config: Config) -> Iterator[Finding]:
    """Report TLS origination that names no CA, or names it by a Secret that sidecars are not sent."""
    for path, name, tls in fields_of(config):
        if name != "tls" or tls.get("mode") not in ("SIMPLE", "MUTUAL") or tls.get("caCertificates"):
            continue
        level = "Port" if "portLevelSettings" in path else "Destination"
        if not tls.keys() & {"credentialName", "caCertCredentialName"}:
            trusted = "any certificate" if tls.get("insecureSkipVerify") else "every root CA of the system"
            yield Finding(f"NoServerCertificateVerification{level}Level", f"{path} names no CA, and trusts {trusted}.")
        elif not config.selector:
            message = f"{path}: without a workloadSelector only gateways get the Secret, and sidecars cannot connect."
            yield Finding(f"NoServerCertificateVerification{level}Level", message)
