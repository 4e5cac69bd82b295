"""The logins that clients send for registries. The engine keeps none."""

import base64

from sextant._shared.images.oci.reference import DEFAULT_HOST
from sextant._shared.images.remote.auth import Credentials
from sextant._shared.images.remote.hosts import canonical_host
from sextant._systems.containers.docker.errors import InvalidParameterError
from sextant._systems.containers.docker.model.decoding import Body, decode

_HUB_ADDRESS = "https://index.docker.io/v1/"


class Login(Body):
    """Docker's ``AuthConfig``."""

    username: str = ""
    password: str = ""
    server_address: str = ""
    identity_token: str = ""
    registry_token: str = ""

    @property
    def credentials(self) -> Credentials:
        return Credentials(self.username, self.password, self.identity_token, self.registry_token)


def host_of(address: str) -> str:
    """Return the registry that a login's address, which may be a URL, stands for."""
    return canonical_host(address.rpartition("://")[2].partition("/")[0] or DEFAULT_HOST)


def parse_login(header: str) -> Credentials:
    """Read ``X-Registry-Auth``."""
    return _decode_header(header, Login).credentials


def parse_logins(header: str) -> dict[str, Credentials]:
    """Read ``X-Registry-Config``, which has a login for each registry.

    As in Docker, the entry under a registry's exact address wins. A login through the browser stores two tokens at
    longer addresses of Docker Hub, which are no passwords.
    """
    logins = _decode_header(header, dict[str, Login])
    exact_last = sorted(logins, key=lambda address: address in (_HUB_ADDRESS, host_of(address)))
    return {host_of(address): logins[address].credentials for address in exact_last}


def _decode_header[Target](header: str, target: type[Target]) -> Target:
    standard = header.replace("-", "+").replace("_", "/")  # clients use either alphabet
    try:
        return decode(base64.b64decode(f"{standard}=="), target)
    except ValueError, InvalidParameterError:
        return decode(b"", target)  # as in Docker: clients send placeholders where they have no login
