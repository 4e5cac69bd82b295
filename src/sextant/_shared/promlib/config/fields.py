"""The base class of configuration sections, and the field metadata that controls their YAML form."""

from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from typing import Annotated, Any, ClassVar, Final, get_args, get_origin, get_type_hints

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.path_access import PathAccess
from sextant._shared.promlib.config.scalars import FileName

Unsigned = Annotated[int, "uint"]
"""A number that is not negative."""
Unsigned64 = Annotated[int, "uint64"]


class SettingsError(SextantError):
    """Invalid configuration, with Prometheus' error message. ``line`` counts from 1, and is 0 if unknown."""

    def __init__(self, message: str, line: int = 0) -> None:
        super().__init__(message)
        self.line = line


@dataclass(slots=True, kw_only=True)
class Settings:
    """Base class of configuration sections.

    ``check`` runs after the section is decoded, and may fill in derived values.
    """

    go_type: ClassVar[str] = "config.plain"
    """The Go type name that error messages use for the section."""

    line: int = field(default=0, compare=False, repr=False, metadata={"is_setting": False})
    """The line on which the section starts."""

    def check(self) -> None:
        """Validate this configuration section after it is decoded.

        Raises:
            SettingsError: with Prometheus' message.

        """


ALWAYS: Final = {"always": True}
"""Field metadata: encode the field even if it is empty."""
KNOWN: Final = {"is_known": True}
"""Field metadata: omit the field when it has its default value."""
INLINE: Final = {"inline": True}
"""Field metadata: the section's keys are inlined into its parent."""
HIDDEN: Final = {"is_setting": False}
"""Field metadata: the field is internal and has no YAML key."""


def under(key: str) -> dict[str, str]:
    """Return field metadata that sets a YAML key different from the field's name."""
    return {"key": key}


def without_empty(words: str) -> dict[str, str]:
    """Return field metadata that rejects null list items with the error message ``words``."""
    return {"empty": words}


@dataclass(frozen=True, slots=True)
class FieldSpec:
    """The description of one field of a configuration section, such as its YAML key and whether it is inlined."""

    name: str
    key: str
    type: Any
    always: bool
    is_known: bool
    inline: bool
    empty: str


def declared(section: type[Settings]) -> tuple[FieldSpec, ...]:
    """Return the fields of a section in declaration order."""
    if section not in _DECLARED:
        _DECLARED[section] = _declared(section)
    return _DECLARED[section]


_DECLARED: Final[dict[type[Settings], tuple[FieldSpec, ...]]] = {}


def _declared(section: type[Settings]) -> tuple[FieldSpec, ...]:
    types: Mapping[str, Any] = get_type_hints(section, include_extras=True)
    return tuple(
        FieldSpec(
            item.name,
            item.metadata.get("key") or item.name,
            _without_access(types[item.name]),
            item.metadata.get("always", False),
            item.metadata.get("is_known", False),
            item.metadata.get("inline", False),
            item.metadata.get("empty", ""),
        )
        for item in fields(section)
        if item.metadata.get("is_setting", True)
    )


def _without_access(kind: Any) -> Any:
    """Return a field's type without its declaration of path access, which does not affect decoding."""
    is_path = get_origin(kind) is Annotated and isinstance(get_args(kind)[1], PathAccess)
    return get_args(kind)[0] if is_path else kind


def place_files(value: Any, directory: str) -> Any:
    """Resolve the relative file paths in a configuration against ``directory``.

    ``value`` is a section or one of its values. Sections are changed in place, and the resolved value is returned.
    """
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
