"""Persistence of the CA: in a directory or, like istiod, in a Secret shared by all replicas."""

import base64
from pathlib import Path
from typing import Final

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import make_dir, write_atomic
from sextant._shared.kube.client.lookup import ensure, find
from sextant._shared.kube.client.resources import NAMESPACES, SECRETS
from sextant._shared.kube.client.rest import RestClient
from sextant._systems.mesh.ca.authority import FILES, Authority

PLUGGED_IN: Final = "cacerts"
SELF_SIGNED: Final = "istio-ca-secret"
_OF_TLS_SECRET: Final = {
    "ca-key.pem": "tls.key",
    "ca-cert.pem": "tls.crt",
    "cert-chain.pem": "tls.crt",
    "root-cert.pem": "ca.crt",
}


async def load_authority(
    fresh: Authority, directory: Path | None, client: RestClient | None, namespace: str
) -> Authority:
    """Load the mesh CA: a user-provided (plugged-in) CA if there is one, else the one stored earlier.

    Otherwise the newly generated CA ``fresh`` is used, and stored if possible: in ``directory`` if given, or else in a
    Secret in ``namespace``.
    """
    secret = await find(client, SECRETS, PLUGGED_IN, namespace) if client else None
    if secret is None and fresh.is_plugged_in:
        # a Secret that is replaced is gone for a moment; its key is not to be copied, nor another root to take over
        return fresh
    if secret is None and directory is not None:
        _keep_if_none(fresh, directory)
        names = [name for name in FILES if presence.exists(directory / name)]
        return Authority({name: (directory / name).read_bytes() for name in names})
    if client is None:
        return fresh
    if secret is None:
        data = {name: base64.b64encode(content).decode() for name, content in fresh.files.items()}
        await ensure(client, NAMESPACES, {"metadata": {"name": namespace}})
        secret = await ensure(
            client,
            SECRETS,
            {"metadata": {"name": SELF_SIGNED, "namespace": namespace}, "type": "istio.io/ca-root", "data": data},
        )
    files = {name: base64.b64decode(content or "") for name, content in (secret.get("data") or {}).items()}
    if "ca-cert.pem" not in files:
        files |= {name: files[key] for name, key in _OF_TLS_SECRET.items() if key in files}
    return Authority(files, is_plugged_in=secret["metadata"]["name"] == PLUGGED_IN)


async def store_renewed(renewed: Authority, directory: Path | None, client: RestClient | None, namespace: str) -> None:
    """Replace the certificate of the generated root, in the place where ``load_authority`` keeps it."""
    certificate = renewed.files["ca-cert.pem"]
    if directory is not None:
        write_atomic(directory / "ca-cert.pem", certificate)
    elif client is not None:
        secret = await client.get(SECRETS, SELF_SIGNED, namespace)
        data = {**secret["data"], "ca-cert.pem": base64.b64encode(certificate).decode()}
        await client.update(SECRETS, {**secret, "data": data})


def _keep_if_none(fresh: Authority, directory: Path) -> None:
    """Write the newly generated CA ``fresh`` to the directory, unless it already holds a CA.

    A key without a certificate is treated as the user's and kept, unless a marker file shows an interrupted write.
    """
    certificate, pending = directory / "ca-cert.pem", directory / ".ca-cert.pending"
    if presence.exists(certificate) or (presence.exists(directory / "ca-key.pem") and not presence.exists(pending)):
        return
    make_dir(directory)
    pending.touch()
    for name in sorted(fresh.files, key=lambda name: name == certificate.name):  # the certificate last
        write_atomic(directory / name, fresh.files[name])
    pending.unlink()
