"""The stored record of a volume, and the checks of a new one. See docs/format/docker.md."""

import re
from collections.abc import Mapping

import msgspec

from sextant._shared.kube.kinds.compose_labels import rename_own_hash
from sextant._systems.containers.docker.errors import InvalidParameterError, NotFoundError
from sextant._systems.containers.docker.model.extension import VolumeExtension
from sextant._systems.containers.docker.objects import NAMESPACE

DRIVER = "local"
ANONYMOUS_LABEL = "com.docker.volume.anonymous"
_NAME_CHARACTERS = "[a-zA-Z0-9][a-zA-Z0-9_.-]"
_MAX_NAME_LENGTH = 255
_BIND_FLAGS = {"bind", "rbind", "ro", "rw", "defaults", "noexec", "nosuid", "nodev"}


class Move(msgspec.Struct, frozen=True, rename="camel"):
    """What a client's volume will have once it is a project's."""

    labels: dict[str, str]
    extension: VolumeExtension


class Volume(msgspec.Struct, rename="camel"):
    """A volume. It has either a ``claim``, or ``options`` that make it a folder of the machine or a tmpfs."""

    name: str
    created_at: int
    labels: dict[str, str] | None = None
    options: dict[str, str] | None = None
    claim: str = ""
    """The name of its PersistentVolumeClaim."""
    extension: VolumeExtension | None = None
    folder: str = ""
    """If Docker Compose has made it: the project folder from which it was last mounted."""
    move: Move | None = None
    """The move to a project that has begun and is not finished."""

    def __post_init__(self) -> None:
        if self.labels:
            rename_own_hash(self.labels)

    @property
    def namespace(self) -> str:
        return self.extension.namespace if self.extension else NAMESPACE

    @property
    def is_external(self) -> bool:
        return bool(self.extension and self.extension.external)

    def option(self, key: str) -> str:
        return (self.options or {}).get(key, "")

    @property
    def flags(self) -> set[str]:
        return set(self.option("o").split(",")) - {""}

    @property
    def is_bind(self) -> bool:
        return bool(self.flags & {"bind", "rbind"})

    @property
    def is_tmpfs(self) -> bool:
        return self.option("type") == "tmpfs" and not self.is_bind


def validate_driver(name: str, driver: str) -> None:
    if driver not in ("", DRIVER):
        raise NotFoundError(f'create {name}: error looking up volume plugin {driver}: plugin "{driver}" not found')


def validate(volume: Volume) -> None:
    if problem := _name_problem(volume.name) or (volume.options and _options_problem(volume, volume.options)):
        raise InvalidParameterError(f"create {volume.name}: {problem}")


def _name_problem(name: str) -> str:
    if len(name) == 1:
        return "volume name is too short, names should be at least two alphanumeric characters"
    if not re.fullmatch(f"{_NAME_CHARACTERS}+", name):
        return (
            f'"{name}" includes invalid characters for a local volume name, only "{_NAME_CHARACTERS}" are allowed. '
            "If you intended to pass a host directory, use absolute path"
        )
    return "file name too long" if len(name) > _MAX_NAME_LENGTH else ""


def _options_problem(volume: Volume, options: Mapping[str, str]) -> str:
    for key, value in options.items():
        if key not in ("type", "device", "o", "size") or "\0" in value:
            return f'invalid option: "{key}"'
    if "size" in options:
        return "quota size requested but no quota support"
    for key in ("device", "type"):
        if key not in options:
            return f'missing required option: "{key}"'
    if volume.is_tmpfs:
        return ""
    if not volume.is_bind:
        return f'the type "{options["type"]}" is not supported by Sextant: mount it on the machine, and use o=bind'
    if unknown := sorted(volume.flags - _BIND_FLAGS):
        return f'the option "{unknown[0]}" is not supported by Sextant with o=bind'
    return "" if options["device"].startswith("/") else "with o=bind, the device must be an absolute path"
