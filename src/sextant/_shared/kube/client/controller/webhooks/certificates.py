"""The webhook certificates that an operator's replicas share through a Secret.

The Secret holds the previous, the serving and the next self-signed certificate, and all three are trusted. A rotation
shifts them by one, so neither a replica nor an API server that has not seen it yet fails a handshake.
"""

import base64
import secrets
from datetime import timedelta

from cryptography import x509

from sextant._shared.kube.client.resources import SECRETS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.selfsigned import self_signed

VALID = timedelta(days=365)
_BACKDATED_SECONDS = 3600
_MEMBERS = ("tls.crt", "tls.key", "next.crt", "next.key")


def issue(host: str, now: float, valid: timedelta = VALID) -> tuple[bytes, bytes]:
    """Return a certificate and its key. Its subject is unique, because verifiers search a bundle by subject."""
    return self_signed([host], now - _BACKDATED_SECONDS, owner=f"webhook {secrets.token_hex(8)}", valid=valid)


def rotated(data: dict[str, bytes], host: str, now: float) -> dict[str, bytes]:
    """Return a Secret's data, completed and rotated as far as is due at the Unix time ``now``."""
    if not all(data.get(name) for name in _MEMBERS):
        data = dict(zip(_MEMBERS, (*issue(host, now), *issue(host, now)), strict=True))
    while _share_left(data["next.crt"], now) < 2 / 3 or _share_left(data["tls.crt"], now) < 1 / 12:
        shifted = (data["next.crt"], data["next.key"], *issue(host, now))
        data = {"previous.crt": data["tls.crt"], **dict(zip(_MEMBERS, shifted, strict=True))}
    return data


async def shared(client: RestClient, service: str, namespace: str) -> dict[str, bytes]:
    """Return the data of the Secret that is named after a Service, once it is rotated as far as is due.

    Raises:
        StatusError: among others, a conflict with another replica.

    """
    secret = await client.get(SECRETS, service, namespace)
    present = {key: base64.b64decode(value) for key, value in (secret.get("data") or {}).items()}
    wanted = rotated(present, f"{service}.{namespace}.svc", client.clock.now())
    if wanted != present:
        data = {key: base64.b64encode(value).decode() for key, value in wanted.items()}
        await client.update(SECRETS, {**secret, "data": data})
    return wanted


def bundle(data: dict[str, bytes]) -> bytes:
    """Return the certificates that API servers must trust."""
    return b"".join(data.get(name, b"") for name in ("previous.crt", "tls.crt", "next.crt"))


def _share_left(certificate: bytes, now: float) -> float:
    return (x509.load_pem_x509_certificate(certificate).not_valid_after_utc.timestamp() - now) / VALID.total_seconds()
