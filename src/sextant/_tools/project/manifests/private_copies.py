"""Copies of charts and kustomizations for their tools, which follow links and cannot be told of a boundary.

A container with a bind mount can put a link in a checked file's place at any time, but it cannot reach the copy.
Each file lies below the work folder at its absolute path, so relative references stay right. Absolute ones are
rewritten.
"""

import os
import re
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import unquote

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats import yamlio
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.sources.named_paths import KUSTOMIZATIONS, chart_entries, check_kustomization

_PLUGIN_SETTINGS = re.compile(r"""apiVersion["']?\s*:\s*["']?builtin""")
_PATH_FIELDS = re.compile(
    r"(?i)/(resources|bases|components|generators|transformers|validators|crds|configurations|patchesStrategicMerge"
    r"|(\w+Generator/)?(files|envs?)|((patches|patchesJson6902|replacements|openapi)/)?paths?|targetFilePath)"
)
"""Where a kustomization, or the settings of a built-in plug-in, names a file."""
_REPOSITORY = re.compile(r"(?i)((?:git::)?file://)(/.+?)((?<=\.git)/.*|//.*|\?.*|)")
_ABSOLUTE = re.compile(r"([^/=]+=|)(/.*)")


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
        elif presence.is_file(path) and any(map(real.is_relative_to, folders)):  # kustomize refuses any other
            boundary.copy(path, copy)
            pending.append(real)
            text = copy.read_bytes()
            if path.name in KUSTOMIZATIONS:
                pending += [path.parent / name for name in _names_in(text)]
            elif _PLUGIN_SETTINGS.search(text.decode(errors="replace")):  # its paths start at any that uses it
                pending += [current / name for name in _names_in(text) for current in folders]
            else:
                continue
            _redirect_file(copy, boundary, work)
    copy = _mirrored(folders[0], work)
    check_kustomization(copy, Boundary.of(work, boundary.allowed))
    return copy


def _mirrored(path: Path, work: Path) -> Path:
    return work / path.relative_to("/")


def _redirect_file(copy: Path, boundary: Boundary, work: Path) -> None:
    """Point the absolute paths in a copied file at the copies. A file without any stays as it is written."""

    def redirected(value: object, field: str) -> object:
        if isinstance(value, dict):
            return {key: redirected(item, f"{field}/{key}") for key, item in value.items()}
        if isinstance(value, list):
            return [redirected(item, field) for item in value]
        if isinstance(value, str) and _PATH_FIELDS.fullmatch(field):
            return _redirect_entry(value, boundary, work)
        return value

    try:
        documents = list(yamlio.load_all(copy.read_bytes()))
    except yamlio.YAMLError:  # kustomize reports it
        return
    if (changed := [redirected(document, "") for document in documents]) != documents:
        copy.write_text(yamlio.dump_all(changed), encoding="utf-8")


def _redirect_entry(entry: str, boundary: Boundary, work: Path) -> str:
    """Return ``[KEY=]PATH`` or ``file://REPOSITORY[//FOLDER][?QUERY]`` for the copies, and copy such a repository."""
    if path := _ABSOLUTE.fullmatch(entry):
        return f"{path[1]}{_mirrored(Path(path[2]).resolve(), work)}"
    url = _REPOSITORY.fullmatch(entry)
    if not url or not (repository := Path(unquote(url[2])).resolve()).is_relative_to(boundary.root):
        return entry
    history = repository / ".git" if (repository / ".git").exists() else repository
    boundary.copy(history, _mirrored(history, work))
    if history.is_dir():
        _mirrored(history / "refs", work).mkdir(parents=True, exist_ok=True)  # Git needs it, even if it is empty
    return f"{url[1]}{_mirrored(repository, work)}{url[3]}"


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
