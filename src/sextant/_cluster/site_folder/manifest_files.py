"""Reading the objects in ``manifests/``. A file counts whole or not at all."""

import hashlib
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

import orjson

from sextant._cluster.site_folder.folders import MANIFESTS, Listing, Stamp, printable
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.apply.manifests import SUFFIXES, ManifestError, parse_manifests

SKIP_SUFFIX: Final = ".skip"
MAX_FILE_BYTES: Final = 64 << 20


class Wanted(NamedTuple):
    """An object as a file has it. ``digest`` changes with its content."""

    file: str
    obj: JSONObject
    digest: str


@dataclass(slots=True)
class Contents:
    """The objects of the readable files, the names of the skipped ones, and why the others were not read."""

    objects: list[Wanted] = field(default_factory=list)
    skipped: set[str] = field(default_factory=set)
    problems: list[str] = field(default_factory=list)


class ManifestFiles:
    """Reads a folder's manifests, and parses a file again only when it has changed."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._parsed: dict[tuple[str, Stamp], list[Wanted] | str] = {}

    def read(self, listing: Listing) -> Contents:
        contents, earlier, self._parsed = Contents(), self._parsed, {}
        for name, stamp in listing.items():
            label = f"{MANIFESTS}/{printable(name)}"
            if name.endswith(SKIP_SUFFIX):
                contents.skipped.add(label.removesuffix(SKIP_SUFFIX))
            elif name + SKIP_SUFFIX in listing:
                continue
            elif stamp is None:  # perhaps a link to a directory of manifests, on a disk that is missing
                contents.problems.append(f"{label} is not a readable file or directory")
            elif name.lower().endswith(SUFFIXES):
                try:
                    found = self._parsed[name, stamp] = earlier.get((name, stamp)) or self._parse(name, label, stamp)
                except OSError as error:
                    found = f"{label} cannot be read: {error.strerror}"
                if isinstance(found, str):
                    contents.problems.append(found)
                else:
                    contents.objects += found
        return contents

    def _parse(self, name: str, label: str, stamp: Stamp) -> list[Wanted] | str:
        """Return a file's objects, or what is wrong with it."""
        if stamp[0] > MAX_FILE_BYTES:
            return f"{label} is larger than {MAX_FILE_BYTES >> 20} MiB"
        data = (self._folder / name).read_bytes()
        if len(data) != stamp[0]:
            return f"{label} is being written"
        if not yamlio.decode(data, "replace").strip():  # what a full disk, a power cut or a failed generator leaves
            return f"{label} is empty: delete it if its objects are to go"
        try:
            return [_wanted(label, manifest.obj) for manifest in parse_manifests(label, data)]
        except ManifestError as error:
            return str(error)
        except (orjson.JSONEncodeError, ValueError, RecursionError) as error:
            return f"error parsing {label}: {error}"


def _wanted(label: str, obj: JSONObject) -> Wanted:
    for name, kind, word in (("labels", dict, "a mapping"), ("namespace", str, "a string")):
        if not isinstance(obj["metadata"].get(name) or kind(), kind):
            raise ManifestError(f'error validating "{label}": {obj["kind"]}: metadata.{name} must be {word}')
    return Wanted(label, obj, hashlib.sha256(orjson.dumps(obj, option=orjson.OPT_SORT_KEYS)).hexdigest()[:16])
