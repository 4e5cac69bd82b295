"""The snapshot file of ``--save`` and ``--from``: versioned JSON in gzip. See docs/format/simulation.md."""

import gzip
import io
import zlib
from pathlib import Path
from typing import Annotated

import msgspec

from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import ResourceType
from sextant._tools.plan.model import Gap, PlanError, Snapshot

API_VERSION = "plan.sextant.dev/v1"
MAX_BYTES = 2 << 30
_GZIP_MAGIC = b"\x1f\x8b"


class _TypeMeta(msgspec.Struct, rename="camel"):
    api_version: str
    kind: str


class _Metadata(msgspec.Struct):
    name: Annotated[str, msgspec.Meta(min_length=1)]
    namespace: str = ""
    uid: str = ""
    labels: dict[str, str] | None = None
    annotations: dict[str, str] | None = None


class _Object(_TypeMeta):
    metadata: _Metadata


class _List(msgspec.Struct):
    resource: ResourceType
    items: list[JSONObject]


class _File(_TypeMeta, omit_defaults=True):
    context: str
    version: JSONObject
    taken_at: Annotated[float, msgspec.Meta(ge=0, le=1e11)]
    default_namespace: str
    namespaces: tuple[str, ...] | None
    gaps: list[Gap]
    served: list[ResourceType]
    objects: list[_List]
    other_pods: list[JSONObject] | None
    clock_lead: Annotated[float, msgspec.Meta(ge=0, le=1e9)] = 0.0


_SHARED_FIELDS = [name for name in _File.__struct_fields__ if name not in {"api_version", "kind", "objects"}]


def save(snapshot: Snapshot, path: Path) -> None:
    """Write a snapshot atomically, readable only by its owner."""
    lists = [_List(resource, items) for resource, items in snapshot.objects.items()]
    file = _File(API_VERSION, "Snapshot", objects=lists, **{name: getattr(snapshot, name) for name in _SHARED_FIELDS})
    try:
        if path.exists() and not path.is_file():
            raise PlanError(f"cannot write {path}: not a regular file")
        write_atomic(path.resolve(), gzip.compress(msgspec.json.encode(file), compresslevel=3, mtime=0), mode=0o600)
    except OSError as error:
        raise PlanError(f"cannot write {path}: {error.strerror}") from error


def load(path: Path) -> Snapshot:
    """Read a snapshot, compressed or not.

    Raises:
        PlanError: the file is unreadable, damaged, of another version or no snapshot.

    """
    try:
        content = _content(path)
        _check_type(path, content)
        file = msgspec.json.decode(content, type=_File)
        for items in (file.other_pods or [], *(entry.items for entry in file.objects)):
            msgspec.convert(items, list[_Object])
    except (gzip.BadGzipFile, EOFError, zlib.error, msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise PlanError(f"{path} is damaged ({error}): save it again with 'sextant plan --save'") from error
    except OSError as error:
        raise PlanError(f"cannot read {path}: {error.strerror}") from error
    objects = {entry.resource: entry.items for entry in file.objects}
    return Snapshot(objects=objects, **{name: getattr(file, name) for name in _SHARED_FIELDS})


def _content(path: Path) -> bytearray:
    content = bytearray()
    with path.open("rb") as file:
        stream: io.BufferedIOBase = gzip.GzipFile(fileobj=file) if file.peek().startswith(_GZIP_MAGIC) else file
        while piece := stream.read(1 << 20):
            content += piece
            if len(content) > MAX_BYTES:
                raise PlanError(f"{path} holds more than {MAX_BYTES >> 30} GiB: save fewer namespaces with -n")
    return content


def _check_type(path: Path, content: bytearray) -> None:
    foreign = PlanError(f"{path} is not a snapshot: 'sextant plan --save FILE' writes one")
    try:
        found = msgspec.json.decode(content, type=_TypeMeta)
    except msgspec.DecodeError as error:
        if API_VERSION.encode() in content[:100]:
            raise
        raise foreign from error
    if found.kind != "Snapshot" or not found.api_version.startswith("plan.sextant.dev/"):
        raise foreign
    if found.api_version != API_VERSION:
        raise PlanError(
            f"{path} has the version {found.api_version!r}, and this Sextant reads {API_VERSION!r}: "
            "upgrade Sextant, or save the snapshot again with this one"
        )
