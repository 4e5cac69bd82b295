"""Generates SDS secrets from user-provided TLS certificates, for authorized proxies that reference them."""

from collections.abc import Iterator, Sequence

from sextant._systems.mesh.gatewayapi.listeners import deployment_name, gateways_of, listeners_of
from sextant._systems.mesh.gatewayapi.references import client_certificate
from sextant._systems.mesh.generate.schema import CertificateValidationContext, Secret, TlsCertificate
from sextant._systems.mesh.generate.tls import CA_SUFFIX, CREDENTIAL, GATEWAY_CREDENTIAL, ingress_credential
from sextant._systems.mesh.model.config import Config, walk
from sextant._systems.mesh.model.credentials import ca_bundle, key_pair
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.ingress import is_ingress_gateway
from sextant._systems.mesh.model.ingress_tls import certificates
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.workloads import ROUTER, Workload
from sextant._systems.mesh.xds.documents import resource
from sextant._systems.mesh.xds.resources import Resource


def certificate_secret(name: str, chain: str, key: str) -> Resource:
    pair: TlsCertificate = {"certificate_chain": {"inline_string": chain}, "private_key": {"inline_string": key}}
    return resource("Secret", Secret(name=name, tls_certificate=pair))


def authority_secret(name: str, bundle: str, revoked: str = "") -> Resource:
    context: CertificateValidationContext = {
        "trusted_ca": {"inline_string": bundle},
        "crl": {"inline_string": revoked} if revoked else None,
    }
    return resource("Secret", Secret(name=name, validation_context=context))


def credential_names(config: Config) -> Iterator[str]:
    for path, name, value in walk(config.spec):
        if name in ("credentialName", "caCertCredentialName", "credentialNames") and path.endswith(f".tls.{name}"):
            yield from [value] if isinstance(value, str) else value


@derived
def user_secrets(world: World, workload: Workload) -> Sequence[Resource]:
    """Return the user-provided TLS secrets that a workload may read.

    A ``credentialName`` is a Secret in the proxy's namespace, which its service account must be allowed to read. The
    service account of a Gateway API gateway gets the Secrets that this gateway refers to. An ingress gateway that may
    read its own namespace's also gets the certificates that it serves for Ingresses.
    """
    found: list[Resource] = []
    if workload.may_read_secrets:
        gateways = [
            gateway for gateway in world.all("Gateway") if workload.type == ROUTER and gateway.selects(workload.labels)
        ]
        rules = [
            rule
            for rule in world.all("DestinationRule")
            if world.is_visible(rule, workload.namespace)
            and (workload.type == ROUTER or (rule.selector and rule.namespace == workload.namespace))
        ]
        names = {name for config in (*gateways, *rules) for name in credential_names(config)}
        for name in sorted(names):
            found += _credential(world, workload.namespace, name)
        for secret in certificates(world) if is_ingress_gateway(world, workload) else ():
            if pair := key_pair(world, *secret):
                found.append(certificate_secret(ingress_credential(world, *secret), *pair))
    for gateway in gateways_of(world, workload) if workload.is_authenticated and workload.type == ROUTER else ():
        if workload.may_read_secrets or workload.service_account == deployment_name(gateway):
            served = (name for listener in listeners_of(world, gateway) for name in listener.certificates)
            for ref in (*served, client_certificate(world, gateway)):
                if ref and isinstance(ref, str) and (pair := key_pair(world, *ref.split("/", 1))):
                    found.append(certificate_secret(GATEWAY_CREDENTIAL + ref, *pair))
    return found


def _credential(world: World, namespace: str, name: str) -> Iterator[Resource]:
    if pair := key_pair(world, namespace, name):
        yield certificate_secret(CREDENTIAL + name, *pair)
    for holder in (name + CA_SUFFIX, name):
        if (bundle := ca_bundle(world, "Secret", namespace, holder)) and (
            secret := world.get("Secret", namespace, holder)
        ):
            yield authority_secret(
                CREDENTIAL + name + CA_SUFFIX, bundle, secret.spec.get("ca.crl") or secret.spec.get("crl", "")
            )
