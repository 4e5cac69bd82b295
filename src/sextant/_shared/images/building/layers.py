"""Reproducible layers: the host's timestamps, owners and umask do not affect the digest."""

import fnmatch
import hashlib
import io
import posixpath
import tarfile
import tempfile
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path, PurePosixPath
from typing import BinaryIO

from isal import isal_zlib

from sextant._shared.foundation.files import presence
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.local import store_file
from sextant._shared.images.oci.manifest import OCI_LAYER, Descriptor

_NEVER = (".git", ".venv", "__pycache__", ".*_cache")
_GZIP_WINDOW = 31


@dataclass(frozen=True, slots=True)
class Entry:
    """A layer entry: a file (inline content or a source path), a symbolic link, or a directory."""

    content: Path | bytes | None = None
    mode: int = 0o755
    link: str = ""
    owner: int = 0
    opener: Callable[[Path], BinaryIO] | None = field(default=None, compare=False, repr=False)
    """Opens a source path that is not trusted to lead where it did when it was checked."""

    def open(self) -> BinaryIO:
        if not isinstance(self.content, Path):
            return io.BytesIO(self.content or b"")
        return self.opener(self.content) if self.opener else self.content.open("rb")

    @classmethod
    def of(cls, file: Path, owner: int = 0) -> Entry:
        if not file.is_file():
            raise InvalidArgumentError(f"{file} is not a file or a directory")
        return cls(file, 0o755 if file.stat().st_mode & 0o100 else 0o644, owner=owner)


Tree = dict[str, Entry]
"""The contents of a layer: entries by their absolute path in the image."""


def tree_of(
    source: Path, target: str, exclude: Collection[str] = (), owner: int = 0, ignore: DockerIgnore | None = None
) -> Tree:
    """Return the layer entries that place the host file or directory ``source`` at ``target`` in the image.

    The entries belong to ``owner``. Files are left out if the ``.dockerignore`` rules ``ignore`` exclude them, or if a
    pattern in ``exclude`` matches their name or their path below ``source``.
    """
    ignore = ignore or DockerIgnore(source)
    if presence.is_dir(source):
        tree = _entries_below(source, target, [pattern.rstrip("/") for pattern in (*_NEVER, *exclude)], owner, ignore)
        if tree or not ignore.excludes(source):
            return {target: Entry(owner=owner)} | tree
    elif not ignore.excludes(source):
        return {target + source.name if target.endswith("/") else target: Entry.of(source, owner)}
    raise InvalidArgumentError(f"{source} is excluded by .dockerignore: to copy it, add an exception (!PATH) there")


def _entries_below(source: Path, target: str, patterns: list[str], owner: int, ignore: DockerIgnore) -> Tree:
    tree, pending = Tree(), [source]
    while pending:
        for path in pending.pop().iterdir():
            relative = path.relative_to(source)
            if any(fnmatch.fnmatchcase(name, pattern) for name in (path.name, str(relative)) for pattern in patterns):
                continue
            is_directory, is_excluded = presence.is_dir(path) and not path.is_symlink(), ignore.excludes(path)
            if is_directory and (not is_excluded or ignore.may_include_below(path)):
                pending.append(path)
            if is_excluded:
                continue
            for parent in relative.parents[:-1]:  # an excluded directory is kept for what an exception brings back
                tree.setdefault(posixpath.join(target, parent), Entry(owner=owner))
            if path.is_symlink():
                entry = Entry(link=str(path.readlink()), owner=owner)
            else:
                entry = Entry(owner=owner) if is_directory else Entry.of(path, owner)
            tree[posixpath.join(target, relative)] = entry
    return tree


def opened_by(opener: Callable[[Path], BinaryIO], tree: Tree) -> Tree:
    return {path: replace(entry, opener=opener) for path, entry in tree.items()}


def with_parents(tree: Tree) -> Tree:
    return {str(parent): Entry() for path in tree for parent in PurePosixPath(path).parents} | tree


def store_layer(tree: Tree, content: ContentStore) -> tuple[Descriptor, str]:
    """Write the tree to the content store as a gzipped tar layer; return its descriptor and diff id."""
    diff, compressor = hashlib.sha256(), isal_zlib.compressobj(2, wbits=_GZIP_WINDOW)
    with tempfile.TemporaryFile(dir=content.ingests) as file:
        for piece in _tar(tree):
            diff.update(piece)
            file.write(compressor.compress(piece))
        file.write(compressor.flush())
        return store_file(content, file, f"{OCI_LAYER}+gzip"), f"sha256:{diff.hexdigest()}"


def _tar(tree: Tree) -> Iterator[bytes]:
    entries = {posixpath.normpath(path).lstrip("/"): entry for path, entry in tree.items()}
    for name in sorted(filter(None, entries)):
        if posixpath.basename(name).startswith(".wh."):
            raise InvalidArgumentError(f"/{name}: in a layer this name would delete a file")
        entry, info = entries[name], tarfile.TarInfo(name)
        info.mode, info.uid, info.gid, info.linkname = entry.mode, entry.owner, entry.owner, entry.link
        if entry.content is None:
            info.type = tarfile.SYMTYPE if entry.link else tarfile.DIRTYPE
            yield info.tobuf()
            continue
        with entry.open() as file:
            info.size = file.seek(0, io.SEEK_END)
            file.seek(0)
            yield info.tobuf()
            while piece := file.read(1 << 20):
                yield piece
            if file.tell() != info.size:
                raise InvalidArgumentError(f"/{name} changed while it was read")
        yield bytes(-info.size % tarfile.BLOCKSIZE)
    yield bytes(2 * tarfile.BLOCKSIZE)
