"""Sending files to the supervisor of one running container, over the pod's ``exec`` subresource."""

import io
import tarfile
import warnings
from collections.abc import Sequence
from dataclasses import dataclass, replace
from http import HTTPStatus
from pathlib import PurePosixPath

from sextant._shared.foundation.clock import timeout
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.remotecommand import PROTOCOLS, communicate, input_of
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError, UpgradeRefusedError
from sextant._tools.dev.filesync.reloading import Reloading, detect_reloading
from sextant._tools.project.builds.building import Artifact
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.languages.template import APP, APP_LINK
from sextant._tools.project.sources.project import BuildKind
from sextant._tools.project.sync.paths import SUPERVISOR
from sextant._tools.project.sync.planning import SyncPlan

_OUTPUT_BYTES = 1 << 16
_SYNC_SECONDS = 30.0
_HOOK_SECONDS = 600.0
_COMPILE = """\
import sys, traceback
try:
    compile(sys.stdin.buffer.read(int(sys.argv[2])), sys.argv[1], "exec", dont_inherit=True)
except SyntaxError as error:
    print("".join(traceback.format_exception_only(type(error), error)))
"""


class SyncError(DevError):
    """A command in a container failed, or could not be run."""


class UnreachableError(SyncError):
    """No command could be started in a container. After a restart of the cluster, its pod's status may be stale."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """What a sync did: the paths whose content differed, and whether the program was restarted."""

    changed: list[str]
    has_restarted: bool = False


@dataclass(frozen=True, slots=True)
class Container:
    """A running container of ``artifact`` that has the supervisor. ``status`` is its entry in the pod's status."""

    client: RestClient
    artifact: Artifact
    pod: JSONObject
    status: JSONObject

    @property
    def id(self) -> str:
        return str(self.status["containerID"])

    @property
    def _spec(self) -> JSONObject:
        containers: list[JSONObject] = self.pod["spec"]["containers"]
        return next(spec for spec in containers if spec["name"] == self.status["name"])

    def reloading(self) -> Reloading:
        process = self.artifact.process
        environment = dict(line.partition("=")[::2] for line in process.get("Env") or ())
        environment |= {variable["name"]: variable.get("value", "") for variable in self._spec.get("env") or ()}
        workdir = self._spec.get("workingDir") or process.get("WorkingDir") or "/"
        return detect_reloading(self._spec.get("args") or (), environment, workdir, self.artifact.files_by_name)

    def own_plan(self, plan: SyncPlan) -> SyncPlan:
        """Decide for this container which of the files that no watch rule governs restart it.

        Those that a volume hides are left out: a sync would overwrite or delete the volume's data.
        """
        mounts = [PurePosixPath("/", mount["mountPath"]) for mount in self._spec.get("volumeMounts") or ()]
        if self.artifact.source.kind is BuildKind.GENERATED:
            mounts += [APP / mount.relative_to(APP_LINK) for mount in mounts if mount.is_relative_to(APP_LINK)]
        reloading = self.reloading()
        return {
            path: replace(file, restarts=reloading.needs_restart(path)) if file.restarts is None else file
            for path, file in plan.items()
            if file.restarts is not None or not any(map(PurePosixPath(path).is_relative_to, mounts))
        }

    async def syntax_error(self, plan: SyncPlan) -> str:
        """Return the first syntax error in the plan's Python sources, or "".

        The image's interpreter has the last word on a file that ours refuses, as it may be newer.
        """
        if self.artifact.python:
            for path, file in plan.items():
                if file.content and path.endswith(".py") and not file.is_data and not _compiles(file.content):
                    command = [self.artifact.python, "-I", "-c", _COMPILE, path, str(len(file.content))]
                    if error := (await self._execute(command, file.content, _SYNC_SECONDS)).rstrip():
                        return error
        return ""

    async def sync(self, plan: SyncPlan) -> Outcome:
        """Install the files of a plan that differ from the container's. Raise ``SyncError`` if one cannot be."""
        if not (plan := self.own_plan(plan)):
            return Outcome([])
        archive = pack(plan)
        paths = list(plan)
        lines = (await self._execute([*SUPERVISOR, "apply", str(len(archive))], archive, _SYNC_SECONDS)).splitlines()
        numbers = (line.removeprefix("changed ") for line in lines if line.startswith("changed "))
        return Outcome([paths[int(number)] for number in numbers], "restarted" in lines)

    async def run_hook(self, command: Sequence[str]) -> str:
        """Run the command of a ``sync+exec`` rule and return its output. Raise ``SyncError`` if it fails."""
        return await self._execute(command, b"", _HOOK_SECONDS)

    async def _execute(self, command: Sequence[str], data: bytes, seconds: float) -> str:
        """Run a command with ``data`` as its input, and return the end of its output."""
        path = PODS.path(self.pod["metadata"]["namespace"], self.pod["metadata"]["name"], "exec")
        query = [("container", self.status["name"]), *(("command", word) for word in command)]
        query += [(stream, "true") for stream in ("stdout", "stderr", *(["stdin"] if data else []))]
        inputs = [input_of(data)] if data else []
        output = bytearray()

        def keep_end(_channel: int, content: bytes) -> None:
            del output[:-_OUTPUT_BYTES]
            output.extend(content)

        try:
            socket = await self.client.websocket(path, query, subprotocols=PROTOCOLS)
            async with timeout(self.client.clock, seconds):
                status = await communicate(socket, keep_end, *inputs)
        except TimeoutError:
            raise SyncError(f"no answer within {seconds:g} s") from None
        except UpgradeRefusedError as error:
            if error.response.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
                raise SyncError(f"exec is not allowed: {error}") from error
            raise UnreachableError(f"its container does not run: {error}") from error
        except (TransportError, ConnectionError) as error:
            raise UnreachableError(str(error)) from error
        if status is None:
            raise SyncError("the container has ended")
        return _checked(status, output.decode(errors="replace"))


def pack(plan: SyncPlan) -> bytes:
    """Return the archive that ``supervisor.sh apply`` reads."""
    index = "".join(
        f"{number} {'restart' if file.restarts else 'keep'} {path}/\n"
        for number, (path, file) in enumerate(plan.items())
    )
    members = [(str(number), file.content, file.is_executable) for number, file in enumerate(plan.values())]
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.USTAR_FORMAT) as archive:
        for name, content, is_executable in [("index", index.encode(), False), *members]:
            if content is not None:
                info = tarfile.TarInfo(name)
                info.size = len(content)
                info.mode = 0o755 if is_executable else 0o644
                archive.addfile(info, io.BytesIO(content))
    return buffer.getvalue()


def _checked(status: JSONObject, output: str) -> str:
    if status.get("status") != "Success":
        complaints = [line for line in output.splitlines() if not line.startswith("changed ")]
        raise SyncError("\n".join(complaints).removeprefix(f"{SUPERVISOR[2]}: ") or str(status.get("message")))
    return output


def _compiles(source: bytes) -> bool:
    with warnings.catch_warnings(action="ignore"):
        try:
            compile(source, "", "exec", dont_inherit=True)
        except SyntaxError, ValueError, RecursionError:
            return False
    return True
