"""Python's simple repository API. A file is cached only if it has the SHA-256 that the upstream's index gives it."""

import asyncio
import hashlib
import re
import zipfile
import zlib
from functools import partial
from pathlib import Path
from urllib.parse import quote, quote_plus

import msgspec
from packaging.utils import canonicalize_name, parse_wheel_filename
from packaging.version import Version

from sextant._shared.images.registry.dependencies.cache import DependencyCache
from sextant._shared.images.registry.dependencies.download import Download
from sextant._shared.images.registry.dependencies.errors import ChecksumError, MissingError
from sextant._shared.images.registry.dependencies.retrieval import Retrieval, Served
from sextant._shared.images.registry.dependencies.simple_pages import (
    JSON,
    File,
    negotiate,
    parse_page,
    write_html,
    write_json,
)
from sextant._shared.images.registry.dependencies.upstream import MAX_DOCUMENT_BYTES, Upstream

__all__ = ["PythonProxy", "parse_page"]

_REQUEST = re.compile(r"(?P<project>[A-Za-z0-9][A-Za-z0-9._-]*+)(?:/(?P<file>[^/]*))?")
_ACCEPT = f"{JSON}, text/html;q=0.1"
_SOURCE_ARCHIVE = re.compile(r"(.+?)\.(?:tar\.(?:gz|bz2|xz)|tgz|tar|zip)")
_METADATA = ".metadata"
_METADATA_IN_WHEEL = re.compile(r"[^/]+\.dist-info/METADATA")


class PythonProxy:
    """Serves ``PROJECT/``, ``PROJECT/FILE`` and ``PROJECT/FILE.metadata``."""

    def __init__(self, upstream: Upstream, cache: DependencyCache, max_bytes: int) -> None:
        self._upstream = upstream
        self._cache = cache
        self._max_bytes = max_bytes

    async def answer(self, path: str, retrieval: Retrieval) -> Served:
        if (found := _REQUEST.fullmatch(path)) is None:
            raise MissingError(f"{path!r:.200} is neither a project nor one of its files")
        project, name = canonicalize_name(found["project"]), found["file"]
        retrieval.require(project)
        if not name:
            return await asyncio.to_thread(_page, project, await self._files(project), retrieval)
        if not (version := _version_of(project, name.removesuffix(_METADATA))):
            raise MissingError(f"{name!r:.200} is neither a wheel nor a source distribution")
        retrieval.require(project, version)
        receive = retrieval.audited(partial(self._download, project, name, retrieval))
        file = await self._cache.streamed(f"pypi/{project}/{name}", receive)
        if not name.endswith(_METADATA):
            retrieval.record("pull", file=name)
        return Served(file, "application/octet-stream")

    async def _files(self, project: str) -> list[File]:
        async def read() -> bytes:
            page, url = await self._upstream.read(f"{self._upstream.url}{project}/", _ACCEPT)
            return msgspec.json.encode(await asyncio.to_thread(parse_page, page, url))

        return msgspec.json.decode(await self._cache.listing(f"pypi/{project}/", read), type=list[File])

    async def _download(self, project: str, name: str, retrieval: Retrieval, download: Download) -> None:
        distribution = name.removesuffix(_METADATA)
        listed = next((file for file in await self._files(project) if file.filename == distribution), None)
        if listed is None or (name != distribution and not listed.metadata_sha256):
            raise MissingError(f"the upstream's page of {project} has no {name}")
        url, expected = listed.url, listed.sha256
        if name != distribution:
            address, mark, query = url.partition("?")
            url, expected = f"{address}{_METADATA}{mark}{query}", listed.metadata_sha256
        if not expected:
            raise ChecksumError(f"the upstream's index gives no SHA-256 for {name}")
        wheel = self._cache.path(f"pypi/{project}/{distribution}")
        if name == distribution or not await asyncio.to_thread(_extract_metadata, wheel, expected, download.partial):
            digest = await download.receive(self._upstream, url, self._max_bytes)
            if digest != expected:
                raise ChecksumError(f"checksum mismatch: {name} has the SHA-256 {digest}, its index says {expected}")
        await retrieval.record_fetch(file=name, checksum=f"sha256:{expected}", verified_by=self._upstream.url)


def _extract_metadata(wheel: Path, sha256: str, target: Path) -> bool:
    """Copy the core metadata out of a cached wheel, which so needs no upstream. Return whether it has that SHA-256."""
    try:
        with zipfile.ZipFile(wheel) as archive:
            name = next(filter(_METADATA_IN_WHEEL.fullmatch, archive.namelist()), "")
            with archive.open(name) as member:
                metadata = member.read(MAX_DOCUMENT_BYTES)
    except FileNotFoundError, KeyError, zipfile.BadZipFile, zlib.error, EOFError, RuntimeError:
        return False
    target.write_bytes(metadata)
    return hashlib.sha256(metadata).hexdigest() == sha256


def _version_of(project: str, filename: str) -> str:
    """Return the version in the name of a project's wheel or source distribution; "" for any other name.

    The version of a source distribution may have dashes. As for pip, it is all that follows the project's name.
    """
    try:
        if not (archive := _SOURCE_ARCHIVE.fullmatch(filename)):
            return str(parse_wheel_filename(filename)[1])
        splits = ((archive[1][: dash.start()], archive[1][dash.end() :]) for dash in re.finditer("-", archive[1]))
        return str(Version(next((rest for name, rest in splits if canonicalize_name(name) == project), "")))
    except ValueError:
        return ""


def _page(project: str, files: list[File], retrieval: Retrieval) -> Served:
    """Write a project's page in the form that the client prefers."""
    versions = {file.filename: _version_of(project, file.filename) for file in files if "/" not in file.filename}
    offered = [
        _offer(project, file, retrieval.refusal(project, version))
        for file in files
        if (version := versions.get(file.filename))
    ]
    if (content_type := negotiate(retrieval.accept)) == JSON:
        return Served(write_json(project, offered, [*filter(None, dict.fromkeys(versions.values()))]), JSON)
    return Served(write_html(project, offered), f"{content_type}; charset=utf-8")


def _offer(project: str, file: File, refusal: str) -> File:
    """Return an upstream's file as the proxy lists it. A denied one is yanked, so that installers choose another.

    Its link carries the reason, because pip shows only the URL of a download that is refused.
    """
    query = f"?{quote_plus(refusal, ':')}" if refusal else ""
    return msgspec.structs.replace(
        file,
        url=f"/pypi/simple/{project}/{quote(file.filename)}{query}",
        hashes={"sha256": file.sha256} if file.sha256 else {},
        yanked=refusal or file.yanked or False,
        core_metadata={"sha256": file.metadata_sha256} if file.metadata_sha256 and not refusal else None,
        dist_info_metadata=None,
    )
