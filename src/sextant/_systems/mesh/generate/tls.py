"""Transport sockets: the mesh's own mutual TLS, and TLS with users' certificates."""

from collections.abc import Iterable, Sequence
from ipaddress import ip_address
from typing import Final, Literal, Unpack

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.mesh.gatewayapi.references import Problem, backend_authorities
from sextant._systems.mesh.generate.envoy import ADS, extension
from sextant._systems.mesh.generate.schema import (
    CertificateProviderPluginInstance,
    CertificateValidationContext,
    CommonTlsContext,
    ConfigSource,
    DownstreamTlsContext,
    Extension,
    SdsSecretConfig,
    StringMatcher,
    SubjectAltNameMatcher,
    TlsParameters,
    UpstreamTlsContext,
)
from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.model.settings import CIPHER_SUITE, TLSSettings
from sextant._systems.mesh.model.workloads import PROXYLESS, Workload

OWN_CERTIFICATE: Final = "default"
ROOT_CERTIFICATE: Final = "ROOTCA"
CREDENTIAL: Final = "kubernetes://"
GATEWAY_CREDENTIAL: Final = "kubernetes-gateway://"
INGRESS_CREDENTIAL: Final = "kubernetes-ingress://"
"""The scheme of the Secrets in Ingresses' own namespaces, which no ``credentialName`` can refer to."""
CA_SUFFIX: Final = "-cacert"
SYSTEM_ROOTS: Final = "/etc/ssl/certs/ca-certificates.crt"
MESH_HTTP: Final = ("istio-http/1.0", "istio-http/1.1", "istio-h2")
MESH_TCP: Final = ("istio-peer-exchange", "istio")
"""The ALPN values by which a sidecar tells mesh mTLS from an application's own TLS."""
HTTP_ALPN: Final = ("h2", "http/1.1")
_AGENT: Final[ConfigSource] = {
    "api_config_source": {
        "api_type": "GRPC",
        "transport_api_version": "V3",
        "grpc_services": [{"envoy_grpc": {"cluster_name": "sds-grpc"}}],
    }
}


def upstream(common: CommonTlsContext, **fields: Unpack[UpstreamTlsContext]) -> Extension:
    return extension("transport_sockets.tls.v3.UpstreamTlsContext", **fields | {"common_tls_context": common})


def downstream(common: CommonTlsContext, *, requires_client: bool) -> Extension:
    return extension(
        "transport_sockets.tls.v3.DownstreamTlsContext",
        **DownstreamTlsContext(common_tls_context=common, require_client_certificate=requires_client),
    )


def presenting(names: Iterable[str], source: ConfigSource = ADS) -> CommonTlsContext:
    return {"tls_certificate_sds_secret_configs": [{"name": name, "sds_config": source} for name in names]}


def trusting(name: str, checks: CertificateValidationContext, source: ConfigSource = ADS) -> CommonTlsContext:
    secret: SdsSecretConfig = {"name": name, "sds_config": source}
    return {
        "combined_validation_context": {
            "default_validation_context": checks,
            "validation_context_sds_secret_config": secret,
        }
    }


def alternative_names(names: Iterable[str], how: Literal["exact", "prefix"] = "exact") -> CertificateValidationContext:
    matchers: list[SubjectAltNameMatcher] = [
        {"san_type": _name_type(name), "matcher": {"exact": name} if how == "exact" else {"prefix": name}}
        for name in names
    ]
    return {"match_typed_subject_alt_names": matchers}


def _name_type(name: str) -> str:
    try:
        ip_address(name)
    except ValueError:
        return "URI" if ":" in name else "EMAIL" if "@" in name else "DNS"
    return "IP_ADDRESS"


def _parameters(defaults: TLSSettings, own: JSONMapping) -> TlsParameters:
    least, most = (own.get(key, "TLS_AUTO") for key in ("minProtocolVersion", "maxProtocolVersion"))
    return {
        "tls_minimum_protocol_version": least.replace("TLS_AUTO", defaults.min_protocol_version).replace("V", "v"),
        "tls_maximum_protocol_version": most.replace("TLS_AUTO", "TLSV1_3").replace("V", "v"),
        "cipher_suites": list(filter(CIPHER_SUITE.fullmatch, own.get("cipherSuites") or defaults.cipher_suites)),
        "ecdh_curves": own.get("ecdhCurves") or defaults.ecdh_curves,
    }


def mutual(world: World, proxy: Workload, peers: Sequence[str] = ()) -> CommonTlsContext:
    """Return a proxy's Envoy TLS context for mesh mTLS.

    It accepts the SPIFFE IDs in ``peers``, or any identity in the trust domain if ``peers`` is empty.
    """
    if proxy.type == PROXYLESS:
        provider = CertificateProviderPluginInstance(instance_name="default")
        names = [StringMatcher(exact=peer) for peer in peers]
        validation: CertificateValidationContext = {
            "ca_certificate_provider_instance": provider,
            "match_subject_alt_names": names,
        }
        return {"tls_certificate_provider_instance": provider, "validation_context": validation}
    domains = (f"spiffe://{trust_domain}/" for trust_domain in world.settings.trust_domains)
    checks = alternative_names(peers) if peers else alternative_names(domains, "prefix")
    source = _AGENT if proxy.has_agent else ADS
    versions = _parameters(world.settings.mesh_mtls, {})
    return presenting([OWN_CERTIFICATE], source) | trusting(ROOT_CERTIFICATE, checks, source) | {"tls_params": versions}


def _credentials(tls: JSONMapping) -> list[str]:
    return [CREDENTIAL + name for name in tls.get("credentialNames") or filter(None, [tls.get("credentialName")])]


def _certificates(tls: JSONMapping, field: str) -> CommonTlsContext:
    if names := _credentials(tls):
        return presenting(names)
    pairs = tls.get("tlsCertificates") or [tls]
    return {
        "tls_certificates": [
            {"certificate_chain": {"filename": pair[field]}, "private_key": {"filename": pair["privateKey"]}}
            for pair in pairs
        ]
    }


def _validation(tls: JSONMapping, names: Iterable[str]) -> CommonTlsContext:
    checks = alternative_names(names) | {
        "verify_certificate_spki": tls.get("verifyCertificateSpki"),
        "verify_certificate_hash": tls.get("verifyCertificateHash"),
        "crl": {"filename": tls["caCrl"]} if "caCrl" in tls else None,
    }
    if found := [CREDENTIAL + tls["caCertCredentialName"]] if "caCertCredentialName" in tls else _credentials(tls):
        return trusting(found[0] + CA_SUFFIX, checks)
    return {"validation_context": checks | {"trusted_ca": {"filename": tls.get("caCertificates", SYSTEM_ROOTS)}}}


def originating(world: World, tls: JSONMapping, hostname: str, alpn: Sequence[str]) -> Extension:
    """Return the transport socket for a DestinationRule's ``SIMPLE`` or ``MUTUAL`` mode, with server name verification.

    Without ``sni``, the verified name is the request's host, or else the service's. With ``sni`` and a user-provided
    CA, only ``subjectAltNames`` are checked, as in Istio.
    """
    sni = tls.get("sni") or ("" if hostname.startswith("*") else hostname)
    parameters = _parameters(world.settings.tls_defaults, {"minProtocolVersion": "TLSV1_2"})
    common: CommonTlsContext = {"alpn_protocols": alpn, "tls_params": parameters}
    if tls["mode"] == "MUTUAL":
        common |= _certificates(tls, "clientCertificate")
    if not tls.get("insecureSkipVerify"):
        trusts_any = tls.get("sni") and (_credentials(tls) or tls.get("caCertificates", SYSTEM_ROOTS) != SYSTEM_ROOTS)
        common |= _validation(tls, tls.get("subjectAltNames") or ([] if trusts_any else [sni or hostname]))
    follows_request = not any(map(tls.get, ("sni", "subjectAltNames", "insecureSkipVerify")))
    return upstream(common, sni=sni, auto_sni_san_validation=follows_request)


def to_backend(world: World, policy: Config, certificate: str, alpn: Sequence[str]) -> Extension:
    """Build the upstream TLS transport socket for a BackendTLSPolicy.

    ``certificate`` names the Secret with the client certificate to present, if any. If a CA reference is invalid, every
    connection fails.
    """
    validation = policy.spec["validation"]
    names = [
        subject_alt_name.get("hostname") or subject_alt_name.get("uri", "")
        for subject_alt_name in validation.get("subjectAltNames", ())
    ]
    checks = alternative_names(names or [validation["hostname"]])
    roots = backend_authorities(world, policy)
    common: CommonTlsContext
    if isinstance(roots, Problem):
        common = {"validation_context": {"verify_certificate_hash": ["0" * 64]}}
    else:
        common = {
            "validation_context": checks
            | {"trusted_ca": {"inline_string": roots} if roots else {"filename": SYSTEM_ROOTS}}
        }
    own = presenting([GATEWAY_CREDENTIAL + certificate] if certificate else [])
    return upstream({**common, **own, "alpn_protocols": alpn}, sni=validation["hostname"])


def ingress_credential(world: World, namespace: str, name: str) -> str:
    """Return the SDS name of an Ingress's TLS Secret."""
    return (
        CREDENTIAL + name if namespace == world.settings.root_namespace else f"{INGRESS_CREDENTIAL}{namespace}/{name}"
    )


def for_ingress(world: World, namespace: str, name: str) -> Extension:
    """Build the downstream TLS transport socket that presents an Ingress's TLS Secret."""
    common = presenting([ingress_credential(world, namespace, name)])
    common |= {"alpn_protocols": HTTP_ALPN, "tls_params": _parameters(world.settings.tls_defaults, {})}
    return downstream(common, requires_client=False)


def for_listener(world: World, certificates: Iterable[str], cipher_suites: Sequence[str]) -> CommonTlsContext:
    """Return a Gateway API listener's TLS context. Its own ``cipher_suites`` replace those of ``tlsDefaults``."""
    parameters = _parameters(world.settings.tls_defaults, {})
    if cipher_suites:
        parameters["cipher_suites"] = list(cipher_suites)
    return presenting(GATEWAY_CREDENTIAL + name for name in certificates) | {"tls_params": parameters}


def terminating(world: World, proxy: Workload, tls: JSONMapping, *, is_http: bool) -> Extension:
    """Build the downstream TLS transport socket for a Gateway server or a Sidecar's ingress listener."""
    mode, names = tls["mode"], tls.get("subjectAltNames", ())
    common = mutual(world, proxy, names) if mode == "ISTIO_MUTUAL" else _certificates(tls, "serverCertificate")
    if mode in ("MUTUAL", "OPTIONAL_MUTUAL"):
        common |= _validation(tls, names)
    common["alpn_protocols"] = tls.get("alpnProtocols") or (HTTP_ALPN if is_http else ())
    defaults = world.settings.mesh_mtls if mode == "ISTIO_MUTUAL" else world.settings.tls_defaults
    common["tls_params"] = _parameters(defaults, tls)
    return downstream(common, requires_client=mode in ("MUTUAL", "ISTIO_MUTUAL"))
