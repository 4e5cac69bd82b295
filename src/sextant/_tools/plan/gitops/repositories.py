"""Finds and downloads an archive in a Helm repository, an OCI registry, or a folder that stands for either."""

import re
from pathlib import Path
from typing import Any
from urllib.parse import quote, urljoin

import msgspec

from sextant._shared.foundation.formats import yamlio
from sextant._tools.plan.gitops import files, versions
from sextant._tools.plan.gitops.downloads import Downloads, location, verify
from sextant._tools.plan.gitops.model import RenderError
from sextant._tools.plan.tools import UnavailableError

_MANIFEST_TYPES = "application/vnd.oci.image.manifest.v1+json, application/vnd.docker.distribution.manifest.v2+json"
_MAX_TAG_PAGES = 100


class _Release(msgspec.Struct):
    """A version of a chart in ``index.yaml``."""

    version: str = ""
    urls: list[str] | str = ""


class _Layer(msgspec.Struct, rename="camel"):
    """A blob of an OCI artifact."""

    media_type: str
    digest: str


class _RegistryAnswer(msgspec.Struct):
    """A manifest, or a page of tags."""

    layers: list[_Layer] = []
    tags: list[str] | None = None


def from_folder(folder: Path, name: str, wanted: str) -> bytes:
    """Return a chart from a folder of ``NAME-VERSION.tgz``, as ``helm pull`` and ``helm package`` name them."""
    prefix = f"{name.rpartition('/')[2]}-"
    archives = {path.stem.removeprefix(prefix): path for path in folder.glob("*.tgz") if path.name.startswith(prefix)}
    version = versions.highest(archives, wanted)
    if version is None:
        raise UnavailableError(f"the chart {name} {wanted or '*'} is not in its --source folder")
    return files.read(folder, archives[version])


def url_in_index(index: bytes, repository: str, name: str, wanted: str) -> str | None:
    """Return the address of a chart's archive, or None if the index has no such version."""
    try:
        releases = msgspec.convert(_releases(index, name), list[_Release])
        urls = {release.version: release.urls[0] for release in releases if release.urls}
        version = versions.highest(urls, wanted)
        return None if version is None else urljoin(f"{repository.rstrip('/')}/", urls[version])
    except (yamlio.YAMLError, msgspec.ValidationError, ValueError) as error:
        raise UnavailableError(f"{location(repository)} has no valid index.yaml") from error


def _releases(index: bytes, name: str) -> Any:
    # An index can have tens of megabytes. In the layout that Helm writes, one chart's part can be parsed alone.
    pattern = rb"^  %b:\n((?:(?:  [ -].*)?\n)++)(?! *#|  [ -])" % re.escape(name.encode())
    part = re.search(pattern, index, re.MULTILINE)
    if part and not re.search(rb"[:-] \*\w+\n", part[1]):
        return yamlio.load(part[1], [], resolve=_as_text)
    match yamlio.load(index, [], resolve=_as_text):
        case {"entries": dict(entries)}:
            return entries.get(name, [])
    raise ValueError("no entries")


def _as_text(text: str, **_style: object) -> str:
    return text


async def from_registry(downloads: Downloads, url: str, wanted: str) -> bytes:
    """Return the archive of an OCI artifact, by its tag, its digest or a range of versions."""
    host, _, repository = location(url).partition("/")
    if not re.fullmatch(r"[a-z0-9][\w.-]*(/[a-z0-9][\w.-]*)*", repository):
        raise RenderError(f"{location(url)} is not the name of an OCI repository")
    scheme = "http" if url.startswith("http://") else "https"
    base = f"{scheme}://{'registry-1.docker.io' if host == 'docker.io' else host}/v2/{repository}"
    reference = wanted.rpartition("@")[2]
    if not reference or versions.is_range(reference) or re.fullmatch(r"v?\d+(\.\d+)?", reference):
        reference = versions.highest(await _tags(downloads, base), reference) or ""
    if not reference:
        raise UnavailableError(f"{location(url)} has no version {wanted or '*'}")
    manifest = await downloads.get(f"{base}/manifests/{quote(reference.replace('+', '_'), ':')}", _MANIFEST_TYPES, base)
    if reference.startswith("sha256:"):
        verify(manifest.body, reference, location(url))
    layer = next((one for one in _answer(manifest.body, base).layers if one.media_type.endswith("gzip")), None)
    if layer is None:
        raise UnavailableError(f"{location(url)}:{reference} has no gzipped layer")
    blob = await downloads.get(f"{base}/blobs/{quote(layer.digest, ':')}", repository=base)
    return verify(blob.body, layer.digest, location(url))


async def _tags(downloads: Downloads, base: str) -> list[str]:
    """Return a repository's tags as versions: Helm writes ``_`` for ``+``."""
    allowance = files.Allowance(f"the list of tags of {location(base)}")
    tags: list[str] = []
    query = "n=1000"
    for _ in range(_MAX_TAG_PAGES):
        page = await downloads.get(f"{base}/tags/list?{query}", repository=base)
        allowance.take(len(page.body))
        tags += _answer(page.body, base).tags or ()
        following = re.match(r"<[^?>]*\?([^>]*)>", page.headers.get("link") or "")
        if not following:
            return [tag.replace("_", "+") for tag in tags]
        query = following[1]
    raise UnavailableError(f"{location(base)} has more than {_MAX_TAG_PAGES} pages of tags")


def _answer(body: bytes, base: str) -> _RegistryAnswer:
    try:
        return msgspec.json.decode(body, type=_RegistryAnswer)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise UnavailableError(f"{location(base)} does not answer as an OCI registry") from error
