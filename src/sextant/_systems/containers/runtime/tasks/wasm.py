"""The handler ``wasm``: a WASI program under wasmtime, inside an ordinary container with the pod's limits and logs."""

import json
import posixpath
import sys
from pathlib import Path

from sextant._shared.cri.annotations import TERMINATION_LOG
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.oci.platform import Platform
from sextant._shared.wasm import command
from sextant._systems.containers.runtime.errors import InvalidArgumentError, UnimplementedError
from sextant._systems.containers.runtime.tasks.runc import Runc

_SYSTEM_LIBRARIES = ("/lib", "/lib64", "/usr/lib", "/usr/lib64")
# Every container gets these unasked, so a volume may cover them.
_IMPLICIT_FILES = frozenset({"/etc/hostname", "/etc/hosts", "/etc/resolv.conf", "/dev/termination-log"})


class WasmHandler(Runc):
    """The WebAssembly runtime handler.

    The container's root holds the host's Python, read-only; the guest sees only its image and volumes.
    """

    platforms = (Platform("wasip1", "wasm"), Platform("wasi", "wasm"), Platform("wasi", "wasm32"))
    is_native = False

    def __init__(self, binary: str, root: Path, wasmtime: Path) -> None:
        super().__init__(binary, root / "state")
        self._skeleton = root / "skeleton"
        self._skeleton.mkdir(parents=True, exist_ok=True)
        self._skeleton.chmod(0o755)
        self._python = str(Path(sys.executable).resolve())
        self._libraries = str(Path(sys.base_prefix, sys.platlibdir).resolve())
        lent = {path: path for path in (*_SYSTEM_LIBRARIES, self._libraries, self._python) if Path(path).exists()}
        self._lent = {**lent, "/host/wasmtime": str(wasmtime), "/host/command.py": command.__file__}

    def adapt(self, spec: JSONObject) -> JSONObject:
        image, process = Path(spec["root"]["path"]), spec["process"]
        termination_log = (spec.get("annotations") or {}).get(TERMINATION_LOG, "")
        mounts, directories = _guest_mounts(image, spec["mounts"], termination_log)
        module = _located(posixpath.join(process["cwd"], process["args"][0]), directories)
        runner = {
            "cwd": "/",
            "args": [self._python, "-S", "/host/command.py", json.dumps(directories), module, *process["args"]],
            "env": [
                f"LD_LIBRARY_PATH={self._libraries}",
                "PYTHONUTF8=1",
                *(command.PREFIX + variable for variable in process["env"]),
            ],
        }
        frozen = [*spec["linux"].get("readonlyPaths", ()), *(["/guest"] if spec["root"].get("readonly") else [])]
        return {
            **spec,
            "linux": {**spec["linux"], "readonlyPaths": frozen},
            "root": {"path": str(self._skeleton), "readonly": True},
            "mounts": [*mounts, *(_bind(source, place, "ro") for place, source in self._lent.items())],
            "process": {**process, **runner},
        }

    def exec_argv(self, *_arguments: object, **_named: object) -> list[str]:
        raise UnimplementedError("a WebAssembly container has no programs to execute")


def _guest_mounts(
    image: Path, given: list[JSONObject], termination_log: str
) -> tuple[list[JSONObject], dict[str, str]]:
    """Return the container's mounts, and the WASI preopened directories by guest path.

    No mount point is behind a symbolic link or inside a volume, from where it could be redirected onto the interpreter.
    """
    mounts, directories = [_bind(str(image), "/guest", "rw")], {"/": "/guest"}
    files: list[str] = []
    for mount in given:
        place = posixpath.normpath("/" + mount["destination"].lstrip("/"))
        if mount.get("type") != "bind":
            mounts += [mount] if place in ("/proc", "/dev", "/dev/pts") else []
        elif Path(mount["source"]).is_dir():
            directories[place] = f"/volumes/{len(mounts)}"
            mounts.append({**mount, "destination": directories[place]})
        elif (image / place[1:]).resolve() == image.resolve() / place[1:]:
            mounts.append({**mount, "destination": f"/guest{place}"})
            files.append(place)
        else:
            raise InvalidArgumentError(f"cannot mount a file at {place}: in the image, that path has a symbolic link")
    exempt = posixpath.normpath("/" + termination_log.lstrip("/"))
    _refuse_hidden([place for place in files if place != exempt], directories)
    return mounts, directories


def _refuse_hidden(files: list[str], directories: dict[str, str]) -> None:
    """Raise if the guest would look for a mounted file in a volume, where it is not."""
    for place in files:
        nearest = max(filter(Path(place).is_relative_to, directories), key=len)
        if directories[nearest] != "/guest" and place not in _IMPLICIT_FILES:
            raise InvalidArgumentError(
                f"cannot mount a file at {place}: a WebAssembly program would not see it inside the volume at "
                f"{nearest}; mount it elsewhere, or mount a directory"
            )


def _located(path: str, directories: dict[str, str]) -> str:
    wanted = Path(posixpath.normpath("/" + path.lstrip("/")))
    nearest = max(filter(wanted.is_relative_to, directories), key=len)
    return str(directories[nearest] / wanted.relative_to(nearest))


def _bind(source: str, destination: str, mode: str) -> JSONObject:
    return {"type": "bind", "source": source, "destination": destination, "options": ["rbind", "rprivate", mode]}
