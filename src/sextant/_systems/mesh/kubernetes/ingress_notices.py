"""What the mesh reports about an Ingress: where it is served, and what it cannot honour.

Each notice is an event. Events expire, so a fault is also the ``error`` of a port in the Ingress's status.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from cryptography import x509

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds.ingress_annotations import SHARED_WITH
from sextant._systems.mesh.model.canaries import canary_problems
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.credentials import key_pair
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.host_owners import host_owner, may_serve
from sextant._systems.mesh.model.ingress import gateway_services, ingress_status, localhost_ports, rule_hosts
from sextant._systems.mesh.model.ingress_access import SUPPORTED_HASHES, closures, password_file
from sextant._systems.mesh.model.ingress_annotations import annotations_of
from sextant._systems.mesh.model.ingress_paths import paths_of
from sextant._systems.mesh.model.ingress_protection import path_problem
from sextant._systems.mesh.model.ingress_tls import (
    Claim,
    claims_of,
    has_certificate,
    is_shared,
    owners,
    secret_problem,
    wildcard_of,
)
from sextant._systems.mesh.model.push_context import World

SERVED: Final = "Served"
_ERROR_DOMAIN: Final = "sextant.dev/"


class Notice(NamedTuple):
    """An event's reason and message. ``port`` is the gateway's port on which it is a fault, or 0."""

    reason: str
    message: str
    port: int = 0


def notices(world: World, ingress: Config, now: float) -> list[Notice]:
    """Return the current notices about an Ingress that the gateway serves, the faults first."""
    claims = [claim for claim in claims_of(world, ingress) if owners(world).get(claim.host) == claim]
    certificates = (notice for claim in claims for notice in _certificate_notices(world, claim, now))
    every = (*certificates, *_timeless_notices(world, ingress))
    return sorted(dict.fromkeys(every), key=lambda notice: not notice.port)


def status_with_errors(world: World, ingress: Config, now: float) -> JSONObject:
    """Return an Ingress's status, in which each address has a port with an ``error`` for each kind of fault."""
    status = ingress_status(world, ingress)
    faults = {(notice.port, notice.reason) for notice in notices(world, ingress, now) if notice.port} if status else ()
    ports = [{"port": port, "protocol": "TCP", "error": _ERROR_DOMAIN + reason} for port, reason in sorted(faults)]
    if not ports:
        return status
    return {"loadBalancer": {"ingress": [address | {"ports": ports} for address in status["loadBalancer"]["ingress"]]}}


@derived
def _timeless_notices(world: World, ingress: Config) -> tuple[Notice, ...]:
    annotations = annotations_of(world, ingress)
    if annotations.is_canary:
        faults = (Notice("CanaryNotServed", problem, 80) for problem in canary_problems(world, ingress))
        return (*faults, *(Notice("AnnotationIgnored", f"ignored: {reason}") for reason in annotations.ignored))
    return (*_route_notices(world, ingress), *_tls_notices(world, ingress), *_url_notices(world, ingress))


def _route_notices(world: World, ingress: Config) -> Iterator[Notice]:
    annotations = annotations_of(world, ingress)
    for host in rule_hosts(ingress) or ["*"]:
        for reason in closures(world, ingress, host):
            yield Notice("AccessClosed", f"requests get 503: {reason}", 80)
    for path in paths_of(world, ingress):
        if problem := path_problem(world, path):
            yield Notice("InvalidPath", f"requests for {path.field} get 503: {problem}", 80)
    auth = annotations.basic_auth
    if auth and (passwords := password_file(world, ingress.namespace, auth)) and passwords.unsupported:
        message = f"{len(passwords.unsupported)} of the users in {auth.secret} cannot log in: use {SUPPORTED_HASHES}"
        yield Notice("UnsupportedPasswordHash", message)
    yield from (Notice("AnnotationIgnored", f"ignored: {reason}") for reason in annotations.ignored)


def _tls_notices(world: World, ingress: Config) -> Iterator[Notice]:
    for entry in ingress.spec.get("tls") or ():
        if not entry.get("secretName") and not all(has_certificate(world, host) for host in entry.get("hosts") or "*"):
            yield Notice(
                "BadTLSSecret", "a tls entry has no secretName, and no other Ingress's certificate covers it", 443
            )
    for claim in claims_of(world, ingress):
        problem, owner = secret_problem(world, ingress.namespace, claim.secret_name), owners(world).get(claim.host)
        if not claim.secret_namespace and _is_withheld(world, claim):
            secret = f"{world.settings.root_namespace}/{claim.secret_name}"
            message = f"the TLS Secret {secret} lacks the annotation {SHARED_WITH}={ingress.namespace}"
            yield Notice("TLSSecretNotShared", message, 443)
        elif not claim.secret_namespace:
            yield Notice("BadTLSSecret", f"its TLS Secret {claim.secret_name} {problem}", 443)
        elif problem and world.get("Secret", ingress.namespace, claim.secret_name):
            message = f"its TLS Secret {claim.secret_name} {problem}; that of {claim.secret_namespace} is used"
            yield Notice("BadTLSSecret", message)
        elif owner and _is_overruled(world, claim, owner):
            yield Notice("TLSSecretUnused", f"{claim.host} is served with the certificate of {owner.ingress.origin}")
    for host in dict.fromkeys([*rule_hosts(ingress), *(claim.host for claim in claims_of(world, ingress))]):
        if not may_serve(world, ingress.namespace, host):
            is_claimed = any(claim.host == host for claim in claims_of(world, ingress))
            message = f"namespace {host_owner(world, host)} already serves {host}, so this Ingress has no effect there"
            yield Notice("TLSHostTaken", message, 443) if is_claimed else Notice("HostTaken", message, 80)


def _is_withheld(world: World, claim: Claim) -> bool:
    """Whether only the root namespace has a claim's Secret, and does not share it with the Ingress."""
    name, ingress = claim.secret_name, claim.ingress
    is_usable = not secret_problem(world, world.settings.root_namespace, name)
    return is_usable and not is_shared(world, name, ingress) and not world.get("Secret", ingress.namespace, name)


def _is_overruled(world: World, claim: Claim, owner: Claim) -> bool:
    """Whether a rule is served over TLS, but with another Secret than the one that its Ingress names."""
    is_served = may_serve(world, claim.ingress.namespace, claim.host)
    is_other = (owner.secret_namespace, owner.secret_name) != (claim.secret_namespace, claim.secret_name)
    return is_served and is_other and claim.host in rule_hosts(claim.ingress)


def _certificate_notices(world: World, claim: Claim, now: float) -> Iterator[Notice]:
    """Yield what clients will refuse about a certificate that is served all the same."""
    if not claim.secret_namespace:
        return
    expiry, names = _validity(world, claim.secret_namespace, claim.secret_name)
    if expiry < now:
        yield Notice("BadTLSSecret", f"the certificate of its TLS Secret {claim.secret_name} has expired", 443)
    if names and claim.is_listed and claim.host != "*" and names.isdisjoint((claim.host, wildcard_of(claim.host))):
        yield Notice(
            "BadTLSSecret", f"the certificate of its TLS Secret {claim.secret_name} is not for {claim.host}", 443
        )


@derived
def _validity(world: World, namespace: str, name: str) -> tuple[float, frozenset[str]]:
    """Return when a usable Secret's certificate expires, and its DNS names, if it has readable ones."""
    chain, _ = key_pair(world, namespace, name) or ("", "")
    certificate = x509.load_pem_x509_certificate(chain.encode())
    try:
        alternatives = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        names = alternatives.get_values_for_type(x509.DNSName)
    except x509.ExtensionNotFound, x509.DuplicateExtension, x509.UnsupportedGeneralNameType, ValueError:
        names = []
    return certificate.not_valid_after_utc.timestamp(), frozenset(map(str.lower, names))


def _url_notices(world: World, ingress: Config) -> Iterator[Notice]:
    """Yield the URLs of an Ingress's hosts: those with TLS on the gateway's local port, and all at its addresses."""
    own = (host for host in dict.fromkeys(rule_hosts(ingress)) if may_serve(world, ingress.namespace, host))
    hosts = [host for host in own if not closures(world, ingress, host)]
    claimed = {claim.host for claim in claims_of(world, ingress) if claim.secret_namespace}
    secure = [host for host in hosts if host in claimed]
    if secure and (port := localhost_ports(world).get(443)):
        urls = (f"https://{'localhost' if host == '*' else host}:{port}" for host in secure)
        yield Notice(SERVED, f"served at {', '.join(urls)} on 127.0.0.1")
    for entry in (entry for service in gateway_services(world) for entry in service.source.spec.get("ingress", ())):
        address = entry.get("ip") or entry.get("hostname")
        refused = {port["port"] for port in entry.get("ports") or () if port.get("error")}
        reachable = [
            f"{'https' if host in secure else 'http'}://{address if host == '*' else host}"
            for host in hosts
            if (443 if host in secure else 80) not in refused
        ]
        # unless it is published, the bundled gateway's address is a cluster IP, which the local port stands in for
        if reachable and (entry.get("ipMode") == "Proxy" or not localhost_ports(world)):
            yield Notice(SERVED, f"served at {', '.join(reachable)} on {address}")
