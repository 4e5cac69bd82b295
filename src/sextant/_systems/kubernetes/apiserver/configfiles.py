"""Loading of kube-apiserver's configuration files. Unknown keys are errors, so a typo cannot disable a protection."""

from pathlib import Path
from typing import Any

import msgspec

from sextant._shared.foundation.config import ConfigError, read_mapping


class Section(msgspec.Struct, forbid_unknown_fields=True, rename="camel"):
    """Base class of a section of a configuration file."""


class ConfigFile(Section, kw_only=True):
    """Base class of a configuration file's top-level document."""

    api_version: str = ""
    kind: str = ""


def read_config_file[Shape](file: Path, kind: str, shape: type[Shape]) -> Shape:
    """Load a configuration file whose ``kind`` field must equal ``kind``, and decode it into the struct ``shape``.

    Raises:
        ConfigError: it is unreadable, has the wrong kind, or does not match ``shape``.

    """
    document = read_mapping(file)
    if document.get("kind") != kind:
        raise ConfigError(f"{file}: kind is {document.get('kind')!r}, expected {kind!r}")
    return read_section(document, shape, str(file))


def read_section[Shape](document: Any, shape: type[Shape], place: str) -> Shape:
    try:
        return msgspec.convert(document, shape)
    except msgspec.ValidationError as error:
        raise ConfigError(f"{place}: {error}") from error
