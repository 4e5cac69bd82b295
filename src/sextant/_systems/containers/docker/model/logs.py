"""A container's ``LogConfig``. The drivers ``json-file`` and ``local`` both write the pod's log."""

import re

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._systems.containers.docker.errors import InvalidParameterError

_LIMITS = ("max-size", "max-file")
_HARMLESS_OPTIONS = ("compress", "mode", "max-buffer-size", "tag", "labels", "labels-regex", "env", "env-regex")
_LOCAL_DEFAULTS = {"max-size": "20m", "max-file": "5"}
_PROJECT_DEFAULTS = {"max-size": str(10 << 20), "max-file": "5"}
"""Those of a pod's log, which bounded the services of ``sextant compose`` before they were containers."""
_SIZE = re.compile(r"([0-9]{1,18}(?:\.[0-9]{1,18})?) ?(?:([kmgt])i?)?b?")
_UNITS = {None: 1, "k": 10**3, "m": 10**6, "g": 10**9, "t": 10**12}


def validate(host_config: JSONMapping) -> None:
    driver = host_config["LogConfig"]["Type"] or "json-file"
    if driver == "none":
        return
    if driver not in ("json-file", "local"):
        raise InvalidParameterError(f"logger: no log driver named '{driver}' is registered")
    for name in host_config["LogConfig"]["Config"]:
        if name not in _LIMITS + _HARMLESS_OPTIONS:
            raise InvalidParameterError(f"unknown log opt '{name}' for {driver} log driver")
    limits(host_config)


def limits(host_config: JSONMapping, *, is_in_project: bool = False) -> tuple[int, int]:
    """Return the size at which the log is rotated, or 0 for never, and how many files are kept."""
    driver, options = host_config["LogConfig"]["Type"], host_config["LogConfig"]["Config"]
    if driver == "none":
        return 0, 1
    if driver == "local":
        options = _LOCAL_DEFAULTS | options
    elif is_in_project and "max-size" not in options:
        options = _PROJECT_DEFAULTS | options
    size = _SIZE.fullmatch(options.get("max-size", "0").lower())
    if size is None:
        raise InvalidParameterError(f"invalid size for the log opt max-size: '{options['max-size']}'")
    files = options.get("max-file", "1")
    if not re.fullmatch(r"[1-9][0-9]{0,8}", files):
        raise InvalidParameterError(f"invalid number for the log opt max-file: '{files}'")
    return min(int(float(size[1]) * _UNITS[size[2]]), 1 << 62), int(files)
