"""The value of the annotation ``sextant.dev/folder-users``, from which a rootless node chooses a pod's kept user."""

from collections.abc import Sequence

import msgspec


class FolderService(msgspec.Struct, frozen=True, omit_defaults=True):
    """A service that runs as ``USER[:GROUP]`` and mounts paths of the machine, each with whether it is writable."""

    user: str
    folders: dict[str, bool]
    nested: list[str] = []
    """The paths below its ``folders`` that only other services mount."""


def encode(services: Sequence[FolderService]) -> str:
    return msgspec.json.encode(services).decode()


def decode(text: str) -> list[FolderService]:
    """Return the services in an annotation, which may be empty. Raise ``msgspec.DecodeError`` if it is malformed."""
    return msgspec.json.decode(text or "[]", type=list[FolderService])
