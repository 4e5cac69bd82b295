"""Finding the files that configuration files name, such as a CA, rules or a password file.

Users' own components have settings too, so a value counts if it is the path or pattern of an existing file.
"""

import glob
import os
import re
import tomllib
from collections.abc import Iterable, Iterator
from pathlib import Path
from urllib.parse import unquote

from sextant._shared.foundation.formats import yamlio
from sextant._shared.wire.trust import SYSTEM_BUNDLES

_SUFFIXES = (".yaml", ".yml", ".json", ".toml")
_LARGEST_BYTES = 1 << 20
_OF_THE_SYSTEM = (
    "/proc",
    "/sys",
    "/dev",
    "/run",
    "/var/run",
    "/var/log",
    "/usr",
    "/bin",
    "/sbin",
    "/etc/resolv.conf",
    *SYSTEM_BUNDLES,
)
_SEPARATORS = re.compile(r"://|[:=&}]")
"""What surrounds the path in ``${file:key.txt}``, ``plugin.py:Class`` and ``etcd://host?ca=ca.pem&key=key.pem``."""
_PATTERN = re.compile(r"[\w/ .-]*\*[\w/*-]*\.\w+")
"""Matches ``rules/*.yml``, and few regular expressions."""


def named_files(configurations: Iterable[Path]) -> set[Path]:
    """Return the files that these files name, directly or through others. Logs and the system's files are left out."""
    pending = list(configurations)
    found: set[Path] = set()
    while pending:
        file = pending.pop()
        named = {path for text in _strings(file) for path in _files_in(text, file.parent)}
        pending += named - found
        found |= named
    return found


def _strings(file: Path) -> Iterator[str]:
    try:
        if file.suffix not in _SUFFIXES or not file.is_file() or file.stat().st_size > _LARGEST_BYTES:
            return
        pending = [tomllib.loads(file.read_text()) if file.suffix == ".toml" else yamlio.load(file.read_bytes(), [])]
    except OSError, ValueError, yamlio.YAMLError:
        return  # the system that reads it reports what is wrong
    while pending:
        value = pending.pop()
        if isinstance(value, dict):
            pending += value.values()
        elif isinstance(value, list):
            pending += value
        elif isinstance(value, str) and value.isprintable():
            yield value


def _files_in(text: str, base: Path) -> Iterator[Path]:
    for word in filter(str.isprintable, {text, *map(unquote, _SEPARATORS.split(text))}):
        name = os.path.expanduser(word)  # noqa: PTH111 - leaves an unknown user as it is
        matches = glob.glob(name, root_dir=base) if _PATTERN.fullmatch(name) else [name]  # noqa: PTH207 - may be absolute
        for match in matches:
            path = Path(os.path.normpath(base / match))
            is_of_system = not path.is_relative_to(base) and any(map(path.is_relative_to, _OF_THE_SYSTEM))
            if os.path.isfile(path) and path.suffix != ".log" and not is_of_system:  # noqa: PTH113 - never raises
                yield path
