"""Starting a shim, and calling its task service over ttrpc."""

import os
import socket
import struct
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet
from google.protobuf.wrappers_pb2 import BytesValue

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.proto.schema import Schema

SCHEMA = Schema(Path(__file__).with_name("task.z"))
NAMESPACE = "sextant"
_BOOTSTRAP = "containerd.runtime.bootstrap.v1"
_HEADER = struct.Struct(">IIBB")  # length, stream, type, flags
_MAX_BYTES = 4 << 20
_CALL_SECONDS = 100


class ShimError(SextantError):
    """The shim returned an error or has exited."""


@dataclass(frozen=True, slots=True)
class Task:
    """A container's task in the shim ``program``.

    ``directory``, named by its id, holds the shim's connection details.
    """

    program: str
    directory: Path

    def start_shim(self, bundle: Path) -> None:
        self.directory.mkdir(mode=0o700)
        (self.directory / "bundle").symlink_to(bundle)
        (bundle / "log").touch(mode=0o600)
        params = {
            "instanceId": self.directory.name,
            "namespace": NAMESPACE,
            "containerdGrpcAddress": self._address,
            "containerdTtrpcAddress": self._address,
        }
        try:
            answer = self._run("start", b"")
        except ShimError:  # older shims read only the flags and fail on these parameters; newer ones may need them
            answer = self._run("start", SCHEMA.encode(f"{_BOOTSTRAP}.BootstrapParams", params))
        if answer.startswith(b"{"):
            found = orjson.loads(answer)
        elif answer.startswith((b"unix:", b"/")):
            found = {"version": 2, "address": answer.decode().strip(), "protocol": "ttrpc"}
        else:
            found = SCHEMA.decode(f"{_BOOTSTRAP}.BootstrapResult", answer)
        if found["protocol"] != "ttrpc" or found["version"] not in (2, 3):
            raise ShimError(f"{self.program} speaks {found['protocol']} version {found['version']}: want ttrpc 2 or 3")
        (self.directory / "bootstrap.json").write_bytes(orjson.dumps(found))

    def clean_up(self) -> None:
        """Run the shim binary to clean up after a dead shim."""
        if (self.directory / "bundle").exists():
            self._run("delete", b"")

    @property
    def _address(self) -> str:
        """Return the shim's event address. Nothing listens there; exits are detected with ``Wait``."""
        return str(self.directory.parent / ".events")

    def _run(self, action: str, stdin: bytes) -> bytes:
        bundle = (self.directory / "bundle").readlink()
        flags = ["-namespace", NAMESPACE, "-address", self._address, "-id", self.directory.name, "-bundle", str(bundle)]
        env = {
            **os.environ,
            "TTRPC_ADDRESS": self._address,
            "NAMESPACE": NAMESPACE,
            "MAX_SHIM_VERSION": "2",
            "GOMAXPROCS": "2",
        }
        done = subprocess.run(  # noqa: S603 - the configured program
            [self.program, *flags, action],
            input=stdin,
            capture_output=True,
            cwd=bundle,
            env=env,
            timeout=_CALL_SECONDS,
            check=False,
        )
        if done.returncode:
            raise ShimError(f"{self.program} {action}: {done.stderr.decode(errors='replace').strip()}")
        return done.stdout

    def call(self, method: str, **fields: Any) -> JSONObject:
        """Call ``method`` of the shim's task service over a new ttrpc connection, and return the response.

        The keyword arguments are the request's fields. Versions 2 and 3 of the service use the same messages.
        """
        signature = SCHEMA.methods("containerd.task.v2.Task")[method]
        payload = SCHEMA.encode(signature.request, {"id": self.directory.name, **fields})
        try:
            found = orjson.loads((self.directory / "bootstrap.json").read_bytes())
            namespace = _field(1, b"containerd-namespace-ttrpc") + _field(2, NAMESPACE.encode())
            request = _field(1, f"containerd.task.v{found['version']}.Task".encode()) + _field(2, method.encode())
            request += _field(3, payload) + _field(5, namespace)
            with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as replies:
                connection.settimeout(None if method == "Wait" else _CALL_SECONDS)
                connection.connect(found["address"].removeprefix("unix://"))
                connection.sendall(_HEADER.pack(len(request), 1, 1, 0) + request)
                reply = _fields(replies.read(min(_HEADER.unpack(replies.read(_HEADER.size))[0], _MAX_BYTES)))
        except (OSError, struct.error) as error:
            raise ShimError(f"{method}: the shim does not answer: {error}") from error
        status = _fields(reply.get(1, b""))
        if status.get(1):
            raise ShimError(status.get(2, b"").decode(errors="replace"))
        return SCHEMA.decode(signature.reply, reply.get(2, b""))


def _field(number: int, data: bytes) -> bytes:
    """Encode ``data`` as a length-delimited protobuf field with this field number."""
    return bytes([number << 3 | 2]) + BytesValue(value=data).SerializeToString()[1:]


def _fields(message: bytes) -> dict[int, Any]:
    found: Any = UnknownFieldSet(Empty.FromString(message))
    return {field.field_number: field.data for field in found}
