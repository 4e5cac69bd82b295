"""Storing signatures and attestations beside an image, where cosign looks for them."""

from datetime import UTC, datetime
from typing import Literal

import msgspec

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.images.errors import ImageError, NotFoundError
from sextant._shared.images.oci.documents import to_base64
from sextant._shared.images.oci.manifest import (
    OCI_CONFIG,
    OCI_EMPTY,
    OCI_MANIFEST,
    Descriptor,
    Manifest,
    parse_manifest,
    write_manifest,
)
from sextant._shared.images.remote.repository import Repository, attachment_tag
from sextant._shared.images.signing.dsse import SIGNATURE, Statement, Subject
from sextant._shared.images.signing.keys import PrivateKey
from sextant._shared.images.signing.lookup import (
    BUNDLE,
    CREATED,
    ENVELOPE,
    PREDICATE_TYPE,
    SIGNATURE_ANNOTATION,
    SIMPLE_SIGNING,
    SIMPLE_SIGNING_TYPE,
)

type Form = Literal["referrers", "tag"]
"""How a signature is stored: as a Sigstore bundle that refers to the image (cosign 3), or under a tag (cosign 2).

With a tag, it is a layer of ``sha256-….sig`` or ``.att``.
"""


async def sign(repository: Repository, image: Descriptor, key: PrivateKey, form: Form = "referrers") -> None:
    reference = repository.reference.with_digest(image.digest)
    if form == "referrers":
        await attest(repository, image, key, Statement(subject=[Subject.of(reference)], predicate_type=SIGNATURE))
        return
    critical = {
        "identity": {"docker-reference": reference.repository},
        "image": {"docker-manifest-digest": image.digest},
        "type": SIMPLE_SIGNING_TYPE,
    }
    payload = msgspec.json.encode({"critical": critical, "optional": None})
    layer = Descriptor.of(SIMPLE_SIGNING, payload, {SIGNATURE_ANNOTATION: to_base64(key.sign(payload))})
    await append_layer(repository, attachment_tag(image.digest, ".sig"), layer, payload)


async def attest(
    repository: Repository, image: Descriptor, key: PrivateKey, statement: Statement, form: Form = "referrers"
) -> None:
    envelope = statement.signed(key)
    for signature in envelope.signatures:
        signature.keyid = ""  # cosign passes over signatures whose key id it does not know
    if form == "tag":
        data = msgspec.json.encode(envelope)
        layer = Descriptor.of(ENVELOPE, data, {SIGNATURE_ANNOTATION: "", "predicateType": statement.predicate_type})
        await append_layer(repository, attachment_tag(image.digest, ".att"), layer, data)
        return
    material = {"publicKey": {"hint": to_base64(key.public.fingerprint)}}
    bundle = {"mediaType": BUNDLE, "verificationMaterial": material, "dsseEnvelope": envelope}
    await attach_bundle(repository, image, msgspec.json.encode(bundle), statement.predicate_type)


async def attach_bundle(repository: Repository, image: Descriptor, bundle: bytes, predicate_type: str) -> None:
    config, layer = Descriptor.of(OCI_EMPTY, b"{}"), Descriptor.of(BUNDLE, bundle)
    await repository.put_blob(config, b"{}")
    await repository.put_blob(layer, bundle)
    created = datetime.fromtimestamp(SystemClock.now(), UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    notes = {"dev.sigstore.bundle.content": "dsse-envelope", PREDICATE_TYPE: predicate_type, CREATED: created}
    manifest = write_manifest(config, [layer], artifactType=BUNDLE, subject=image.to_json(), annotations=notes)
    await repository.put_manifest(OCI_MANIFEST, manifest)


async def append_layer(repository: Repository, tag: str, layer: Descriptor, data: bytes) -> None:
    """Append a signature or attestation layer to the manifest at ``tag``, creating the manifest if there is none."""
    try:
        present = parse_manifest((await repository.manifest(tag))[1])
    except NotFoundError:
        layers = [layer]
    else:
        if not isinstance(present, Manifest):
            raise ImageError(f"the tag {tag} holds an index, not signatures")
        layers = [*(descriptor for descriptor in present.layers if descriptor != layer), layer]
    rootfs = {"type": "layers", "diff_ids": [layer.digest for layer in layers]}
    config = msgspec.json.encode({"architecture": "", "os": "", "config": {}, "rootfs": rootfs})
    await repository.put_blob(layer, data)
    await repository.put_blob(Descriptor.of(OCI_CONFIG, config), config)
    await repository.put_manifest(OCI_MANIFEST, write_manifest(Descriptor.of(OCI_CONFIG, config), layers), tag)
