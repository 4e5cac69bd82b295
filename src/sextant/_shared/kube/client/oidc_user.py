"""The place of an ``auth-provider: oidc`` in a kubeconfig. Reading one does not import the renewal in ``oidc``."""

from pathlib import Path
from typing import NamedTuple


class OIDCUser(NamedTuple):
    """A user whose tokens are kept in ``file``."""

    file: Path
    name: str
    issuer: str
    client_id: str

    @staticmethod
    def of(file: Path, name: str, provider: object) -> OIDCUser | None:
        """Return the user of an ``auth-provider``, if that names an issuer and a client."""
        match provider:
            case {"name": "oidc", "config": {"idp-issuer-url": str(issuer), "client-id": str(client_id)}}:
                return OIDCUser(file, name, issuer, client_id)
        return None
