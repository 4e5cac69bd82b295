"""The OCI runtime specification's types, which travel as JSON inside an ``Any``."""

import base64

import orjson

from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._systems.containers.runtime.errors import InvalidArgumentError


def pack_spec(kind: str, document: bytes) -> JSONObject:
    value = base64.b64encode(document).decode()
    return {"typeUrl": f"types.containerd.io/opencontainers/runtime-spec/1/{kind}", "value": value}


def unpack_spec(message: JSONMapping, field: str) -> JSONObject:
    try:
        document = orjson.loads(base64.b64decode(message.get(field, {}).get("value", "")))
    except orjson.JSONDecodeError as problem:
        raise InvalidArgumentError(f"{field} is not JSON: {problem}") from problem
    if not isinstance(document, dict):
        raise InvalidArgumentError(f"{field} is not a JSON object")
    return document


def has_own_pid_namespace(spec: JSONMapping) -> bool:
    """Whether the kernel ends all of the container's processes with its init."""
    namespaces = (spec.get("linux") or {}).get("namespaces") or ()
    return any(one.get("type") == "pid" and not one.get("path") for one in namespaces)


def deny_raw_sockets_on_host(spec: JSONObject) -> None:
    """Keep a container without a network namespace from reading or forging the node's packets."""
    namespaces = (spec.get("linux") or {}).get("namespaces") or ()
    if not any(one.get("type") == "network" for one in namespaces):
        sets = (spec.get("process") or {}).get("capabilities") or {}
        for kind, names in sets.items():
            sets[kind] = [name for name in names if name != "CAP_NET_RAW"]


def root_group(spec: JSONMapping) -> int:
    """Return the host's id of the container's group 0."""
    mappings = (spec.get("linux") or {}).get("gidMappings") or ()
    return next((int(one.get("hostID", 0)) for one in mappings if not one.get("containerID")), 0)
