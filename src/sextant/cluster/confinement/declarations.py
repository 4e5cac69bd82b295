"""Each component's declaration of how it uses the paths in its settings.

The declarations are data, since a profile is computed before the sandbox is entered, and must not import the
components for that. Other packages declare theirs as entry points, such as ``exporters.spool.folder = "read"``.
"""

import enum
import re
from functools import cache
from importlib.metadata import entry_points

from sextant.foundation.config import ConfigError

ENTRY_POINT_GROUP = "sextant.confinement"
_INSTANCE_NAME = re.compile(r"/[^.]*")


class PathAccess(enum.Enum):
    """What a component does with the path in one of its settings."""

    UNUSED = "unused"
    READ = "read"
    WRITE_FILE = "write_file"
    WRITE_DIRECTORY = "write_directory"


_READ, _FILE, _DIRECTORY = PathAccess.READ, PathAccess.WRITE_FILE, PathAccess.WRITE_DIRECTORY
_BUILT_IN = {
    "receivers.journald": {"directory": _READ, "files": _READ},
    "exporters.debug": {"output_paths": _FILE},
    "exporters.explorer": {"directory": _DIRECTORY},
    "exporters.file": {"path": _FILE},
    "extensions.file_storage": {"directory": _DIRECTORY, "compaction.directory": PathAccess.UNUSED},
    "extensions.pprof": {"save_to_file": _FILE},
    "telemetry": {"service.telemetry.logs.output_paths": _FILE, "service.telemetry.logs.error_output_paths": _FILE},
    "metrics": {
        "global.query_log_file": _FILE,
        "global.scrape_failure_log_file": _FILE,
        "scrape_configs.scrape_failure_log_file": _FILE,
    },
    "mesh": {"directory": _DIRECTORY},
    "inference": {"sources.results": _FILE},
    "registry": {"directory": _DIRECTORY},
}
"""The settings of each collector component, and of each system as a whole."""


def declared_access(system: str, key: str) -> PathAccess | None:
    """Return the access declared for a dotted configuration ``key`` of ``system``; None if there is no declaration."""
    setting, declarations = _INSTANCE_NAME.sub("", key), _declarations()
    return declarations.get(f"{system}.{setting}") or declarations.get(setting)


@cache
def _declarations() -> dict[str, PathAccess]:
    declarations = {}
    for point in entry_points(group=ENTRY_POINT_GROUP):
        try:
            declarations[point.name] = PathAccess(point.value)
        except ValueError as error:
            valid = ", ".join(access.value for access in PathAccess)
            raise ConfigError(
                f"the entry point {point.name} of {ENTRY_POINT_GROUP} is {point.value!r} (valid values: {valid})"
            ) from error
    for component, settings in _BUILT_IN.items():
        declarations |= {f"{component}.{name}": access for name, access in settings.items()}
    return declarations
