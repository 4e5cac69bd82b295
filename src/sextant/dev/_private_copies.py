"""Copies of charts and kustomizations for their tools, which follow links and cannot be told of a boundary.

A container with a bind mount can put a link in a checked file's place at any time, but it cannot reach the copy.
Each file lies below the work folder at its absolute path, so relative references stay right.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path

from sextant.dev.boundary import Boundary
from sextant.dev.named_paths import KUSTOMIZATIONS, chart_entries, check_kustomization
from sextant.foundation import yamlio

_PLUGIN_SETTINGS = re.compile(r"""apiVersion["']?\s*:\s*["']?builtin""")


def copy_chart(chart: Path, boundary: Boundary, work: Path) -> Path:
    """Copy what Helm may read of a chart, and return the copy."""
    copy = _mirrored(chart.resolve(), work)
    for entry in chart_entries(chart, boundary):
        boundary.copy(entry, copy / entry.name)
    return copy


def copy_kustomization(folder: Path, boundary: Boundary, work: Path) -> Path:
    """Copy a kustomization, those that it builds on, and the files that they name. Return the copy."""
    folders = check_kustomization(folder, boundary)
    for current in folders:
        _mirrored(current, work).mkdir(parents=True, exist_ok=True)
    pending = [current / name for current in folders for name in KUSTOMIZATIONS]
    while pending:
        path = Path(os.path.normpath(pending.pop()))
        copy = _mirrored(path, work)
        if not os.path.lexists(path) or os.path.lexists(copy):
            continue
        if (real := path.resolve()) in folders:
            copy.parent.mkdir(parents=True, exist_ok=True)
            copy.symlink_to(_mirrored(real, work))
        elif path.is_file() and any(map(real.is_relative_to, folders)):  # kustomize refuses any other
            boundary.copy(path, copy)
            text = copy.read_bytes()
            if path.name in KUSTOMIZATIONS:
                pending += [path.parent / name for name in _names_in(text)]
            elif _PLUGIN_SETTINGS.search(text.decode(errors="replace")):  # its paths start at any that uses it
                pending += [current / name for name in _names_in(text) for current in folders]
    copy = _mirrored(folders[0], work)
    check_kustomization(copy, Boundary.of(work, boundary.allowed))
    return copy


def _mirrored(path: Path, work: Path) -> Path:
    return work / path.relative_to("/")


def _names_in(text: bytes) -> Iterator[str]:
    """Yield each string of a YAML text as a possible path, also from ``KEY=PATH`` and from embedded settings."""
    try:
        pending = list(yamlio.load_all(text))
    except yamlio.YAMLError:  # kustomize reports it
        return
    while pending:
        value = pending.pop()
        if isinstance(value, dict | list):
            pending += value.values() if isinstance(value, dict) else value
        elif isinstance(value, str) and _PLUGIN_SETTINGS.search(value) and len(value.encode()) < len(text):
            yield from _names_in(value.encode())
        elif isinstance(value, str):
            yield from (value, value.partition("=")[2])
