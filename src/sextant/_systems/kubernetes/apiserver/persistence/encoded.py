"""The stored encoding of objects, which allows inserting the resourceVersion without parsing.

A stored value is compact JSON that begins with apiVersion, kind and metadata, in that order. It has no resourceVersion:
readers splice the key's revision in as the first member of metadata.
"""

from collections.abc import Callable, Mapping

import msgspec
import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject

_METADATA = b'"metadata":{'
_API_VERSION = b'{"apiVersion":"'
_PARTIAL = b'{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","metadata":{"resourceVersion":"%d",%b}'

# From an object to the fields its selectors may name.
type FieldExtractor = Callable[[JSONObject], Mapping[str, str]]


class _LabelsOnly(msgspec.Struct):
    labels: dict[str, str] | None = None


class _Envelope(msgspec.Struct):
    metadata: _LabelsOnly


class _MetadataOnly(msgspec.Struct):
    metadata: msgspec.Raw


class _Identity(msgspec.Struct):
    name: str = ""
    namespace: str = ""


class NamedSpec(msgspec.Struct):
    """An object's name and namespace, and its spec, which is not parsed."""

    metadata: _Identity
    spec: msgspec.Raw = msgspec.Raw(b"{}")

    def document(self) -> JSONObject:
        return {"metadata": msgspec.structs.asdict(self.metadata), "spec": orjson.loads(memoryview(self.spec))}


named_spec = msgspec.json.Decoder(NamedSpec).decode
_METADATA_ONLY = msgspec.json.Decoder(_MetadataOnly)
_ENVELOPE = msgspec.json.Decoder(_Envelope)
_NO_LABELS: Mapping[str, str] = {}


def encode(obj: JSONObject) -> bytes:
    """Encode an object for storage, without its resourceVersion. Its metadata must have at least one other field."""
    metadata = dict(obj["metadata"])
    metadata.pop("resourceVersion", None)
    metadata.pop("selfLink", None)
    document = {"apiVersion": obj["apiVersion"], "kind": obj["kind"], "metadata": None, **obj}
    document["metadata"] = metadata
    # Copied, because orjson's result keeps a buffer of up to 15 times its length, and the store keeps the result.
    return bytes(memoryview(orjson.dumps(document)))


def with_revision(value: bytes, revision: int) -> bytes:
    """Return a stored value with its resourceVersion inserted."""
    # apiVersion and kind hold no quotes, so the first match is metadata itself.
    at = value.index(_METADATA) + len(_METADATA)
    return b'%b"resourceVersion":"%d",%b' % (value[:at], revision, value[at:])


def with_api_version(value: bytes, api_version: str) -> bytes:
    """Replace the apiVersion in an encoded object without parsing it."""
    end = value.index(b'"', len(_API_VERSION))
    return b"%b%b%b" % (_API_VERSION, api_version.encode(), value[end:])


def without_type(value: bytes) -> bytes:
    return b"{" + value[value.index(_METADATA) :]


def _as_partial(metadata: msgspec.Raw, revision: int) -> bytes:
    """Return the PartialObjectMetadata for the metadata of a stored value."""
    return _PARTIAL % (revision, memoryview(metadata)[1:])


def api_version_of(value: bytes) -> str:
    return value[len(_API_VERSION) : value.index(b'"', len(_API_VERSION))].decode()


def decode(value: bytes, revision: int) -> JSONObject:
    """Decode a stored value into a new document that the caller owns."""
    document: JSONObject = orjson.loads(value)
    document["metadata"]["resourceVersion"] = str(revision)
    return document


def copy(obj: JSONObject) -> JSONObject:
    """A deep copy of a JSON document; a round trip is several times faster than copy.deepcopy."""
    document: JSONObject = orjson.loads(orjson.dumps(obj))
    return document


class StoredObject:
    """A stored object at one revision, shared by all readers and parsed lazily."""

    __slots__ = ("_fields", "_labels", "key", "revision", "value", "views")

    def __init__(self, key: bytes, revision: int, value: bytes) -> None:
        self.key = key
        self.revision = revision
        self.value = value
        self.views: dict[str, bytes] = {}  # apiVersion -> the value in that version, where it takes more than a stamp
        self._labels: Mapping[str, str] | None = None
        self._fields: dict[str, Mapping[str, str]] = {}

    def document(self) -> JSONObject:
        """Parse the object into a new document, in its storage version."""
        return decode(self.value, self.revision)

    def json(self, api_version: str) -> bytes:
        """Return the object's JSON in ``api_version``, including its resourceVersion.

        If that version needs conversion, ``VersionView.prepare`` must have converted this object first.
        """
        value = self.views.get(api_version) or self.value
        if api_version_of(value) != api_version:
            value = with_api_version(value, api_version)
        return with_revision(value, self.revision)

    def partial(self, api_version: str) -> bytes:
        """Return the object's PartialObjectMetadata without parsing the rest."""
        metadata = _METADATA_ONLY.decode(self.views.get(api_version) or self.value).metadata
        return _as_partial(metadata, self.revision)

    @property
    def labels(self) -> Mapping[str, str]:
        if self._labels is None:
            self._labels = _ENVELOPE.decode(self.value).metadata.labels or _NO_LABELS
        return self._labels

    def fields(self, api_version: str, extract: FieldExtractor) -> Mapping[str, str]:
        """Return the object's values for field selectors, cached per API version.

        ``extract`` computes them from the object as decoded in ``api_version``.
        """
        found = self._fields.get(api_version)
        if found is None:
            found = self._fields[api_version] = extract(orjson.loads(self.json(api_version)))
        return found

    def at(self, revision: int) -> StoredObject:
        """Return the same object with a later revision, for a DELETED event."""
        later = StoredObject(self.key, revision, self.value)
        later.views = self.views
        later._labels = self._labels
        later._fields = self._fields
        return later
