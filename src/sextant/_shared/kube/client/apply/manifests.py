"""Reading manifests, in order, from files, directories, URLs and standard input."""

import json
import re
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats import jsonio, yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject

if TYPE_CHECKING:
    from sextant._shared.images import locations
else:
    locations = DeferredModule("sextant._shared.images.locations")

SUFFIXES = (".json", ".yaml", ".yml")
MAX_DOWNLOAD_BYTES = 256 << 20
_NOT_SPACE = re.compile(r"\S")


class ManifestError(SextantError):
    """A manifest cannot be read; the text names the file."""


@dataclass(frozen=True, slots=True)
class Manifest:
    """A Kubernetes object read from a manifest, with the name of its source."""

    source: str
    obj: JSONObject

    @property
    def name(self) -> str:
        return str(self.obj["metadata"]["name"])


def read_manifests(names: Sequence[str], *, recursive: bool = False) -> list[Manifest]:
    """Read all objects from the named files, directories and standard input (``-``).

    Lists are expanded into their items, and empty documents are skipped.

    Raises:
        ManifestError: a file is missing or contains something other than objects.

    """
    return _some([manifest for name in names for manifest in _read(name, recursive=recursive)], names)


async def fetch_manifests(names: Sequence[str], *, recursive: bool = False) -> list[Manifest]:
    """Read all Kubernetes objects from the named files, directories, HTTP(S) URLs and standard input (``-``).

    With ``recursive``, subdirectories are read too.
    """
    found: list[Manifest] = []
    for name in names:
        if name.startswith(("http://", "https://")):
            found += parse_manifests(name, await locations.fetch_file(name, MAX_DOWNLOAD_BYTES))
        else:
            found += _read(name, recursive=recursive)
    return _some(found, names)


def _some(found: list[Manifest], names: Sequence[str]) -> list[Manifest]:
    if not found:
        raise ManifestError("no objects passed to apply" if names else "must specify one of -f")
    return found


def _sources(name: str, *, recursive: bool) -> list[str]:
    path = Path(name)
    if name == "-" or (presence.exists(path) and not presence.is_dir(path)):  # a pipe too, as of <(helm template ...)
        return [name]
    if not presence.is_dir(path):
        raise ManifestError(f'the path "{name}" does not exist')
    return manifest_files(path, recursive=recursive)


def manifest_files(folder: Path, *, recursive: bool) -> list[str]:
    """Return the manifests in a folder, sorted. Raises if a part cannot be listed, or a link to one leads nowhere."""
    every = presence.walk(folder) if recursive else folder.iterdir()
    named = [path for path in sorted(every) if path.suffix in SUFFIXES]
    for path in named:
        if not path.name.startswith(".#") and (cause := presence.why_dangling(path)):  # not an editor's lock
            raise ManifestError(f'the path "{path}" cannot be read: {cause}')
    return [str(path) for path in named if presence.is_file(path)]


def _read(name: str, *, recursive: bool) -> Iterator[Manifest]:
    for source in _sources(name, recursive=recursive):
        if source == "-":
            yield from parse_manifests("STDIN", sys.stdin.buffer.read())
        else:
            yield from parse_manifests(source, Path(source).read_bytes())


def parse_manifests(label: str, data: bytes) -> Iterator[Manifest]:
    """Yield the objects of one YAML or JSON stream; ``label`` names it in errors."""
    try:
        documents = _json_values(data) or yamlio.load_all(data)
    except yamlio.YAMLError as error:
        raise ManifestError(f"error parsing {label}: {error}") from error
    for document in documents:
        if document is not None:
            yield from _objects(label, document)


def _json_values(data: bytes) -> list[Any]:
    """Parse concatenated JSON values, as jq writes them; empty for other input. YAML lacks some of JSON's escapes."""
    values = []
    end = 0
    try:
        text = data.decode(json.detect_encoding(data))
        while following := _NOT_SPACE.search(text, end):
            _, end = json.JSONDecoder().raw_decode(text, following.start())  # only to find its end: it takes NaN
            values.append(jsonio.loads_strict(text[following.start() : end].encode())[0])
    except ValueError, RecursionError, jsonio.JSONError:
        return []
    return values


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
