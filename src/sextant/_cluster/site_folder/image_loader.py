"""Loads the archives in ``images/`` into the node, and keeps their images there and pinned."""

import logging
from collections.abc import Awaitable, Callable
from typing import Final, Literal

import msgspec

from sextant._cluster.layout import Layout
from sextant._cluster.site_folder.folders import IMAGES, Listing, Stamp, printable
from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.files.atomic import write_if_changed
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.node.cri import CRIError

RETRY_SECONDS: Final = 300.0
_IGNORED_SUFFIXES: Final = (".md", ".sha256", ".sig")

logger = logging.getLogger("sextant.site")


class _Loaded(msgspec.Struct):
    """What an archive held when it had this stamp."""

    stamp: Stamp
    ids: list[str]
    tags: list[str]


class _Record(msgspec.Struct):
    version: Literal[1]
    archives: dict[str, _Loaded]


class ImageLoader:
    """Reads an archive only when it is new or has changed, or when one of its images or tags is gone.

    ``call`` makes a request to the runtime's image service.
    """

    def __init__(self, layout: Layout, call: Callable[[str, JSONObject], Awaitable[JSONObject]], clock: Clock) -> None:
        self._folder, self._file = layout.root / IMAGES, layout.run / "loaded-images.json"
        self._call, self._clock = call, clock
        self._failed: dict[str, tuple[Stamp, float, str]] = {}
        """By archive: its stamp when it failed, when it is tried again, and the error."""

    async def sync(self, listing: Listing) -> list[str]:
        """Load what is missing, unpin the images whose archives are gone, and return the problems."""
        earlier, images = self._read_record(), await self._images()
        present = {*images, *(tag for image in images.values() for tag in image.get("repoTags") or ())}
        if None not in listing.values():  # a removed archive may have taken a tag from one that remains
            present -= {tag for name, loaded in earlier.items() if name not in listing for tag in loaded.tags}
        archives, problems = {}, []
        for name, stamp in listing.items():
            if name.lower().endswith(_IGNORED_SUFFIXES):
                continue
            loaded = earlier.get(label := printable(name))
            if not (loaded and loaded.stamp == stamp and present.issuperset([*loaded.ids, *loaded.tags])):
                result = await self._load(name, stamp)
                if isinstance(result, str):  # what it held before stays pinned
                    problems.append(f"{IMAGES}/{label} is not loaded: {result}")
                else:
                    loaded = result
            if loaded:
                archives[label] = loaded
        if None in listing.values():  # a directory may be missing for the moment
            archives = earlier | archives
        await self._pin(_ids(archives), _ids(earlier))
        write_if_changed(self._file, msgspec.json.encode(_Record(1, archives)))
        return problems

    async def _load(self, name: str, stamp: Stamp | None) -> _Loaded | str:
        """Import an archive, or return why that fails. Since it may be large, it is not tried again at once."""
        if stamp is None:
            return "it is not a readable file or directory"
        if printable(name) != name:
            return "its name is not UTF-8"
        failed_stamp, retry_at, problem = self._failed.get(name, (None, 0.0, ""))
        if failed_stamp == stamp and self._clock.monotonic() < retry_at:
            return problem
        try:
            images = (await self._call("ImportImage", {"path": str(self._folder / name)})).get("images") or []
        except CRIError as error:
            self._failed[name] = (stamp, self._clock.monotonic() + RETRY_SECONDS, str(error))
            return str(error)
        tags = [tag for image in images for tag in image.get("repoTags") or ()]
        logger.info("loaded %s/%s: %s", IMAGES, name, ", ".join(tags) or "no named image")
        return _Loaded(stamp, [image["id"] for image in images], tags)

    async def _pin(self, wanted: set[str], earlier: set[str]) -> None:
        """Pin the folder's images: loading one unpins the others of its repository. Unpin those that have left."""
        for image_id, image in (await self._images()).items():
            if image_id in wanted | earlier and bool(image.get("pinned")) != (image_id in wanted):
                await self._call("PinImage", {"image": {"image": image_id}, "pinned": image_id in wanted})

    async def _images(self) -> dict[str, JSONObject]:
        return {image["id"]: image for image in (await self._call("ListImages", {})).get("images") or ()}

    def _read_record(self) -> dict[str, _Loaded]:
        try:
            return msgspec.json.decode(self._file.read_bytes(), type=_Record).archives
        except FileNotFoundError, msgspec.DecodeError:  # it only saves work: everything is loaded again
            return {}


def _ids(archives: dict[str, _Loaded]) -> set[str]:
    return {image_id for loaded in archives.values() for image_id in loaded.ids}
