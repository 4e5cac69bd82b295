"""Reading kube-apiserver's configuration files. Unknown keys are errors: a typo must not switch a protection off."""

from pathlib import Path
from typing import Any, TypeVar

import msgspec

from sextant.foundation.config import ConfigError, read_mapping

Shape = TypeVar("Shape")


class Section(msgspec.Struct, forbid_unknown_fields=True, rename="camel"):
    """A part of a file."""


class ConfigFile(Section, kw_only=True):
    """A whole file."""

    api_version: str = ""
    kind: str = ""


def read_config_file(file: Path, kind: str, shape: type[Shape]) -> Shape:
    """Return the file's document.

    Raises:
        ConfigError: it cannot be read, is of another kind, or does not fit.

    """
    document = read_mapping(file)
    if document.get("kind") != kind:
        raise ConfigError(f"{file}: kind is {document.get('kind')!r}, expected {kind!r}")
    return read_section(document, shape, str(file))


def read_section(document: Any, shape: type[Shape], place: str) -> Shape:
    try:
        return msgspec.convert(document, shape)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{place}: {error}") from error
