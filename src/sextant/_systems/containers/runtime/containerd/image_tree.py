"""An image as a tree of blobs: an index lists manifests, and a manifest lists a config and layers."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.images.content import ContentStore
from sextant._shared.images.oci.manifest import (
    INDEX_TYPES,
    MANIFEST_TYPES,
    MAX_MANIFEST_BYTES,
    Descriptor,
    Index,
    Manifest,
    parse_manifest,
)
from sextant._shared.images.oci.platform import MAX_NESTING, Platform, normalize, select
from sextant._systems.containers.runtime.containerd.storage import GC
from sextant._systems.containers.runtime.errors import ImageError, NotFoundError


def is_document(blob: Descriptor) -> bool:
    return blob.media_type in (*INDEX_TYPES, *MANIFEST_TYPES)


def is_distributable(blob: Descriptor) -> bool:
    return ".nondistributable." not in blob.media_type and ".foreign." not in blob.media_type


def platform_of(fields: JSONMapping) -> Platform:
    return normalize(*(str(fields.get(key) or "") for key in ("os", "architecture", "variant")))


def read_document(blobs: ContentStore, blob: Descriptor) -> Index | Manifest:
    if blob.size > MAX_MANIFEST_BYTES:
        raise ImageError(f"manifest {blob.digest}: {blob.size} bytes, the limit is {MAX_MANIFEST_BYTES}")
    if not blobs.has(blob.digest, blob.size):
        raise NotFoundError(f"content digest {blob.digest}")
    return parse_manifest(blobs.read(blob.digest), blob.media_type)


def reference_labels(blobs: ContentStore, blob: Descriptor) -> dict[str, str]:
    """Return the labels by which a blob keeps its children from garbage collection."""
    if not is_document(blob):
        return {}
    document = read_document(blobs, blob)
    if isinstance(document, Index):
        return {f"{GC}ref.content.m.{number}": one.digest for number, one in enumerate(document.manifests)}
    layers = {f"{GC}ref.content.l.{number}": one.digest for number, one in enumerate(document.layers)}
    return {f"{GC}ref.content.config": document.config.digest, **layers}


def manifest_for(blobs: ContentStore, top: Descriptor, host: Platform, foreign: Sequence[Platform] = ()) -> Descriptor:
    """Descend from ``top`` to the manifest for a platform, or raise ``CRIError``."""
    for _ in range(MAX_NESTING):
        if isinstance(document := read_document(blobs, top), Manifest):
            return top
        top = select(document.manifests, host, foreign)
    raise ImageError("indexes are nested too deeply")


@dataclass(frozen=True, slots=True)
class Selection:
    """The part of an image that is wanted: that for ``platforms``, best first, or for all if there are none.

    With ``all_metadata``, other platforms lack only their layers. ``limit``, unless 0, bounds the manifests per index.
    """

    platforms: Sequence[Platform] = ()
    all_metadata: bool = False
    limit: int = 0

    @classmethod
    def of(cls, message: JSONMapping) -> Selection:
        platforms = [platform_of(one) for one in message["platforms"]]
        return cls(platforms, message.get("allMetadata", False), message.get("manifestLimit", 0))

    def wants(self, blob: Descriptor) -> bool:
        return not self.platforms or not blob.platform or platform_of(blob.platform) in self.platforms

    def walk(self, blobs: ContentStore, top: Descriptor) -> Iterator[tuple[Descriptor | None, Descriptor]]:
        """Yield each wanted blob once, with its parent and before its children.

        A blob is read only after it was yielded, so the caller can fetch it then. A missing one has no children.
        """
        pending: list[tuple[Descriptor | None, Descriptor]] = [(None, top)]
        seen = set()
        while pending:
            parent, blob = pending.pop()
            if (visit := (blob.digest, self.wants(blob))) in seen:
                continue
            seen.add(visit)
            yield parent, blob
            if is_document(blob) and blobs.has(blob.digest):
                pending += [(blob, child) for child in reversed(self._children(blobs, blob))]

    def manifests(self, blobs: ContentStore, top: Descriptor) -> Iterator[Manifest]:
        for _, blob in self.walk(blobs, top):
            if is_document(blob) and isinstance(document := read_document(blobs, blob), Manifest):
                yield document

    def _children(self, blobs: ContentStore, blob: Descriptor) -> list[Descriptor]:
        document = read_document(blobs, blob)
        if isinstance(document, Manifest):
            return [document.config, *document.layers] if self.wants(blob) else [document.config]
        entries = [entry for entry in document.manifests if self.all_metadata or self.wants(entry)]
        return sorted(entries, key=self._rank)[: self.limit or None]

    def _rank(self, entry: Descriptor) -> int:
        platform = platform_of(entry.platform)
        return self.platforms.index(platform) if platform in self.platforms else len(self.platforms)
