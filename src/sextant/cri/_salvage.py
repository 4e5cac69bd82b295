"""The folder in which the runtime leaves what removed containers have written, as docs/format/node.md describes it."""

import hashlib

import msgspec

from sextant.foundation.jsonio import JSONMapping

FOLDER = "salvage-v1"
REQUEST = "request.json"
FILES = "files"
LISTS = "lists"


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
