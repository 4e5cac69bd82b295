"""How settings are declared: dataclasses whose fields say by which key and in which form they stand in a file."""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from typing import Annotated, Any, ClassVar, Final, get_type_hints

from sextant.foundation.errors import SextantError
from sextant.prometheus.config.scalars import FileName

Unsigned = Annotated[int, "uint"]
"""A number that is not negative."""
Unsigned64 = Annotated[int, "uint64"]


class SettingsError(SextantError):
    """Settings that Prometheus refuses, in its words; ``line`` counts from 1, 0 where it is not known."""

    def __init__(self, message: str, line: int = 0) -> None:
        super().__init__(message)
        self.line = line


@dataclass(slots=True, kw_only=True)
class Settings:
    """A section of a configuration.

    ``check`` runs after the section has been read, and may fill in what is inferred.
    """

    go_type: ClassVar[str] = "config.plain"
    """What error messages call the section."""

    line: int = field(default=0, compare=False, repr=False, metadata={"is_setting": False})
    """Where it begins in its file."""

    def check(self) -> None:
        """Refuse what does not fit together.

        Raises:
            SettingsError: in Prometheus' words.

        """


ALWAYS: Final = {"always": True}
"""Metadata of a setting that is written even if it has no value."""
KNOWN: Final = {"is_known": True}
"""Metadata of a setting that is not written if it has its default."""
INLINE: Final = {"inline": True}
"""Metadata of a section whose settings stand among those around it."""
HIDDEN: Final = {"is_setting": False}
"""Metadata of a field that does not stand in a file."""


def under(key: str) -> dict[str, str]:
    """Return metadata of a setting whose name in the file is not that of the field."""
    return {"key": key}


def without_empty(words: str) -> dict[str, str]:
    """Return metadata of a list in which no item may be nothing; ``words`` are said of one."""
    return {"empty": words}


@dataclass(frozen=True, slots=True)
class Declared:
    """One setting of a section."""

    name: str
    key: str
    type: Any
    always: bool
    is_known: bool
    inline: bool
    empty: str


def declared(section: type[Settings]) -> tuple[Declared, ...]:
    """Return the settings of a section in their order."""
    if section not in _DECLARED:
        _DECLARED[section] = _declared(section)
    return _DECLARED[section]


_DECLARED: Final[dict[type[Settings], tuple[Declared, ...]]] = {}


def _declared(section: type[Settings]) -> tuple[Declared, ...]:
    types: Mapping[str, Any] = get_type_hints(section, include_extras=True)
    return tuple(
        Declared(
            item.name,
            item.metadata.get("key") or item.name,
            types[item.name],
            item.metadata.get("always", False),
            item.metadata.get("is_known", False),
            item.metadata.get("inline", False),
            item.metadata.get("empty", ""),
        )
        for item in fields(section)
        if item.metadata.get("is_setting", True)
    )


def place_files(value: Any, directory: str) -> Any:
    """Take every relative name of a file as one in ``directory``, in place, and return the value."""
    if isinstance(value, FileName):
        return value.within(directory)
    if isinstance(value, Settings):
        for item in fields(value):
            setattr(value, item.name, place_files(getattr(value, item.name), directory))
    elif isinstance(value, list):
        value[:] = [place_files(item, directory) for item in value]
    elif isinstance(value, dict):
        for key, item in value.items():
            value[key] = place_files(item, directory)
    return value
