"""The folder in which the runtime leaves what removed containers have written, as docs/format/node.md describes it."""

import hashlib
import re

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONMapping

FOLDER = "salvage-v1"
REQUEST = "request.json"
FILES = "files"
LISTS = "lists"
HEADER_BYTES = 16
_BYTECODE_NAME = re.compile(r"(?P<package>|.*/)__pycache__/(?P<module>[^/]+)\.cpython-\d[^/]*\.pyc")
# Python 3's magic number, the flags, and the source's time and size or its hash.
_BYTECODE_HEADER = re.compile(rb".[\x0b-\x1f]\r\n[\x00\x01\x03]\0\0\0.{8}", re.DOTALL)


class Request(msgspec.Struct, frozen=True):
    """Asks for the files below the first of ``paths`` that is a directory, and for the directory ``lists``."""

    paths: tuple[str, ...]
    lists: str


def request_name(namespace: str, container: str, image: str) -> str:
    """Return the name of the subfolder for all containers with this name and image in a namespace."""
    return hashlib.sha256(f"{namespace}/{container}/{image}".encode()).hexdigest()


def request_name_of(container: JSONMapping) -> str:
    """The same for the CRI's ``Container`` or ``ContainerConfig``."""
    namespace = (container.get("labels") or {}).get("io.kubernetes.pod.namespace", "")
    name = (container.get("metadata") or {}).get("name", "")
    return request_name(namespace, name, (container.get("image") or {}).get("userSpecifiedImage", ""))


def module_of(name: str) -> str:
    """Return the path of the module whose bytecode Python would cache at ``name``, or "".

    If that module exists and the file ``is_bytecode``, it has no content of its own and is not kept.
    """
    match = _BYTECODE_NAME.fullmatch(name)
    return f"{match['package']}{match['module']}.py" if match else ""


def is_bytecode(header: bytes) -> bool:
    return bool(_BYTECODE_HEADER.match(header))
