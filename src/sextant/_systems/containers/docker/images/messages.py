"""The JSON lines in which pulls, pushes, loads and builds report their progress."""

from collections.abc import AsyncGenerator

from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.oci.manifest import Descriptor
from sextant._systems.containers.docker.errors import DockerError
from sextant._systems.containers.docker.images.names import short_id

type Messages = AsyncGenerator[JSONObject]
"""An operation, which runs while its messages are read, and is cancelled by closing it."""


class CommandError(DockerError):
    """A ``RUN`` instruction has failed."""

    def __init__(self, command: str, code: int) -> None:
        super().__init__(f"The command '{command}' returned a non-zero code: {code}")
        self.code = code


def output(line: str) -> JSONObject:
    return {"stream": f"{line}\n"}


def layer_status(layer: Descriptor, status: str, current: int = 0) -> JSONObject:
    detail = {"current": current, "total": layer.size} if current else {}
    return {"status": status, "progressDetail": detail, "id": short_id(layer.digest)}


def failure(error: Exception) -> JSONObject:
    text = str(error) if isinstance(error, DockerError) else one_sentence(error)
    code = {"code": error.code} if isinstance(error, CommandError) else {}
    return {"errorDetail": {**code, "message": text}, "error": text}
