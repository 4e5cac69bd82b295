"""How a worker learns of a rotated or extended CA: from an API server that it has verified with the CA that it has.

The bundle is not read from a ConfigMap, since whoever may edit that could then make the nodes trust a CA of theirs.
"""

from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature

from sextant._shared.kube.apimachinery.status import suppress_status
from sextant._shared.kube.client.rest import RestClient

CA_PATH: Final = "/cacerts"


async def newer_bundle(client: RestClient, own: bytes) -> bytes | None:
    """Return the server's CA bundle if its CA is new to the bundle ``own``, or has been extended.

    A control plane that has not got the new CA yet thus takes no worker back to the former one.
    """
    with suppress_status(403, 404):  # a starting server has not published it yet
        offered = bytes((await client.request("GET", CA_PATH, timeout_seconds=30)).body)
        authority = x509.load_pem_x509_certificate(offered)
        known = [one for one in x509.load_pem_x509_certificates(own) if one.public_key() == authority.public_key()]
        if all(one.not_valid_after_utc < authority.not_valid_after_utc for one in known):
            return offered
    return None


def is_issued_by_newest(certificate: bytes, bundle: bytes) -> bool:
    try:
        x509.load_pem_x509_certificate(certificate).verify_directly_issued_by(x509.load_pem_x509_certificate(bundle))
    except InvalidSignature, ValueError:
        return False
    return True
