"""Reading the simulation's versioned YAML files."""

from pathlib import Path

from sextant._shared.foundation.config import ConfigError, read_mapping
from sextant._systems.kubernetes.apiserver.configfiles import ConfigFile, read_section

GROUP = "simulation.sextant.dev"
API_VERSION = f"{GROUP}/v1"


def read_file[File: ConfigFile](path: Path | str, kind: str, shape: type[File]) -> File:
    """Decode a file of this ``kind``. Another version, an unknown key or an invalid value raises ConfigError."""
    document = read_mapping(Path(path))
    for key, expected in (("apiVersion", API_VERSION), ("kind", kind)):
        if document.get(key) != expected:
            found = repr(document[key]) if key in document else "missing"
            raise ConfigError(f"{path}: {key} is {found}, expected {expected!r}")
    return read_section(document, shape, str(path))
