"""Public buckets of Google Cloud Storage, read without credentials through its JSON API."""

import asyncio
import os
from pathlib import Path
from urllib.parse import quote, urlencode

import msgspec

from sextant._cluster.addons.inference.errors import InferenceError
from sextant._shared.images.locations import fetch_file

_SERVICE = "https://storage.googleapis.com"
_MAX_LIST_BYTES = 4 << 20


class _Object(msgspec.Struct):
    name: str


class _Listing(msgspec.Struct, rename="camel"):
    items: tuple[_Object, ...] = ()
    next_page_token: str = ""


async def download_objects(uri: str, folder: Path, max_bytes: int) -> list[Path]:
    """Copy the object or folder ``gs://BUCKET/PATH`` into ``folder``, and return the files."""
    bucket, _, prefix = uri.removeprefix("gs://").rstrip("/").partition("/")
    service = os.environ.get("STORAGE_EMULATOR_HOST") or _SERVICE
    objects = f"{service.rstrip('/')}/storage/v1/b/{quote(bucket, safe='')}/o"
    listed = await fetch_file(f"{objects}?{urlencode({'prefix': prefix})}", _MAX_LIST_BYTES)
    try:
        listing = msgspec.json.decode(listed, type=_Listing)
    except msgspec.DecodeError as error:
        raise InferenceError(f"{uri}: cannot read the list of objects: {error}") from error
    if listing.next_page_token:
        raise InferenceError(f"{uri} has more than {len(listing.items)} objects: name the model's own folder")
    files = []
    for name in (item.name for item in listing.items):
        if name.endswith("/") or (prefix and not f"{name}/".startswith(f"{prefix}/")):
            continue
        if ".." in name.split("/"):
            raise InferenceError(f"{name!r:.200} leads out of its bucket")
        data = await fetch_file(f"{objects}/{quote(name, safe='')}?alt=media", max_bytes)
        max_bytes -= len(data)
        files.append(folder / (name.removeprefix(prefix).lstrip("/") or name.rpartition("/")[2]))
        await asyncio.to_thread(_write, files[-1], data)
    if not files:
        raise InferenceError(f"no model found in {uri}")
    return files


def _write(path: Path, data: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data)
