"""TLS contexts, secrets and other transport sockets."""

from collections.abc import Sequence
from typing import TypedDict

from sextant.foundation.jsonio import JSONMapping
from sextant.mesh.generate.schema.core import ConfigSource, DataSource, Extension
from sextant.mesh.generate.schema.matcher import StringMatcher


class ProxyProtocolUpstreamTransport(TypedDict, total=False):
    """envoy.extensions.transport_sockets.proxy_protocol.v3.ProxyProtocolUpstreamTransport"""

    config: JSONMapping
    transport_socket: Extension


class CertificateProviderPluginInstance(TypedDict, total=False):
    """envoy.extensions.transport_sockets.tls.v3.CertificateProviderPluginInstance"""

    instance_name: str


class SubjectAltNameMatcher(TypedDict, total=False):
    """envoy.extensions.transport_sockets.tls.v3.SubjectAltNameMatcher"""

    san_type: str
    matcher: StringMatcher


class CertificateValidationContext(TypedDict, total=False):
    """envoy.extensions.transport_sockets.tls.v3.CertificateValidationContext"""

    trusted_ca: DataSource
    ca_certificate_provider_instance: CertificateProviderPluginInstance
    verify_certificate_spki: Sequence[str] | None
    verify_certificate_hash: Sequence[str] | None
    match_typed_subject_alt_names: Sequence[SubjectAltNameMatcher]
    match_subject_alt_names: Sequence[StringMatcher]
    crl: DataSource | None
    trust_chain_verification: str


class TlsParameters(TypedDict, total=False):
    """envoy.extensions.transport_sockets.tls.v3.TlsParameters"""

    tls_minimum_protocol_version: str
    tls_maximum_protocol_version: str
    cipher_suites: Sequence[str]
    ecdh_curves: Sequence[str]


class TlsCertificate(TypedDict, total=False):
    """envoy.extensions.transport_sockets.tls.v3.TlsCertificate"""

    certificate_chain: DataSource
    private_key: DataSource


class SdsSecretConfig(TypedDict, total=False):
    """envoy.extensions.transport_sockets.tls.v3.SdsSecretConfig"""

    name: str
    sds_config: ConfigSource


class CombinedCertificateValidationContext(TypedDict, total=False):
    """envoy.extensions.transport_sockets.tls.v3.CommonTlsContext.CombinedCertificateValidationContext"""

    default_validation_context: CertificateValidationContext
    validation_context_sds_secret_config: SdsSecretConfig


class CommonTlsContext(TypedDict, total=False):
    """envoy.extensions.transport_sockets.tls.v3.CommonTlsContext"""

    tls_params: TlsParameters
    tls_certificates: Sequence[TlsCertificate]
    tls_certificate_sds_secret_configs: Sequence[SdsSecretConfig]
    tls_certificate_provider_instance: CertificateProviderPluginInstance
    validation_context: CertificateValidationContext
    combined_validation_context: CombinedCertificateValidationContext
    alpn_protocols: Sequence[str]


class DownstreamTlsContext(TypedDict, total=False):
    """envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext"""

    common_tls_context: CommonTlsContext
    require_client_certificate: bool


class Secret(TypedDict, total=False):
    """envoy.extensions.transport_sockets.tls.v3.Secret"""

    name: str
    tls_certificate: TlsCertificate
    validation_context: CertificateValidationContext


class UpstreamTlsContext(TypedDict, total=False):
    """envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext"""

    common_tls_context: CommonTlsContext
    sni: str
    auto_sni_san_validation: bool
