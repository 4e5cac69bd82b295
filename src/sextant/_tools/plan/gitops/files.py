"""Reading and writing the files of an untrusted tree.

A *tree* is the real path of a top folder: a checkout, an exported commit or an unpacked chart. A path counts by where
it leads, after ``..`` and symbolic links. Git's own folder is not part of a tree, since it may hold a token.
"""

import gzip
import hashlib
import io
import os
import re
import tarfile
import zlib
from collections.abc import Iterator, Mapping
from itertools import pairwise
from pathlib import Path, PurePosixPath, PureWindowsPath
from typing import Any, NamedTuple

import orjson

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import is_nested_deeper
from sextant._tools.plan.gitops.model import RenderError, digest
from sextant._tools.plan.gitops.spelling import require_exact_case, require_storable
from sextant._tools.plan.tools import UnavailableError

MAX_BYTES = 100 << 20
"""The limit of a file, a download, an unpacked chart and a program's output. Helm has the same for charts."""
MAX_FILES = 100_000
_MAX_NESTING = 100
_DOCUMENT_START = re.compile(r"^(?:%(?:YAML|TAG)\s.*\n(?:[ \t\r]*+(?:#.*)?\n)*+){0,20}---(?=\s|\Z)", re.MULTILINE)
"""The marker, with the directives that belong to its document."""
_QUOTED = re.compile('".*"', re.DOTALL)
_SUBMODULE = re.compile(r"^[ \t]*path[ \t]*=[ \t]*(.*\S)", re.MULTILINE)


class Allowance:
    """Counts what is read for one purpose against the limits."""

    def __init__(self, what: str) -> None:
        self._what = what
        self._files = 0
        self.bytes_left = MAX_BYTES

    def take(self, size: int) -> None:
        self._files += 1
        self.bytes_left -= size
        if self.bytes_left < 0 or self._files > MAX_FILES:
            raise UnavailableError(f"{self._what} has more than {MAX_BYTES >> 20} MiB or {MAX_FILES} files")


def shown(tree: Path, path: Path) -> str:
    """Return the name of a path for messages."""
    return path.relative_to(tree).as_posix()


def inside(tree: Path, base: Path, name: str) -> Path:
    """Return the real path of ``name``, as seen from the folder ``base``. It need not exist."""
    if PureWindowsPath(name).drive:  # to look at a network share is to log in to it
        raise UnavailableError(f"{name} leads outside the repository")
    try:
        real = _real(base / name)
    except OSError, ValueError:
        raise RenderError(f"{name!r:.200} is not a usable path") from None
    if not real.is_relative_to(tree) or any(part.lower() == ".git" for part in real.relative_to(tree).parts):
        raise UnavailableError(f"{name} leads outside the repository")
    require_exact_case(base, name)
    if not real.is_file():
        _refuse_absent_submodule(tree, real)
    return real


def _real(path: Path) -> Path:
    try:
        return path.resolve(strict=True)
    except RuntimeError as error:
        raise OSError("a loop of links") from error
    except FileNotFoundError, NotADirectoryError:
        # A lenient resolution stops at a loop of links, and may leave a later link in its result.
        guess = Path(os.path.realpath(path))
        return guess.resolve(strict=True) if guess.exists() else guess


def _refuse_absent_submodule(tree: Path, path: Path) -> None:
    modules = tree / ".gitmodules"
    if modules.is_symlink() or not modules.is_file():
        return
    for name in _SUBMODULE.findall(read(tree, modules).decode(errors="replace")):
        if path.is_relative_to(tree / name) and not any((tree / name).glob("*")):
            raise UnavailableError(f"{name} is a Git submodule that is not checked out")


def read(tree: Path, path: Path) -> bytes:
    name = shown(tree, path)
    real = inside(tree, tree, name)
    if not real.is_file():
        raise RenderError(f"{name}: no such file")
    try:
        Allowance(name).take(real.stat().st_size)
        return real.read_bytes()
    except OSError as error:
        raise UnavailableError(f"cannot read {name}: {error.strerror}") from error


def walk(tree: Path, folder: Path, *, follow_links: bool = False) -> list[Path]:
    """Return the files below a folder, sorted. Links to folders are left out unless they are followed."""
    if not inside(tree, tree, shown(tree, folder)).is_dir():
        raise RenderError(f"{shown(tree, folder)}: no such folder")
    allowance = Allowance(shown(tree, folder))
    found = []
    pending = [folder]
    while pending:
        for path in pending.pop().iterdir():
            allowance.take(0)
            if path.name.lower() == ".git":
                continue
            if not path.is_dir():
                found.append(path)
            elif not path.is_symlink():
                pending.append(path)
            elif follow_links:
                _check_folder_link(tree, path)
                pending.append(path)
    return sorted(found, key=lambda path: path.parts)  # Windows would ignore case


def _check_folder_link(tree: Path, link: Path) -> None:
    target = inside(tree, tree, shown(tree, link))
    if any(target.samefile(parent) for parent in link.parents):
        raise RenderError(f"{shown(tree, link)} is a link to a folder that contains it")


class Document(NamedTuple):
    text: str
    value: Any
    repeated_key: str
    """The first key that a mapping has twice, in quotes, or else empty."""


def split_documents(data: bytes, name: str) -> Iterator[Document]:
    """Yield each YAML document. Of duplicate keys the last one counts, as in Helm.

    An error gives only the line, since the parser's message may quote a secret.
    """
    try:
        stream = yamlio.decode(data)
    except UnicodeDecodeError:
        raise RenderError(f"{name} is neither UTF-8 nor UTF-16") from None
    lines_before = 0
    starts = [marker.start() for marker in _DOCUMENT_START.finditer(stream)]
    for start, end in pairwise([0, *starts, len(stream)]):
        text = stream[start:end]
        duplicates: list[str] = []
        try:
            value = _parsed(text, duplicates)
        except yamlio.YAMLError as error:
            raise RenderError(f"{name}: line {lines_before + max(error.line, 1)} is not valid YAML") from None
        if is_nested_deeper(value, _MAX_NESTING):
            raise UnavailableError(f"{name} is nested more than {_MAX_NESTING} levels deep")
        repeated = _QUOTED.search(duplicates[0]) if duplicates else None
        yield Document(text, value, repeated[0] if repeated else "")
        lines_before += text.count("\n")


def _parsed(text: str, duplicates: list[str]) -> Any:
    try:
        return orjson.loads(text)  # YAML 1.1 lacks some of JSON's escapes
    except orjson.JSONDecodeError:
        return yamlio.load(text, duplicates)


def first_document(data: bytes, name: str) -> Any:
    return next((one.value for one in split_documents(data, name) if one.value is not None), None)


def mapping(data: bytes, name: str) -> JSONObject:
    """Parse a file of settings, which may be empty."""
    value = first_document(data, name)
    if not isinstance(value, dict | None):
        raise RenderError(f"{name} is not a YAML mapping")
    return value or {}


def objects_in(value: Any, name: str) -> list[JSONObject]:
    """Return the Kubernetes objects of a document: none, one, or the items of a list."""
    match value:
        case {"kind": str(kind), "items": list() | None as items} if kind.endswith("List"):
            return [obj for item in items or () for obj in objects_in(item, name)]
        case {"apiVersion": str(), "kind": str(), "metadata": dict()}:
            return [dict(value)]
    if value:
        raise RenderError(f"{name} has a document without apiVersion, kind or metadata")
    return []


def documents(data: bytes, name: str) -> list[JSONObject]:
    return [obj for one in split_documents(data, name) for obj in objects_in(one.value, name)]


def manifests(tree: Path, path: Path) -> list[JSONObject]:
    return documents(read(tree, path), shown(tree, path))


def unpack(archive: bytes, name: str, allowance: Allowance) -> dict[str, bytes]:
    """Return the regular files of a ``.tgz``, by their paths."""
    contents = {}
    try:
        plain = gzip.GzipFile(fileobj=io.BytesIO(archive)).read(allowance.bytes_left + 1)
        allowance.take(len(plain))
        with tarfile.open(fileobj=io.BytesIO(plain), mode="r:") as tar:
            for member in tar:
                allowance.take(member.size if member.issparse() else 0)
                if member.isfile() and (file := tar.extractfile(member)):
                    contents[relative_name(member.name.replace("\\", "/"))] = file.read()
    except (OSError, EOFError, ValueError, zlib.error, tarfile.TarError) as error:
        raise UnavailableError(f"{name} is not a gzipped tar archive") from error
    return contents


def relative_name(name: str) -> str:
    """Normalize a path from an archive or a commit. One that could leave its folder on any system is refused."""
    widest = PureWindowsPath(name)
    if widest.anchor or not widest.parts or ".." in widest.parts:
        raise UnavailableError(f"the path {name!r:.200} leads outside its folder")
    return str(PurePosixPath(name))


def store(parent: Path, contents: Mapping[str, bytes]) -> Path:
    """Write files, once, into a folder that is named by their digest."""
    sums = [(ascii(name), hashlib.sha256(data).hexdigest()) for name, data in contents.items()]
    folder = parent / digest(sorted(sums))[:32]
    if not folder.exists():
        partial = folder.with_suffix(".partial")
        write(partial, contents)
        partial.rename(folder)
    return folder


def write(folder: Path, contents: Mapping[str, bytes]) -> None:
    """Write files into a folder that has no links."""
    folder.mkdir(parents=True, exist_ok=True)
    for name, data in contents.items():
        path = folder / relative_name(name)
        try:
            require_storable(folder, relative_name(name))
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(data)
        except (OSError, ValueError) as error:
            raise UnavailableError(f"cannot unpack {name!r:.200}: {error}") from error
