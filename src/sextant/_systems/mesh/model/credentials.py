"""Certificates and keys in Secrets and ConfigMaps, checked before any proxy gets them."""

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.push_context import World


@derived
def key_pair(world: World, namespace: str, name: str) -> tuple[str, str] | None:
    """Return the certificate chain and the key of a Secret, if it has both and they belong together."""
    secret = world.get("Secret", namespace, name)
    data = secret.spec if secret else {}
    chain, key = data.get("tls.crt") or data.get("cert", ""), data.get("tls.key") or data.get("key", "")
    try:
        private = load_pem_private_key(key.encode(), None, unsafe_skip_rsa_key_validation=True)
        is_pair = x509.load_pem_x509_certificates(chain.encode())[0].public_key() == private.public_key()
    except ValueError, TypeError, UnsupportedAlgorithm:
        return None
    return (chain, key) if is_pair else None


@derived
def ca_bundle(world: World, kind: str, namespace: str, name: str) -> str:
    """Return the CA certificates of a Secret or a ConfigMap; "" if it has no valid ones."""
    holder = world.get(kind, namespace, name)
    bundle: str = (holder.spec.get("ca.crt") or holder.spec.get("cacert", "")) if holder else ""
    try:
        x509.load_pem_x509_certificates(bundle.encode())
    except ValueError:
        return ""
    return bundle
