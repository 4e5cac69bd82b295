"""containerd's messages, as the dictionaries of ``Schema``, and the rules that all its services apply to them."""

import base64
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.foundation.formats.go.quoting import quote
from sextant._shared.foundation.formats.jsonio import JSONMapping, JSONObject
from sextant._shared.wire.proto.schema import Schema
from sextant._systems.containers.runtime.errors import FailedPreconditionError, InvalidArgumentError

SCHEMA = Schema(
    Path(__file__).with_name("api.z"),
    raw=(
        "containerd.services.content.v1.ReadContentResponse.data",
        "containerd.services.content.v1.WriteContentRequest.data",
        "containerd.types.transfer.Data.data",
    ),
)
CGROUPS = Schema(Path(__file__).with_name("cgroups.z"))
CRI_NAMESPACE = "k8s.io"
STEP_RUNTIME = "io.sextant.build-step.v1"
"""The runtime of BuildKit's steps: runc, but without raw sockets on the node's own network."""
STAGED_IMAGE_PREFIX = "sextant-staged:"
"""How the name of an image begins that a build is still writing. The CRI does not get such an image."""

_IDENTIFIER = re.compile(r"[A-Za-z0-9]+(?:[._-][A-Za-z0-9]+)*")
_IDENTIFIER_LENGTH = 76
_LABEL_BYTES = 4096


@dataclass(frozen=True, slots=True)
class Call:
    """The metadata of a call. ``lease`` is the id of the lease that holds whatever the call creates, or ""."""

    given_namespace: str
    lease: str = ""

    @property
    def namespace(self) -> str:
        """The caller's namespace. Reading it fails the call if there is no valid one."""
        if not self.given_namespace:
            raise FailedPreconditionError("namespace is required")
        return check_identifier(self.given_namespace, "namespace validation")


def pack(name: str, message: JSONMapping, schema: Schema = SCHEMA) -> JSONObject:
    """Wrap a message of the type ``name`` in an ``Any``."""
    return {"typeUrl": name, "value": base64.b64encode(schema.encode(name, message)).decode()}


def type_of(packed: JSONMapping) -> str:
    return str(packed.get("typeUrl", "")).rpartition("/")[2]


def unpack(packed: JSONMapping, name: str) -> JSONObject:
    """Return the message in an ``Any``, which must be of the type ``name``."""
    if type_of(packed) != name:
        raise InvalidArgumentError(f"expected a message of type {name}, not {quote(type_of(packed))}")
    return SCHEMA.decode(name, base64.b64decode(packed["value"]))


def timestamp(seconds: float) -> JSONObject:
    return {"seconds": int(seconds), "nanos": int(seconds % 1 * 1e9)}


def check_identifier(text: str, what: str) -> str:
    """Return ``text`` if it may name a namespace, container or process. It is then also a safe file name."""
    if not text:
        raise InvalidArgumentError(f"{what}: identifier must not be empty")
    if len(text) > _IDENTIFIER_LENGTH:
        raise InvalidArgumentError(
            f"{what}: identifier {quote(text)} greater than maximum length ({_IDENTIFIER_LENGTH} characters)"
        )
    if not _IDENTIFIER.fullmatch(text):
        raise InvalidArgumentError(f"{what}: identifier {quote(text)} must match ^{_IDENTIFIER.pattern}$")
    return text


def checked_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Return the labels to store: an empty value deletes its label."""
    for key, value in labels.items():
        if (size := len(f"{key}{value}".encode())) > _LABEL_BYTES:
            raise InvalidArgumentError(
                f"label key and value length ({size} bytes) greater than maximum size ({_LABEL_BYTES} bytes), "
                f"key: {key[:64]}"
            )
    return {key: value for key, value in labels.items() if value}


def mask_of(request: JSONMapping) -> list[str]:
    return list(request.get("updateMask", {}).get("paths", ()))


def masked(
    old: JSONMapping, new: JSONMapping, paths: Collection[str], mutable: Collection[str], what: str
) -> JSONObject:
    """Return ``old`` with the fields of ``new`` that a field mask names; without ``paths``, all ``mutable`` ones.

    A path is a field's name in lower case, or one key of a map, as in ``labels.tier``.
    """
    result = dict(old)
    fields = {name.lower(): name for name in mutable}
    for path in paths or fields:
        name, dot, key = path.partition(".")
        if name not in fields or (dot and name not in ("labels", "annotations", "extensions")):
            raise InvalidArgumentError(f"cannot update {quote(path)} field on {what}")
        value = new.get(fields[name])
        if dot:
            entries = {**(result.get(name) or {}), key: (value or {}).get(key)}
            value = {entry: item for entry, item in entries.items() if item}
        result[fields[name]] = value
    result["labels"] = checked_labels(result.get("labels") or {})
    return result
