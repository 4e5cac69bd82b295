"""Lists and reads the sources in a container that has no BusyBox, by way of its application's interpreter.

Each program reads a JSON request, in which names are hexadecimal. With ``read``, a list of names and sizes, it prints
that many bytes of each file. Otherwise it prints a line for each file and link, except below the names in ``skip``.
A link's content is its target. What is appended to a file after the listing does not disturb its reading.
"""

import hashlib
import os
import stat
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from sextant._tools.project.copy_back.container import Execute, File
from sextant._tools.project.copy_back.names import is_relative
from sextant._tools.project.errors import DevError

_PYTHON = """\
import hashlib, json, os, stat, sys
request = json.load(sys.stdin)
os.chdir(request["path"])
def chunks(name, size):
    if os.path.islink(name):
        yield os.readlink(name)
        return
    with open(name, "rb") as file:
        for offset in range(0, size, 65536):
            yield file.read(min(65536, size - offset))
def visit(name):
    try:
        status = os.lstat(name or b".")
        if stat.S_ISDIR(status.st_mode):
            for child in os.listdir(name or b"."):
                path = os.path.join(name, child)
                if path.hex() not in request["skip"]:
                    visit(path)
        elif stat.S_ISREG(status.st_mode) or stat.S_ISLNK(status.st_mode):
            digest, header = hashlib.sha256(), b""
            for chunk in chunks(name, status.st_size):
                digest.update(chunk)
                header = header or chunk[:16]
            print(name.hex(), status.st_mode, status.st_size, int(status.st_mtime), digest.hexdigest(), header.hex())
    except FileNotFoundError:
        pass
    except OSError:
        print(name.hex())
if "read" in request:
    for name, size in request["read"]:
        sys.stdout.buffer.writelines(chunks(bytes.fromhex(name), size))
else:
    visit(b"")
"""
_PYTHON_PROBE = """\
import os, sys
is_generated = os.path.realpath("/app") == "/srv/app"
search_path = os.environ.get("PYTHONPATH", "").split(":")
has_python_of_host = search_path[0] == "/app" and search_path[-1] == "/opt/python"
sys.exit(0 if is_generated or has_python_of_host else 1)
"""
_NODE = """\
const fs = require("fs"), { createHash } = require("crypto"), { Readable } = require("stream");
const request = JSON.parse(fs.readFileSync(0));
process.chdir(request.path);
const pathOf = name => name ? Buffer.from(name, "hex") : ".";
function* chunks(path, size) {
  if (fs.lstatSync(path).isSymbolicLink()) return yield fs.readlinkSync(path, "buffer");
  const file = fs.openSync(path, "r");
  for (let offset = 0; offset < size; offset += 65536) {
    const chunk = Buffer.alloc(Math.min(65536, size - offset));
    yield chunk.subarray(0, fs.readSync(file, chunk, 0, chunk.length, offset));
  }
  fs.closeSync(file);
}
function* visit(name) {
  try {
    const status = fs.lstatSync(pathOf(name));
    if (status.isDirectory()) {
      for (const child of fs.readdirSync(pathOf(name), "hex")) {
        const path = name ? `${name}2f${child}` : child;
        if (!request.skip.includes(path)) yield* visit(path);
      }
    } else if (status.isFile() || status.isSymbolicLink()) {
      const digest = createHash("sha256"), modified = Math.floor(status.mtimeMs / 1000);
      let header = "";
      for (const chunk of chunks(pathOf(name), status.size)) {
        digest.update(chunk);
        header = header || chunk.toString("hex", 0, 16);
      }
      yield `${name} ${status.mode} ${status.size} ${modified} ${digest.digest("hex")} ${header}\\n`;
    }
  } catch (error) {
    if (error.code !== "ENOENT") yield `${name}\\n`;
  }
}
function* read() {
  for (const [name, size] of request.read) yield* chunks(pathOf(name), size);
}
Readable.from(request.read ? read() : visit("")).pipe(process.stdout);
"""


@dataclass(frozen=True, slots=True)
class Interpreter:
    """A ``command`` that runs its next argument, without the project's modules or an injected SDK."""

    command: tuple[str, ...]
    program: str
    idle_program: str
    probe_program: str
    """Succeeds in an image that ``dev`` has built without a Dockerfile. Its paths are the same in all versions."""


PYTHON = Interpreter(
    ("python3", "-I", "-S", "-c"),
    _PYTHON,
    "import signal, sys, time; signal.signal(signal.SIGTERM, lambda *_: sys.exit()); time.sleep(900)",
    _PYTHON_PROBE,
)
NODE = Interpreter(
    ("env", "-u", "NODE_OPTIONS", "node", "-e"),
    _NODE,
    "process.on('SIGTERM', () => process.exit()); setTimeout(() => {}, 900000)",
    "process.exit(require('fs').realpathSync('/app') === '/srv/app' ? 0 : 1)",
)


class Version(NamedTuple):
    """A file as it was listed. A file or folder that cannot be read has no ``digest``."""

    mode: int = 0
    size: int = 0
    modified: int = 0
    digest: str = ""
    header: bytes = b""


@dataclass(frozen=True, slots=True)
class InterpretedFiles:
    """The files below ``path`` in the container in which ``execute`` runs commands. Its answers are not trusted."""

    execute: Execute
    interpreter: Interpreter
    path: str

    async def listing(self, skipped: Iterable[str] = ()) -> dict[str, Version]:
        output = await self._ask(skip=[os.fsencode(name).hex() for name in skipped])
        try:
            return dict(map(_parse_line, output.decode().splitlines()))
        except ValueError as error:
            raise DevError(f"the container's files cannot be listed: {error}") from error

    async def read(self, versions: Mapping[str, Version]) -> dict[str, File]:
        """Return those files that still have the listed content."""
        output = await self._ask(read=[(os.fsencode(name).hex(), one.size) for name, one in versions.items()])
        files = {}
        offset = 0
        for name, version in versions.items():
            content = output[offset : offset + version.size]
            offset += version.size
            if hashlib.sha256(content).hexdigest() == version.digest:
                files[name] = File(content, version.mode, version.modified, stat.S_ISLNK(version.mode))
        return files

    async def _ask(self, **request: object) -> bytes:
        command = [*self.interpreter.command, self.interpreter.program]
        return await self.execute(command, msgspec.json.encode({"path": self.path, **request}))


def _parse_line(line: str) -> tuple[str, Version]:
    encoded, *fields = line.split(" ")
    if not is_relative(name := os.fsdecode(bytes.fromhex(encoded))):
        raise ValueError(f"{name!r} is not among its sources")
    if not fields:
        return name, Version()
    mode, size, modified, digest, header = fields
    return name, Version(int(mode), int(size), int(modified), digest, bytes.fromhex(header))
