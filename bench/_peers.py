"""Peers and their versions, as the programs and libraries themselves report them."""

import re
import subprocess
from functools import partial
from importlib import metadata
from pathlib import Path
from shutil import which

from bench import NotRecordedError, Peer

UNREPORTED = "(version not reported)"
_VERSION = re.compile(r"(?<![\w.])v?(\d+\.\d+\.\d+)")
_UNOPTIMIZED = re.compile(rb"\nbuild\t-gcflags=[^\n]*-N\b")
"""The line that Go's linker writes into a program that was built for a debugger."""
_PROMETHEUS_MODULE = re.compile(rb"\nmod\tgithub\.com/prometheus/prometheus\tv0\.(3)(\d\d)\.(\d+)\t")
"""``go install`` leaves Prometheus' own version empty. Its release 3.16.0 is the module's version 0.316.0."""


def program(name: str, path: str | None, *question: str) -> Peer:
    """Return the peer at ``path``, which prints its version when given ``question``, by default ``--version``."""
    return Peer(name, partial(_program_version, path, question or ("--version",)))


def library(distribution: str) -> Peer:
    return Peer(distribution, partial(_library_version, distribution))


def _program_version(path: str | None, question: tuple[str, ...]) -> str | None:
    if not path or not (found := which(path)):
        return None
    content = Path(found).read_bytes()
    if _UNOPTIMIZED.search(content):
        raise NotRecordedError(f"{path} was built without optimization: run `make peers` again")
    if module := _PROMETHEUS_MODULE.search(content):
        return ".".join(str(int(part)) for part in module.groups())
    answer = subprocess.run([found, *question], capture_output=True, text=True, check=True, timeout=60)
    version = _VERSION.search(answer.stdout + answer.stderr)
    return version[1] if version else UNREPORTED


def _library_version(distribution: str) -> str | None:
    try:
        return metadata.version(distribution)
    except metadata.PackageNotFoundError:
        return None
