"""Keeps what an image has at the target of a ``RUN --mount``.

After the step, buildah before 1.31 deletes each target, as its own. So a target that exists is named through a
link to the root, which lies in a volume: the runtime follows that link, and by the time of the deletion it is gone.
Other targets are named directly, so that no empty mount point stays in the image.

The Dockerfile does not show all that exists, such as what a script has made. So after a build, the layers before each
step are searched for its targets. One that was deleted is remembered, and the build is repeated.
"""

import base64
import functools
import gzip
import hashlib
import os
import posixpath
import re
import tarfile
from collections.abc import Callable, Sequence
from pathlib import Path, PurePosixPath

import orjson

from sextant._shared.images.building.dockerfile import Dockerfile

KEEPS_MOUNT_TARGETS = (1, 31)
_VOLUME = "/run/build-mounts"
_NEEDED_BY_RUNTIME = re.compile(r"/(run|etc|var/run|(dev|proc|sys)(/.*)?)?")
_BASE_ID = re.compile(r"STEP 1/\d+: FROM (?:--\S+ )*(\S+)")
_RESULT_ID = re.compile(r"--> ([0-9a-f]{11,12})$")
_MOUNTING_STEP = re.compile(r"(?:\[(\d+)/\d+\] )?STEP (\d+)/(\d+): RUN --.*")
_TARGET = re.compile(r",target=([^,]+)")
_HEADER_BYTES = 512
_MAX_LINKS = 40


def link_option(work: Path) -> str:
    """Make the volume with the link, and return the flag that mounts it."""
    volume = work / "mounts"
    volume.mkdir()
    (volume / "root").symlink_to("../..")
    return f"--volume={volume}:{_VOLUME}:ro"


def through_link(mounts: list[dict[str, str]], exists: Callable[[str], bool]) -> list[dict[str, str]]:
    """Redirect the mounts whose target ``exists``, and those below them, since the shortest path is mounted first."""
    targets = [posixpath.normpath(mount.get("target", "/")) for mount in mounts]
    kept = [target for target in targets if not _NEEDED_BY_RUNTIME.fullmatch(target) and exists(target)]
    return [
        _redirected(mount, target) if any(map(PurePosixPath(target).is_relative_to, kept)) else mount
        for mount, target in zip(mounts, targets, strict=True)
    ]


def _redirected(mount: dict[str, str], target: str) -> dict[str, str]:
    name = {"id": mount.get("id", target)} if mount["type"] == "cache" else {}  # by default its target
    return mount | name | {"target": f"{_VOLUME}/root{target}"}


class OccupiedTargets:
    """The mount targets of one Dockerfile at which its builds have found something."""

    def __init__(self, storage: Path, dockerfile: Dockerfile) -> None:
        self._storage = storage
        self._identity = ascii([dockerfile.path, dockerfile.text, dockerfile.build_args])
        self.last_image = ""
        self._steps: dict[tuple[int, int], str] = {}
        """By its stage and the number of steps after it, the image that a step with mounts has started from."""

    def has(self, line: int, target: str) -> bool:
        return self._marker(line, target).exists()

    def follow(self, output: str) -> str:
        """Take a line of buildah's output, and return it without the id of a step's image.

        buildah prints those only if it has no ``--iidfile``, and then ends with the whole id of the last.
        """
        if step := _MOUNTING_STEP.fullmatch(output):
            self._steps[int(step[1] or 1), int(step[3]) - int(step[2])] = self.last_image
        elif base := _BASE_ID.search(output):
            self.last_image = base[1]
        elif result := _RESULT_ID.search(output):
            self.last_image = result[1]
            return output[: result.start()]
        elif self.last_image and re.fullmatch(f"{re.escape(self.last_image)}[0-9a-f]+", output):
            self.last_image = output
            return ""
        return output

    def find_deleted(self, built: Dockerfile) -> list[str]:
        """Return the paths that the build of the adapted Dockerfile has deleted, and remember their mounts."""
        deleted = []
        for number, stage in enumerate(built.stages, 1):
            for later_steps, step in enumerate(reversed(stage.instructions)):
                if image := self._steps.pop((number, later_steps), ""):
                    listings = _listings_of(self._storage, image)
                    for target in map(posixpath.normpath, _TARGET.findall(",".join(step.flags))):
                        is_exempt = _NEEDED_BY_RUNTIME.fullmatch(target) or self.has(step.line, target)
                        # By mistake, buildah drops the leading folders that the target shares with its storage.
                        victim = posixpath.normpath(f"/{os.path.relpath(target, self._storage.resolve())}")
                        if not is_exempt and not target.startswith(_VOLUME) and _has(listings, victim):
                            self._marker(step.line, target).touch()
                            deleted.append(victim)
        return deleted

    def _marker(self, line: int, target: str) -> Path:
        digest = hashlib.sha256(os.fsencode(f"{self._identity} {line} {target}"))
        return self._storage / f"occupied-{digest.hexdigest()}"


def layers_have(storage: Path, diff_ids: Sequence[str], path: str) -> bool:
    """Whether an image in buildah's ``storage`` has ``path``, by the tar headers that are kept for each layer."""
    listings = {layer.get("diff-digest"): listing for layer, listing in _layers(storage)}
    return _has([listings[diff_id] for diff_id in reversed(diff_ids) if diff_id in listings], path)


def _layers(storage: Path) -> list[tuple[dict[str, str], Path]]:
    return [
        (layer, index.with_name(f"{layer['id']}.tar-split.gz"))
        for index in storage.glob("*-layers/layers.json")
        for layer in orjson.loads(index.read_bytes())
    ]


def _listings_of(storage: Path, short_id: str) -> list[Path]:
    """Return the listings of an image's layers, the top one first."""
    layers = {layer["id"]: (layer.get("parent", ""), listing) for layer, listing in _layers(storage)}
    images = (image for index in storage.glob("*-images/images.json") for image in orjson.loads(index.read_bytes()))
    current = next((image.get("layer", "") for image in images if image["id"].startswith(short_id)), "")
    listings = []
    while current in layers:
        current, listing = layers[current]
        listings.append(listing)
    return listings


def _has(listings: Sequence[Path], path: str) -> bool:
    """Whether the layers have ``path``, which may lead through links such as ``/lib``."""
    for _ in range(_MAX_LINKS):
        for parent in reversed(PurePosixPath(path).parents[:-1]):
            if link := _entry(listings, parent):
                path = posixpath.normpath(parent.parent / link / PurePosixPath(path).relative_to(parent))
                break
        else:
            return _entry(listings, PurePosixPath(path)) is not None
    return False


def _entry(listings: Sequence[Path], path: PurePosixPath) -> str | None:
    """Return where a link leads, "" for anything else, and None if there is nothing."""
    whiteouts = {str(one.with_name(f".wh.{one.name}")) for one in (path, *path.parents) if one.name}
    for entries in map(_entries_in, listings):
        if str(path) in entries or not entries.keys().isdisjoint(whiteouts):
            return entries.get(str(path))
    return None


@functools.lru_cache(maxsize=128)
def _entries_in(listing: Path) -> dict[str, str]:
    """Read a tar-split file, in which each file's record follows one with the raw bytes of its header."""
    entries = {}
    raw = ""
    with gzip.open(listing) as lines:
        for record in map(orjson.loads, lines):
            if "name" not in record:
                raw = record.get("payload") or ""
                continue
            header = b"" if record.get("size") else base64.b64decode(raw)[-_HEADER_BYTES:]
            link = header[157:257].rstrip(b"\0") if header[156:157] == tarfile.SYMTYPE else b""
            entries[posixpath.normpath("/" + record["name"].lstrip("/"))] = os.fsdecode(link)
    return entries
