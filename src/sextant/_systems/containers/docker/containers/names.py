"""The names of containers, and of their pods."""

import re
import secrets
from collections.abc import Collection

from sextant._systems.containers.docker.errors import ConflictError, InvalidParameterError

_ALLOWED = "[a-zA-Z0-9][a-zA-Z0-9_.-]"
_ADJECTIVES = ("bold", "bright", "calm", "clear", "eager", "fair", "keen", "lucky", "quiet", "steady", "swift", "wise")
_STARS = ("altair", "antares", "capella", "deneb", "hadar", "polaris", "pollux", "rigel", "sirius", "spica", "vega")
_MAX_LABEL_LENGTH = 50


def reserve(names: dict[str, str], requested: str, container_id: str) -> str:
    """Enter a container in ``names``, and return its name without the slash."""
    name = requested.removeprefix("/")
    if not re.fullmatch(f"{_ALLOWED}+", name):
        raise InvalidParameterError(f"Invalid container name ({requested}), only {_ALLOWED} are allowed")
    if name in names:
        raise ConflictError(
            f'Conflict. The container name "/{name}" is already in use by container "{names[name]}". '
            "You have to remove (or rename) that container to be able to reuse that name."
        )
    names[name] = container_id
    return name


def generate(taken: Collection[str]) -> str:
    name = f"{secrets.choice(_ADJECTIVES)}_{secrets.choice(_STARS)}"
    while name in taken:
        name += str(secrets.randbelow(10))
    return name


def dns_label(name: str) -> str:
    """Return a container's name as Kubernetes allows it, with room for a suffix."""
    return re.sub("[_.]", "-", name.lower())[:_MAX_LABEL_LENGTH].rstrip("-")
