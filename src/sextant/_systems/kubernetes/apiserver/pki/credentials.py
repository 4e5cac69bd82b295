"""The API server's keys and certificates, loaded from the cluster's PKI directory or from command-line flags."""

from dataclasses import dataclass, field

import orjson

from sextant._shared.wire.jws import PrivateKey, PublicKey
from sextant._shared.wire.tls import ClientTLS
from sextant._systems.kubernetes.apiserver.pki.certificates import new_key
from sextant._systems.kubernetes.apiserver.pki.cluster import FRONT_PROXY_CLIENT, ClusterPKI


@dataclass(frozen=True, slots=True)
class FrontProxy:
    """Front-proxy authentication: the proxy's client credentials, and what extension API servers must trust."""

    client: ClientTLS = field(default_factory=ClientTLS)
    authority: bytes = b""
    allowed_names: tuple[str, ...] = (FRONT_PROXY_CLIENT.common_name,)
    username_headers: tuple[str, ...] = ("X-Remote-User",)
    uid_headers: tuple[str, ...] = ("X-Remote-Uid",)
    group_headers: tuple[str, ...] = ("X-Remote-Group",)
    extra_headers_prefix: tuple[str, ...] = ("X-Remote-Extra-",)

    def is_identity_header(self, name: str) -> bool:
        """Whether extension API servers would read a user from this header, given in lower case."""
        names = (*self.username_headers, *self.uid_headers, *self.group_headers)
        return name in map(str.lower, names) or name.startswith(tuple(map(str.lower, self.extra_headers_prefix)))

    def published(self) -> dict[str, str]:
        """Return the ``requestheader-*`` name and header lists for the extension-apiserver-authentication ConfigMap."""
        lists = ("allowed_names", "username_headers", "uid_headers", "group_headers", "extra_headers_prefix")
        return {f"requestheader-{pem.replace('_', '-')}": orjson.dumps(getattr(self, pem)).decode() for pem in lists}


@dataclass(frozen=True, slots=True)
class Credentials:
    """The API server's keys. ``signing_key`` signs service-account tokens; ``verifying_keys`` are also accepted."""

    signing_key: PrivateKey = field(default_factory=new_key)
    verifying_keys: tuple[PublicKey, ...] = ()
    client_authority: bytes = b""
    kubelet: ClientTLS | None = None
    front_proxy: FrontProxy = field(default_factory=FrontProxy)

    @classmethod
    def of(cls, pki: ClusterPKI) -> Credentials:
        kubelet, proxy = pki.kubelet_client(), pki.front_proxy_client()
        as_proxy = ClientTLS(cert_file=str(proxy.certificate), key_file=str(proxy.key))
        return cls(
            pki.service_account_key(),
            client_authority=pki.ca_bundle(),
            kubelet=ClientTLS(ca_file=str(pki.ca_file), cert_file=str(kubelet.certificate), key_file=str(kubelet.key)),
            front_proxy=FrontProxy(as_proxy, pki.front_proxy_authority()),
        )
