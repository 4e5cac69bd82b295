"""Lists and reads the sources in a container, whatever bytes their names have.

Each call sends its own shell commands. The supervisor of any version evaluates them, with ``$box`` for BusyBox and
``$state`` for its writable folder. No path contains ``//``, which therefore delimits names where a NUL cannot.
"""

import asyncio
import io
import os
import re
import shlex
import stat
import tarfile
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Literal, NamedTuple

from sextant._tools.project.copy_back.names import is_relative
from sextant._tools.project.errors import DevError

type Execute = Callable[[list[str], bytes], Awaitable[bytes]]
"""Runs the supervisor in the container with arguments and input, and returns its output."""
type Digests = dict[str, str]
"""SHA-256 digests by file name."""
type VersionList = Literal["settled", "shared", "aside"]
"""The lists that a container keeps of its files' versions; see docs/format/node.md."""

# Prints the time of the first start, the entries, and the errors, with a NUL between them. Without a mark of the start,
# it takes the time at which the supervisor was unpacked. That is earlier, so it misses no file.
_LIST = r"""
export TZ=UTC LC_ALL=C
"$box" stat -c %z "$state/started" 2>/dev/null || "$box" stat -c %z "$0" || exit
printf '\0'
walk() { "$box" find . -xdev "$@" -print0 || [ $? = 1 ] || echo "find: interrupted" >&2; }
{ errors=$({ walk "$@" | "$box" xargs -0 -r "$box" stat -c '%f/%s/%z/%n//'; } 2>&1 >&3); } 3>&1
printf '\0%s' "$errors"
"""
_WITHOUT_DEPENDENCIES = ("(", "-name", "node_modules", "-o", "-name", "__pycache__", ")", "-prune", "-o")
# A file that has gone or cannot be read is missing from the output of these, which the caller notices.
_DIGESTS = '"$box" xargs -0 "$box" sha256sum 2>/dev/null || :'
_PACK = '"$box" xargs -0 "$box" tar -c -f - 2>/dev/null || :'
_HEADERS = r"""while IFS= read -r -d '' file; do "$box" head -c 16 "$file" | "$box" od -v -b; echo /; done"""
_READ_LISTS = r"""for list; do [ ! -e "$state/$list" ] || "$box" cat "$state/$list" || exit; printf '\0'; done"""
_APPEND = 'umask 0; "$box" cat >>"$state/$1"'
_MARK_START = '[ -e "$state/started" ] || : >"$state/started"'

_DIGEST_LINE = re.compile(r"([0-9a-f]{64})  \.//")
_NEXT_ERROR = re.compile(r"\n(?=(?:find|stat|xargs): )")
_ERROR = re.compile(r"(?:find: |stat: can't stat (?P<quote>'))\./(?P<name>.*)(?(quote)'): (?P<cause>[^:]*)", re.DOTALL)
_LINE_FEED = "//n"


class Entry(NamedTuple):
    """A regular file or a symbolic link. Unlike a modification time, no program can set its ``change_time``."""

    mode: int
    size: int
    change_time: str


@dataclass(slots=True)
class Listing:
    """The files below the sources. ``gaps`` are the paths that could not be listed, with the cause."""

    start_time: str = ""
    files: dict[str, Entry] = field(default_factory=dict)
    folder_modes: dict[str, int] = field(default_factory=dict)
    gaps: dict[str, str] = field(default_factory=dict)

    def is_touched(self, name: str) -> bool:
        """Whether a file may have been written since the container's first start."""
        return self.files[name].change_time >= self.start_time


class File(NamedTuple):
    """A file that has been read. The ``content`` of a link is its target."""

    content: bytes
    mode: int
    modified: float
    is_link: bool = False


class ContainerFiles:
    """The files below ``path`` in one container. Its answers are not trusted."""

    def __init__(self, execute: Execute, path: str) -> None:
        self._execute = execute
        self._path = path

    async def listing(self, *, with_dependencies: bool) -> Listing:
        output = await self._run(_LIST, *(() if with_dependencies else _WITHOUT_DEPENDENCIES))
        try:
            return await asyncio.to_thread(_parse_listing, os.fsdecode(output))
        except ValueError as error:
            raise DevError(f"the container's files cannot be listed: {error}") from error

    async def digests(self, names: Collection[str]) -> Digests:
        """Return the digests of those regular files that can be read."""
        fields = _DIGEST_LINE.split(os.fsdecode(await self._run_on(_DIGESTS, names)))
        found = {line.removesuffix("\n"): digest for digest, line in zip(fields[1::2], fields[2::2], strict=True)}
        return {name: found[name] for name in names if name in found}

    async def headers(self, names: Collection[str]) -> dict[str, bytes]:
        """Return the first 16 bytes of regular files."""
        dumps = (await self._run_on(_HEADERS, names)).split(b"/")
        headers = (bytes(int(octal, 8) for octal in re.findall(rb" ([0-3][0-7]{2})", dump)) for dump in dumps)
        return dict(zip(names, headers, strict=False))

    async def read(self, names: Collection[str]) -> dict[str, File]:
        """Return those files that can be read."""
        try:
            return await asyncio.to_thread(_unpack, await self._run_on(_PACK, names))
        except tarfile.TarError as error:
            raise DevError(f"the container's archive cannot be read: {error}") from error

    async def versions(self, *lists: VersionList) -> list[Digests]:
        """Return each list's last version of each file."""
        texts = os.fsdecode(await self._run(_READ_LISTS, *lists)).split("\0")[:-1]
        if len(texts) != len(lists):
            raise DevError("the container's lists of versions are damaged")
        return [parse_versions(text, self._path) for text in texts]

    async def record(self, version_list: VersionList, versions: Mapping[str, str]) -> None:
        lines = (f"{digest}  {self._path}/{name}".replace("\n", _LINE_FEED) for name, digest in versions.items())
        if versions:
            await self._run(_APPEND, version_list, data=os.fsencode("\n".join(lines) + "\n"))

    async def mark_start(self) -> None:
        """Record the present files as the image's baseline, in a container that does not run the supervisor."""
        await self._run(_MARK_START)

    async def _run_on(self, script: str, names: Collection[str]) -> bytes:
        paths = "".join(f".//{name}\0" for name in names)
        return await self._run(script, data=os.fsencode(paths)) if paths else b""

    async def _run(self, script: str, *arguments: str, data: bytes = b"") -> bytes:
        prologue = f"cd {shlex.quote(self._path)} || exit; set -- {shlex.join(arguments)}\n"
        return await self._execute(["eval", prologue + script], data)


def parse_versions(text: str, path: str) -> Digests:
    """Return a list's last version of each file below ``path``."""
    lines = (line.partition(f"  {path}/") for line in text.split("\n"))
    return {name.replace(_LINE_FEED, "\n"): digest for digest, _, name in lines if name}


def _parse_listing(output: str) -> Listing:
    start_time, entries, errors = output.split("\0")
    listing = Listing(start_time.strip())
    for line in entries.split("//\n")[1:-1]:  # the first is the folder itself
        hex_mode, size, change_time, _, name = line.split("/", 4)
        if not is_relative(name):
            raise ValueError(f"{name!r} is not among its sources")
        mode = int(hex_mode, 16)
        if stat.S_ISDIR(mode):
            listing.folder_modes[name] = mode
        elif stat.S_ISREG(mode) or stat.S_ISLNK(mode):  # pipes and sockets have no content
            listing.files[name] = Entry(mode, int(size), change_time)
    for message in filter(None, _NEXT_ERROR.split(errors)):
        if not (error := _ERROR.fullmatch(message)):
            raise ValueError(ascii(message))
        if error["cause"] != "No such file or directory":  # a file may go while it is listed
            listing.gaps[error["name"]] = error["cause"]
    return listing


def _unpack(data: bytes) -> dict[str, File]:
    files: dict[str, File] = {}
    if not data:
        return files
    with tarfile.open(fileobj=io.BytesIO(data), mode="r:", ignore_zeros=True) as archive:
        for member in archive:
            if member.isreg() and not member.issparse():
                content = data[member.offset_data : member.offset_data + member.size]
                files[member.name] = File(content, member.mode, member.mtime)
            elif member.issym():
                files[member.name] = File(os.fsencode(member.linkname), member.mode, member.mtime, is_link=True)
            elif member.islnk() and member.linkname in files:
                files[member.name] = files[member.linkname]
    return {path.removeprefix(".//"): file for path, file in files.items()}
