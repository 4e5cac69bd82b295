"""Single-file OCI artifacts, such as WebAssembly modules and models."""

import logging
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from sextant._shared.images.errors import ImageError
from sextant._shared.images.oci.manifest import (
    OCI_EMPTY,
    OCI_MANIFEST,
    Descriptor,
    Index,
    parse_manifest,
    write_manifest,
)
from sextant._shared.images.oci.reference import Reference, parse_reference
from sextant._shared.images.policy.model import Policy
from sextant._shared.images.policy.verifier import Verdict, verify_image
from sextant._shared.images.remote.access import Access, user_credentials
from sextant._shared.images.remote.repository import Repository

WASM_TYPES = (
    "application/wasm",
    "application/vnd.wasm.content.layer.v1+wasm",
    "application/vnd.module.wasm.content.layer.v1+wasm",
)
TITLE = "org.opencontainers.image.title"

logger = logging.getLogger("sextant.images.policy")


@dataclass(frozen=True, slots=True)
class Artifact:
    """A fetched OCI artifact. ``reference`` includes the verified digest."""

    reference: Reference
    layer: Descriptor
    data: bytes
    verdict: Verdict


async def fetch_artifact(
    name: str,
    policies: Sequence[Policy] = (),
    *,
    media_types: Collection[str] = (),
    max_bytes: int = 256 << 20,
    must_be_covered: bool = False,
    access: Access | None = None,
) -> Artifact:
    """Fetch the artifact's single layer (of ``media_types``, if given) after ``policies`` accept its digest.

    ``name`` may begin with ``oci://`` or ``registry://``. A tag is resolved once. A failed policy in the mode
    ``warn`` is logged.

    Raises:
        VerificationError: a policy rejects it, or none matches although ``must_be_covered`` is set.
        CodedError: it cannot be fetched, or does not match its digests.

    """
    reference = parse_reference(name.removeprefix("oci://").removeprefix("registry://"))
    async with (access or Access(user_credentials())).open(reference) as repository:
        top, data = await repository.manifest(reference.target)
        pinned = reference.with_digest(top.digest)
        verdict = await verify_image(pinned, repository, policies, must_be_covered=must_be_covered)
        for warning in verdict.warnings:
            logger.warning("%s", warning)
        manifest = parse_manifest(data, top.media_type)
        if isinstance(manifest, Index):
            entries = [descriptor for descriptor in manifest.manifests if descriptor.platform.get("os") != "unknown"]
            if len(entries) == 1:
                manifest = parse_manifest((await repository.manifest(entries[0].digest))[1], entries[0].media_type)
        if isinstance(manifest, Index):
            raise ImageError(f"{reference} is an index of several artifacts: name one by its digest")
        layers = [layer for layer in manifest.layers if not media_types or layer.media_type in media_types]
        if len(layers) != 1:
            found = ", ".join(layer.media_type for layer in manifest.layers[:8]) or "none"
            raise ImageError(
                f"{reference}: expected one layer of {' or '.join(media_types) or 'any type'}, found {found}"
            )
        if layers[0].size > max_bytes:
            raise ImageError(f"{reference} has {layers[0].size} bytes, the limit is {max_bytes}")
        return Artifact(pinned, layers[0], await repository.blob(layers[0]), verdict)


async def push_artifact(repository: Repository, data: bytes, media_type: str, title: str = "") -> Descriptor:
    """Push ``data`` as a single-file OCI artifact under the repository's tag; return the manifest's descriptor."""
    config, layer = Descriptor.of(OCI_EMPTY, b"{}"), Descriptor.of(media_type, data, {TITLE: title} if title else None)
    await repository.put_blob(config, b"{}")
    await repository.put_blob(layer, data)
    manifest = write_manifest(config, [layer], artifactType=media_type)
    return await repository.put_manifest(OCI_MANIFEST, manifest, repository.reference.tag)
