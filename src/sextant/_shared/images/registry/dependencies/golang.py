"""The GOPROXY protocol. A ``go.mod`` or a module's archive is served only if the checksum database vouches for it."""

import asyncio
import base64
import hashlib
import re
import zipfile
import zlib
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from sextant._shared.images.registry.dependencies.cache import DependencyCache
from sextant._shared.images.registry.dependencies.download import Download
from sextant._shared.images.registry.dependencies.errors import ChecksumError, MissingError
from sextant._shared.images.registry.dependencies.retrieval import Retrieval, Served
from sextant._shared.images.registry.dependencies.rules import matches_prefix
from sextant._shared.images.registry.dependencies.sumdb import ChecksumDatabase
from sextant._shared.images.registry.dependencies.upstream import Upstream

MAX_MODULE_BYTES = 500 << 20
"""Go's own limit for a module, packed or not."""
_ELEMENT = r"[a-z0-9_~+!-][a-z0-9_.~+!-]*+"
_MODULE = rf"(?P<module>{_ELEMENT}(?:/{_ELEMENT})*+)"
_REQUEST = re.compile(rf"{_MODULE}/@(?:latest|v/list|v/(?P<version>[a-z0-9_.~+!-]+)\.(?P<kind>info|mod|zip))")
_DATABASE = re.compile(rf"supported|latest|tile/[0-9]+/[0-9]+(/x?[0-9]+)+(\.p/[0-9]+)?|lookup/{_MODULE}@[a-z0-9.+!-]+")
_CANONICAL = re.compile(r"v[0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.-]+)?(\+incompatible)?")
_TEXT = "text/plain; charset=utf-8"


class GoProxy:
    def __init__(
        self, upstream: Upstream, cache: DependencyCache, database: ChecksumDatabase | None, private: Sequence[str]
    ) -> None:
        self._upstream = upstream
        self._cache = cache
        self._database = database
        self._private = private
        self._verified: set[Path] = set()
        """The files checked since the start. An earlier run may have cached the others under looser settings."""

    async def answer(self, path: str, retrieval: Retrieval) -> Served:
        if path.startswith("sumdb/"):
            return Served(await self._from_database(path.removeprefix("sumdb/"), retrieval), "application/octet-stream")
        if (found := _REQUEST.fullmatch(path)) is None:
            raise MissingError(f"{path!r:.200} is not a path of the GOPROXY protocol")
        module, version, kind = _unescaped(found["module"]), _unescaped(found["version"] or ""), found["kind"]
        is_fixed = bool(_CANONICAL.fullmatch(version))
        # go reads the go.mod of every version in the module graph, also of those that it does not build
        retrieval.require(
            module, version if is_fixed and kind != "mod" else "", may_be_probe=kind not in ("mod", "zip")
        )
        if kind in ("mod", "zip"):
            if not is_fixed:
                raise MissingError(f"{version!r} is not a canonical version")
            file = await self._cache.streamed(
                f"go/{path}", retrieval.audited(partial(self._download, found, retrieval))
            )
            if isinstance(file, Path) and file not in self._verified:
                await self._verify_cached(found, file)
            if kind == "zip":
                retrieval.record("pull")
            return Served(file, "application/zip" if kind == "zip" else _TEXT)
        document = await self._cache.listing(f"go/{path}", lambda: self._read(path))
        if not path.endswith("/@v/list"):
            return Served(document, "application/json")
        lines = [line.split() for line in document.decode(errors="replace").splitlines()]
        versions = (line[0] for line in lines if line and not retrieval.refusal(module, line[0]))
        return Served("".join(f"{one}\n" for one in versions).encode(), _TEXT)

    async def _read(self, path: str) -> bytes:
        return (await self._upstream.read(self._upstream.url + path))[0]

    async def _download(self, request: re.Match[str], retrieval: Retrieval, download: Download) -> None:
        await download.receive(self._upstream, self._upstream.url + request[0], MAX_MODULE_BYTES)
        checksum = await asyncio.to_thread(_checksum, download.partial, request["kind"])
        database = self._database_of(request)
        if database and not await _is_recorded(database, request, checksum):
            raise ChecksumError(
                f"checksum mismatch: the upstream has sent {_line(request, checksum)}, which {database.name} lacks"
            )
        version, verifier = _unescaped(request["version"]), database.name if database else ""
        await retrieval.record_fetch(version=version, file=request["kind"], checksum=checksum, verified_by=verifier)
        self._verified.add(self._cache.path(f"go/{request[0]}"))

    async def _verify_cached(self, request: re.Match[str], file: Path) -> None:
        """Check a file of an earlier run. One that fails leaves the cache, so the next request downloads it anew."""
        if database := self._database_of(request):
            try:
                checksum = await asyncio.to_thread(_checksum, file, request["kind"])
            except ChecksumError, FileNotFoundError:
                checksum = "(unreadable)"
            if not await _is_recorded(database, request, checksum):
                await asyncio.to_thread(file.unlink, missing_ok=True)
                raise ChecksumError(
                    f"checksum mismatch: the cache had {_line(request, checksum)}, which {database.name} lacks"
                )
        self._verified.add(file)

    def _database_of(self, request: re.Match[str]) -> ChecksumDatabase | None:
        return None if self._is_private(_unescaped(request["module"])) else self._database

    def _is_private(self, module: str) -> bool:
        return any(matches_prefix(pattern, module) for pattern in self._private)

    async def _from_database(self, path: str, retrieval: Retrieval) -> bytes:
        """Relay the checksum database, so that a client needs no other route to it."""
        rest = path.removeprefix(f"{self._database.name}/") if self._database else path
        if self._database is None or rest == path or (found := _DATABASE.fullmatch(rest)) is None:
            raise MissingError(f"{path!r:.200} is not in the registry's checksum database")
        if not found["module"]:
            return b"" if rest == "supported" else await self._database.document(rest)
        retrieval.require(module := _unescaped(found["module"]))
        if self._is_private(module):
            raise MissingError(f"{module} is private: name it in GONOSUMDB")
        return await self._database.lookup(rest.removeprefix("lookup/"))


def _unescaped(text: str) -> str:
    if re.search(r"![^a-z]|!$", text):
        raise MissingError(f"{text!r:.200} is not escaped properly")
    return re.sub(r"!([a-z])", lambda letter: letter[1].upper(), text)


def _line(request: re.Match[str], checksum: str) -> str:
    """Return the line of ``go.sum`` for the requested file."""
    suffix = "" if request["kind"] == "zip" else "/go.mod"
    return f"{_unescaped(request['module'])} {_unescaped(request['version'])}{suffix} {checksum}"


async def _is_recorded(database: ChecksumDatabase, request: re.Match[str], checksum: str) -> bool:
    try:
        return _line(request, checksum) in await database.checksums(f"{request['module']}@{request['version']}")
    except MissingError as problem:
        wanted = _unescaped(f"{request['module']} {request['version']}")
        raise ChecksumError(f"{wanted} has no known checksum (see --go-private): {problem}") from problem


def _checksum(file: Path, kind: str) -> str:
    if kind == "zip":
        return _hash_archive(file)
    with file.open("rb") as content:
        return _hash([(b"go.mod", hashlib.file_digest(content, "sha256").hexdigest())])


def _hash(files: list[tuple[bytes, str]]) -> str:
    """Return Go's ``h1:`` checksum of files, given by name and SHA-256."""
    summary = b"".join(b"%s  %s\n" % (digest.encode(), name) for name, digest in sorted(files))
    return f"h1:{base64.b64encode(hashlib.sha256(summary).digest()).decode()}"


def _hash_archive(file: Path) -> str:
    files = []
    try:
        with zipfile.ZipFile(file) as archive:
            if sum(member.file_size for member in archive.infolist()) > MAX_MODULE_BYTES:
                raise ChecksumError(f"the module unpacks to more than {MAX_MODULE_BYTES} bytes")
            for member in archive.infolist():
                name = member.orig_filename.encode("utf-8" if member.flag_bits & 0x800 else "cp437")
                if b"\n" in name:
                    raise ChecksumError("the module has a file name with a newline")
                with archive.open(member) as content:
                    digest = hashlib.sha256()
                    while piece := content.read(1 << 20):
                        digest.update(piece)
                files.append((name, digest.hexdigest()))
    except (zipfile.BadZipFile, zlib.error, EOFError, RuntimeError, ValueError) as problem:
        raise ChecksumError(f"the upstream's archive cannot be read: {problem}") from problem
    return _hash(files)
