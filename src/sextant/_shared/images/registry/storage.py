"""Registry storage: repositories are link files into a shared content store (docs/format/registry.md).

Content is written before its links and removed after them, so a crash leaves at most unreferenced blobs.
"""

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Self

import orjson

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.files.atomic import LockFile, fsync_dir, make_dir, write_atomic
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.oci.manifest import (
    INDEX_TYPES,
    Descriptor,
    Index,
    Manifest,
    describe_referrer,
    parse_descriptor,
    parse_manifest,
)
from sextant._shared.images.oci.reference import is_digest, is_path, is_tag
from sextant._shared.images.registry.errors import ProtocolError

FORMAT = "1"


class Storage:
    """A registry's storage directory, locked by one process while the context is entered."""

    def __init__(self, directory: Path, neighbour: Path | None = None) -> None:
        make_dir(directory)
        version = directory / "registry-format"
        if not presence.exists(version):
            if presence.exists(directory / "blobs"):
                raise InvalidArgumentError(f"{directory} holds the blobs of something else: give the registry its own")
            write_atomic(version, f"{FORMAT}\n")
        if (found := version.read_text().strip()) != FORMAT:
            raise InvalidArgumentError(f"{directory} has format {found}; this version reads format {FORMAT}")
        self.content = ContentStore(directory, neighbour)
        self._repositories = directory / "repositories"
        self._lock = LockFile(directory / "lock")

    def __enter__(self) -> Self:
        self._lock.acquire("registry")
        for unfinished in self.content.ingests.iterdir():
            unfinished.unlink()
        return self

    def __exit__(self, *_: object) -> None:
        self._lock.release()

    def repository(self, name: str) -> StoredRepository:
        if not is_path(name):
            raise ProtocolError(400, "NAME_INVALID", f"invalid repository name {name!r}")
        return StoredRepository(name, self._repositories / name.replace("/", "+"), self.content)

    def names(self) -> list[str]:
        return sorted(name.replace("+", "/") for name in _names(self._repositories))

    def collect_garbage(self, *, dry_run: bool = False, delete_untagged: bool = False) -> tuple[int, int]:
        """Remove the blobs that no manifest references; return their count and total size in bytes.

        ``delete_untagged`` first deletes the manifests that no tag reaches. With ``dry_run``, nothing is removed.
        """
        repositories = [self.repository(name) for name in self.names()]
        doomed = {repository: repository.untagged() if delete_untagged else [] for repository in repositories}
        garbage = self.unused_blobs(doomed)
        size = sum(self.content.path(digest).stat().st_size for digest in garbage)
        if not dry_run:
            for repository, manifests in doomed.items():
                for digest in manifests:
                    repository.delete_manifest(digest)
            self.delete_blobs(garbage)
        return len(garbage), size

    def unused_blobs(self, doomed: Mapping[StoredRepository, Collection[str]] | None = None) -> set[str]:
        """Return the blobs that no manifest references.

        ``doomed`` lists, per repository, manifests to treat as already deleted.
        """
        doomed = {self.repository(name): () for name in self.names()} if doomed is None else doomed
        return set(self.content.digests()).difference(*(found.used_digests(gone) for found, gone in doomed.items()))

    def delete_blobs(self, digests: Collection[str]) -> None:
        repositories = [self.repository(name) for name in self.names()]
        for digest in digests:
            for repository in repositories:
                repository.unlink_blob(digest)
            self.content.delete(digest)


class StoredRepository:
    """A stored repository. Manifest and tag writes are serialised; reads may run concurrently."""

    def __init__(self, name: str, directory: Path, content: ContentStore) -> None:
        self.name = name
        self._directory = directory
        self._content = content

    def has_blob(self, digest: str) -> bool:
        return presence.exists(self._entry("blobs", digest)) and self._content.has(digest)

    def blob(self, digest: str) -> Path:
        if not self.has_blob(digest):
            raise ProtocolError(404, "BLOB_UNKNOWN", f"blob unknown to registry: {digest}")
        return self._content.path(digest)

    def link_blob(self, digest: str) -> None:
        _write(self._entry("blobs", digest), b"")

    def unlink_blob(self, digest: str) -> None:
        _remove(self._entry("blobs", digest))

    def tags(self) -> list[str]:
        if not presence.exists(self._directory):
            raise ProtocolError(404, "NAME_UNKNOWN", f"repository name not known to registry: {self.name}")
        return sorted(filter(is_tag, _names(self._directory / "tags")))

    def manifest(self, target: str) -> Descriptor:
        unknown = ProtocolError(404, "MANIFEST_UNKNOWN", f"manifest unknown: {self.name} has no {target!r}")
        if not is_tag(target) and ":" not in target:
            raise unknown
        try:
            digest = (self._directory / "tags" / target).read_text() if is_tag(target) else target
            return parse_descriptor(orjson.loads(self._entry("manifests", digest).read_bytes()), target)
        except FileNotFoundError:
            raise unknown from None

    def read_manifest(self, target: str) -> tuple[Descriptor, bytes]:
        found = self.manifest(target)
        return found, self._content.read(found.digest)

    def referrers(self, digest: str) -> list[Descriptor]:
        found = (f"sha256:{name}" for name in sorted(_names(self._entry("referrers", digest))))
        return [self.manifest(manifest_digest) for manifest_digest in found if is_digest(manifest_digest)]

    def check_complete(self, manifest: Index | Manifest) -> None:
        """Reject a manifest that references missing content, except for non-distributable layers."""
        for part in _parts(manifest):
            is_elsewhere = ".nondistributable." in part.media_type or ".foreign." in part.media_type
            entry = self._entry("manifests" if isinstance(manifest, Index) else "blobs", part.digest)
            if not is_elsewhere and not (presence.exists(entry) and self._content.has(part.digest, part.size)):
                raise ProtocolError(
                    400, "MANIFEST_BLOB_UNKNOWN", f"{self.name} has no {part.digest} of {part.size} bytes"
                )

    def push_time(self, tag: str) -> float:
        """Return the Unix time at which a tag was last pushed; 0 if there is no such tag."""
        try:
            return (self._directory / "tags" / tag).stat().st_mtime if is_tag(tag) else 0.0
        except FileNotFoundError:
            return 0.0

    def put_manifest(self, data: bytes, entry: Descriptor, subject: str, tag: str) -> None:
        self._content.put(data)
        record = self._entry("manifests", entry.digest)
        _write(record, orjson.dumps(entry.to_json()))
        if subject:
            _write(self._entry("referrers", subject) / record.name, b"")
        if tag:
            self._remember(tag, entry.digest)
            _write(self._directory / "tags" / tag, entry.digest.encode())

    def delete_manifest(self, target: str) -> None:
        """Delete a tag or, if ``target`` is a digest, the manifest and all its tags."""
        if is_tag(target):
            _remove(self._directory / "tags" / target)
            return
        record = self._entry("manifests", target)
        for tag in self.tags():
            if self.manifest(tag).digest == target:
                self.delete_manifest(tag)
        if subject := describe_referrer(self._content.read(target), "")[0]:
            _remove(self._entry("referrers", subject) / record.name)
        _remove(record)

    def _remember(self, tag: str, successor: str) -> None:
        """Before ``tag`` moves to the manifest ``successor``, add its current manifest to the tag's history."""
        if presence.exists(file := self._directory / "tags" / tag) and (former := file.read_text()) != successor:
            history = [*(digest for digest in self._history(tag) if digest not in (former, successor)), former]
            _write(self._directory / "history" / tag, "\n".join(history).encode())

    def _history(self, tag: str) -> list[str]:
        file = self._directory / "history" / tag
        return file.read_text().split() if presence.exists(file) else []

    def untagged(self) -> list[str]:
        """Return the manifests that are unreachable from any tag, each index before its members."""
        return self._unreachable(self._manifests(), set())

    def superseded(self, keep: int, in_use: Collection[str] = ()) -> list[str]:
        """Return the expired manifests: those older than the last ``keep`` entries of a tag's history.

        Manifests reachable only from them are included, and those ``in_use`` are not.
        """
        histories = [self._history(tag) for tag in filter(is_tag, _names(self._directory / "history"))]
        if not (expired := {digest for history in histories for digest in history[:-keep]}):
            return []
        candidates = self._reachable(expired)
        recent = {digest for history in histories for digest in history[-keep:]}
        return self._unreachable(candidates, recent | set(in_use) | (self._manifests() - candidates))

    def trim_histories(self, keep: int, in_use: Collection[str] = ()) -> None:
        """Shorten the tags' histories. A manifest ``in_use`` stays listed, so that it expires later."""
        for tag in filter(is_tag, _names(self._directory / "history")):
            if len(history := self._history(tag)) > keep:
                kept = [digest for digest in history[:-keep] if digest in in_use] + history[-keep:]
                _write(self._directory / "history" / tag, "\n".join(kept).encode())

    def _unreachable(self, candidates: set[str], roots: set[str]) -> list[str]:
        present = self._manifests()
        targets = ((self.manifest(tag).digest, _signed_by(tag)) for tag in self.tags())
        tagged = {digest for digest, signed in targets if signed not in present or self._is_one_image(digest, signed)}
        doomed = candidates - self._reachable(roots | tagged)
        return sorted(doomed, key=lambda digest: self.manifest(digest).media_type not in INDEX_TYPES)

    def _is_one_image(self, first: str, second: str) -> bool:
        """Whether two manifests are the same or one contains the other, so that neither is the other's signature."""
        return first in self._with_members(second) or second in self._with_members(first)

    def _with_members(self, root: str) -> set[str]:
        """Return a manifest and, if it is an index, its members at any depth."""
        found, pending = set[str](), [root]
        while pending:
            if (digest := pending.pop()) in found or not presence.exists(self._entry("manifests", digest)):
                continue
            found.add(digest)
            if isinstance(manifest := parse_manifest(self._content.read(digest)), Index):
                pending += [member.digest for member in manifest.manifests]
        return found

    def _reachable(self, roots: set[str]) -> set[str]:
        """Return the manifests reachable from ``roots``, through index members, referrers and cosign signature tags."""
        present, signatures = self._manifests(), [tag for tag in self.tags() if _signed_by(tag)]
        found, pending = set[str](), list(roots)
        while pending:
            if (digest := pending.pop()) in found or digest not in present:
                continue
            found.add(digest)
            if isinstance(manifest := parse_manifest(self._content.read(digest)), Index):
                pending += [member.digest for member in manifest.manifests]
            pending += [referrer.digest for referrer in self.referrers(digest)]
            pending += [self.manifest(tag).digest for tag in signatures if _signed_by(tag) == digest]
        return found

    def _manifests(self) -> set[str]:
        return set(filter(is_digest, (f"sha256:{name}" for name in _names(self._directory / "manifests"))))

    def used_digests(self, without: Collection[str] = ()) -> set[str]:
        manifests = self._manifests().difference(without)
        return manifests | {
            part.digest for manifest in manifests for part in _parts(parse_manifest(self._content.read(manifest)))
        }

    def _entry(self, kind: str, digest: str) -> Path:
        if not is_digest(digest):
            raise ProtocolError(400, "DIGEST_INVALID", f"{digest!r} is not sha256:<64 hex digits>")
        return self._directory / kind / digest.removeprefix("sha256:")


def _signed_by(tag: str) -> str:
    """Return the digest that a tag such as ``sha256-HEX.sig`` is attached to, else ""."""
    digest = tag.partition(".")[0].replace("-", ":", 1)
    return digest if is_digest(digest) else ""


def _parts(manifest: Index | Manifest) -> tuple[Descriptor, ...]:
    return manifest.manifests if isinstance(manifest, Index) else (manifest.config, *manifest.layers)


def _names(directory: Path) -> list[str]:
    """List a folder of records. If one that cannot be read counted as empty, its blobs would be collected."""
    if cause := presence.why_dangling(directory):
        raise OSError(f"{directory} cannot be listed: {cause}")
    return [path.name for path in directory.iterdir()] if presence.exists(directory) else []


def _write(path: Path, data: bytes) -> None:
    make_dir(path.parent)
    write_atomic(path, data)


def _remove(path: Path) -> None:
    if presence.exists(path):
        path.unlink()
        fsync_dir(path.parent)
