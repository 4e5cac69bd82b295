"""Parsing of OCI descriptors, indexes, manifests and image configs. Ambiguous documents are rejected."""

import hashlib
from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import Any

import orjson

from sextant._shared.images.errors import ImageError
from sextant._shared.images.oci.reference import is_digest

OCI_INDEX = "application/vnd.oci.image.index.v1+json"
OCI_MANIFEST = "application/vnd.oci.image.manifest.v1+json"
OCI_CONFIG = "application/vnd.oci.image.config.v1+json"
OCI_LAYER = "application/vnd.oci.image.layer.v1.tar"
OCI_EMPTY = "application/vnd.oci.empty.v1+json"
DOCKER_LIST = "application/vnd.docker.distribution.manifest.list.v2+json"
DOCKER_MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
DOCKER_CONFIG = "application/vnd.docker.container.image.v1+json"
DOCKER_LAYER = "application/vnd.docker.image.rootfs.diff.tar"

INDEX_TYPES = (OCI_INDEX, DOCKER_LIST)
MANIFEST_TYPES = (OCI_MANIFEST, DOCKER_MANIFEST)
ACCEPT = ", ".join((*MANIFEST_TYPES, *INDEX_TYPES))
MAX_MANIFEST_BYTES = 4 << 20
MAX_LAYERS = 500


def digest_of(data: bytes) -> str:
    return "sha256:" + hashlib.sha256(data).hexdigest()


@dataclass(frozen=True, slots=True)
class Descriptor:
    """An OCI descriptor: a blob's digest, size and media type."""

    media_type: str
    digest: str
    size: int
    platform: dict[str, Any] = field(default_factory=dict)
    annotations: dict[str, str] = field(default_factory=dict)
    artifact_type: str = ""

    @classmethod
    def of(cls, media_type: str, data: bytes, annotations: dict[str, str] | None = None) -> Descriptor:
        return cls(media_type, digest_of(data), len(data), annotations=annotations or {})

    def to_json(self) -> dict[str, Any]:
        document: dict[str, Any] = {"mediaType": self.media_type, "digest": self.digest, "size": self.size}
        if self.platform:
            document["platform"] = self.platform
        if self.annotations:
            document["annotations"] = self.annotations
        if self.artifact_type:
            document["artifactType"] = self.artifact_type
        return document


@dataclass(frozen=True, slots=True)
class Index:
    """An OCI image index, with one manifest per platform."""

    media_type: str
    manifests: tuple[Descriptor, ...]

    def without_referrers(self) -> list[Descriptor]:
        """Return the entries of an archive's index but the attestations and signatures that ``docker save`` adds."""
        return [entry for entry in self.manifests if "io.containerd.manifest.subject" not in entry.annotations]


@dataclass(frozen=True, slots=True)
class Manifest:
    """An OCI image manifest: the config and the layers, base first."""

    media_type: str
    config: Descriptor
    layers: tuple[Descriptor, ...]

    def as_oci(self) -> bytes:
        """Encode the same blobs as an OCI manifest, translating Docker's media types."""
        return write_manifest(replace(self.config, media_type=OCI_CONFIG), map(oci_layer, self.layers))


def oci_layer(layer: Descriptor) -> Descriptor:
    """Return a layer's descriptor with a Docker media type translated to the OCI equivalent."""
    oci_types = {DOCKER_LAYER: OCI_LAYER, f"{DOCKER_LAYER}.gzip": f"{OCI_LAYER}+gzip"}
    return replace(layer, media_type=oci_types.get(layer.media_type, layer.media_type))


@dataclass(frozen=True, slots=True)
class ImageConfig:
    """An OCI image config: platform, process defaults and diff ids."""

    architecture: str
    os: str
    variant: str
    diff_ids: tuple[str, ...]
    process: dict[str, Any]


def parse_descriptor(document: Any, place: str) -> Descriptor:
    if not isinstance(document, dict):
        message = f"{place}: a descriptor must be an object"
        raise ImageError(message)
    digest, size = document.get("digest"), document.get("size")
    if not isinstance(digest, str) or not is_digest(digest):
        message = f"{place}.digest: {digest!r} is not sha256:<64 hex digits>"
        raise ImageError(message)
    if not isinstance(size, int) or isinstance(size, bool) or size < 0:
        message = f"{place}.size: {size!r} is not a size"
        raise ImageError(message)
    platform = document.get("platform") or {}
    if not isinstance(platform, dict):
        raise ImageError(f"{place}.platform: must be an object")
    artifact_type = str(document.get("artifactType") or "")
    return Descriptor(
        str(document.get("mediaType", "")), digest, size, platform, _annotations(document, place), artifact_type
    )


def _annotations(document: dict[str, Any], place: str) -> dict[str, str]:
    found = document.get("annotations") or {}
    if not isinstance(found, dict) or not all(isinstance(value, str) for value in found.values()):
        raise ImageError(f"{place}.annotations: must map names to strings")
    return found


def describe_referrer(data: bytes, media_type: str) -> tuple[str, Descriptor]:
    """Return the digest of a manifest's ``subject`` ("" if none), and its descriptor for the OCI referrers list."""
    document = load_object(data, "manifest")
    subject = parse_descriptor(document["subject"], "manifest.subject").digest if document.get("subject") else ""
    config = parse_descriptor(document["config"], "manifest.config").media_type if "config" in document else ""
    kind = str(document.get("artifactType") or config)
    return subject, Descriptor(media_type, digest_of(data), len(data), {}, _annotations(document, "manifest"), kind)


def write_manifest(config: Descriptor, layers: Iterable[Descriptor], **fields: Any) -> bytes:
    """Encode an OCI manifest. Empty ``fields`` (``artifactType``, ``subject``, ``annotations``) are omitted."""
    parts = {"config": config.to_json(), "layers": [layer.to_json() for layer in layers]}
    given = {name: value for name, value in fields.items() if value}
    return orjson.dumps({"schemaVersion": 2, "mediaType": OCI_MANIFEST, **parts, **given})


def write_index(manifests: Iterable[Descriptor]) -> bytes:
    return orjson.dumps(
        {"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": [manifest.to_json() for manifest in manifests]}
    )


def parse_manifest(data: bytes, content_type: str = "") -> Index | Manifest:
    """Parse an index or a manifest. ``content_type`` is the declared media type, "" if unknown.

    A body that is both, or whose media type differs from the declared one, is rejected: it could be read as two
    different images (CVE-2021-41190).
    """
    document = load_object(data, "manifest")
    declared = str(document.get("mediaType") or "")
    outer = content_type.partition(";")[0].strip()
    known = (*INDEX_TYPES, *MANIFEST_TYPES)
    if declared and outer in known and declared != outer:
        message = f"manifest: mediaType {declared!r} differs from the content type {outer!r} it was served with"
        raise ImageError(message)
    if "manifests" in document and ("layers" in document or "config" in document):
        raise ImageError("manifest: has both 'manifests' and 'layers': it is ambiguous")
    media_type = declared or (outer if outer in known else "")
    if "manifests" in document and media_type not in MANIFEST_TYPES:
        return _index(document, media_type or OCI_INDEX)
    if "layers" in document and media_type not in INDEX_TYPES:
        return _manifest(document, media_type or OCI_MANIFEST)
    message = f"manifest: neither an image index nor an image manifest (mediaType {media_type!r})"
    raise ImageError(message)


def _index(document: dict[str, Any], media_type: str) -> Index:
    entries = document["manifests"]
    if not isinstance(entries, list):
        raise ImageError("index.manifests: must be a list")
    return Index(media_type, tuple(parse_descriptor(entry, f"index.manifests[{i}]") for i, entry in enumerate(entries)))


def _manifest(document: dict[str, Any], media_type: str) -> Manifest:
    layers = document["layers"]
    if not isinstance(layers, list) or len(layers) > MAX_LAYERS:
        message = f"manifest.layers: must be a list of at most {MAX_LAYERS} layers"
        raise ImageError(message)
    return Manifest(
        media_type,
        parse_descriptor(document.get("config"), "manifest.config"),
        tuple(parse_descriptor(layer, f"manifest.layers[{i}]") for i, layer in enumerate(layers)),
    )


def parse_config(data: bytes, layer_count: int) -> ImageConfig:
    """Parse an OCI image config, and check that it has a diff id for each of the manifest's ``layer_count`` layers."""
    document = load_object(data, "image config")
    rootfs = document.get("rootfs") or {}
    diff_ids = rootfs.get("diff_ids") if isinstance(rootfs, dict) else None
    if not isinstance(diff_ids, list) or not all(isinstance(d, str) and is_digest(d) for d in diff_ids):
        raise ImageError("image config: rootfs.diff_ids must be a list of sha256 digests")
    if len(diff_ids) != layer_count:
        message = f"image config: {len(diff_ids)} diff_ids for {layer_count} layers"
        raise ImageError(message)
    process = document.get("config") or {}
    return ImageConfig(
        str(document.get("architecture", "")),
        str(document.get("os", "")),
        str(document.get("variant", "")),
        tuple(diff_ids),
        process if isinstance(process, dict) else {},
    )


def chain_ids(diff_ids: tuple[str, ...]) -> list[str]:
    """Return the layers' chain ids: chain(0) = diff(0), chain(i) = sha256(chain(i-1) + " " + diff(i))."""
    chains: list[str] = []
    for diff_id in diff_ids:
        chains.append(digest_of(f"{chains[-1]} {diff_id}".encode()) if chains else diff_id)
    return chains


def load_object(data: bytes, place: str) -> dict[str, Any]:
    if len(data) > MAX_MANIFEST_BYTES:
        message = f"{place}: {len(data)} bytes, the limit is {MAX_MANIFEST_BYTES}"
        raise ImageError(message)
    try:
        document = orjson.loads(data)
    except orjson.JSONDecodeError as problem:
        message = f"{place}: not JSON: {problem}"
        raise ImageError(message) from problem
    if not isinstance(document, dict):
        message = f"{place}: must be a JSON object"
        raise ImageError(message)
    return document
