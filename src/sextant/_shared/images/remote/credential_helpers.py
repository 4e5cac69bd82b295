"""Docker's credential helpers: the programs ``docker-credential-NAME`` that keep or issue logins.

Upstream counterpart: the client of docker-credential-helpers.
"""

import logging

import msgspec

from sextant._shared.foundation.programs import run_program
from sextant._shared.images.oci.reference import DEFAULT_HOST
from sextant._shared.images.remote.auth import Credentials
from sextant._shared.images.remote.retries import printable

_HUB_SERVER = "https://index.docker.io/v1/"
"""The name under which ``docker login`` stores the login for Docker Hub."""
_NOT_FOUND = "credentials not found in native keychain"
_TOKEN_USERNAME = "<token>"  # noqa: S105 - says that the secret is an identity token

logger = logging.getLogger("sextant.images.remote")


class _Login(msgspec.Struct):
    username: str = ""
    secret: str = ""


async def ask_helper(name: str, host: str) -> Credentials | None:
    """Return the login that the helper ``name`` has for the registry ``host``, or None.

    A helper that is missing or fails is a warning, as a public image needs no login.
    """
    program, server = f"docker-credential-{name}", _HUB_SERVER if host == DEFAULT_HOST else host
    try:
        outcome = await run_program(program, "get", stdin=server.encode())
        if outcome.code == 0:
            return _parse(outcome.out, program)
        if outcome.out.decode(errors="replace").strip() == _NOT_FOUND:
            return None
        problem = printable((outcome.out + b" " + outcome.err).decode(errors="replace")) or f"exit code {outcome.code}"
    except FileNotFoundError:
        problem = "it is not on PATH"
    except OSError as error:
        problem = str(error)
    except msgspec.DecodeError, UnicodeError:
        problem = "its answer is not a JSON object with Username and Secret"
    logger.warning("the credential helper %s gave no login for %s: %s", program, host, problem)
    return None


def _parse(answer: bytes, program: str) -> Credentials | None:
    fields = msgspec.json.decode(answer, type=dict[str, object])
    login = msgspec.convert({key.lower(): value for key, value in fields.items() if value}, _Login)  # as Go reads it
    if not login.secret:
        return None
    if login.username == _TOKEN_USERNAME:
        return Credentials(identity_token=login.secret, source=program)
    return Credentials(login.username, login.secret, source=program)
