"""Manifests from files, folders and standard input, one object at a time, in the order in which they stand."""

import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from sextant.foundation import jsonio, yamlio
from sextant.foundation.errors import SextantError
from sextant.foundation.jsonio import JSONObject

SUFFIXES = (".json", ".yaml", ".yml")


class ManifestError(SextantError):
    """A manifest cannot be read; the text names the file."""


@dataclass(frozen=True, slots=True)
class Manifest:
    """One object and where it was read."""

    source: str
    obj: JSONObject

    @property
    def name(self) -> str:
        return str(self.obj["metadata"]["name"])


def read_manifests(names: Sequence[str], *, recursive: bool = False) -> list[Manifest]:
    """Every object of the files, folders and ``-``; a List counts as its items, empty documents as nothing.

    Raises:
        ManifestError: a file is missing or holds something that is no object.

    """
    found = [manifest for name in names for source in _sources(name, recursive=recursive) for manifest in _read(source)]
    if not found:
        raise ManifestError("no objects passed to apply" if names else "must specify one of -f")
    return found


def _sources(name: str, *, recursive: bool) -> list[str]:
    path = Path(name)
    if name == "-" or path.is_file():
        return [name]
    if not path.is_dir():
        raise ManifestError(f'the path "{name}" does not exist')
    every = path.rglob("*") if recursive else path.iterdir()
    return [str(one) for one in sorted(every) if one.suffix in SUFFIXES and one.is_file()]


def _read(source: str) -> Iterator[Manifest]:
    text = sys.stdin.buffer.read() if source == "-" else Path(source).read_bytes()
    label = "STDIN" if source == "-" else source
    try:
        documents = yamlio.load_all(text) if (parsed := _json_object(text)) is None else [parsed]
    except yamlio.YAMLError as error:
        raise ManifestError(f"error parsing {label}: {error}") from error
    for document in documents:
        if document is not None:
            yield from _objects(label, document)


def _json_object(text: bytes) -> Any:
    """The one JSON object of a text, None for anything else: JSON has escapes that YAML does not know."""
    if not text.lstrip().startswith(b"{"):
        return None
    try:
        return jsonio.loads_strict(text)[0]
    except jsonio.JSONError:
        return None


def _objects(label: str, document: Any) -> Iterator[Manifest]:
    if not isinstance(document, dict):
        raise ManifestError(f"error parsing {label}: an object is expected, not {type(document).__name__}")
    for field in ("apiVersion", "kind"):
        if not isinstance(document.get(field), str) or not document[field]:
            raise ManifestError(f'error validating "{label}": {field} not set')
    if document["kind"].endswith("List") and isinstance(document.get("items"), list):
        for item in document["items"]:
            yield from _objects(label, item)
        return
    metadata = document.get("metadata")
    if not isinstance(metadata, dict) or not isinstance(metadata.get("name"), str) or not metadata["name"]:
        raise ManifestError(f'error validating "{label}": {document["kind"]}: metadata.name is required')
    yield Manifest(label, document)
