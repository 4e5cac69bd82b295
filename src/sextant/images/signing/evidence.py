"""Finding what is said to sign an image. Nothing found here is trusted yet."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import msgspec

from sextant.images.errors import ImageError, NotFoundError, VerificationError
from sextant.images.oci.documents import decode, from_base64
from sextant.images.oci.manifest import OCI_EMPTY, Descriptor, Manifest, parse_manifest
from sextant.images.remote.repository import Fetcher, attachment_tag
from sextant.images.signing.dsse import IN_TOTO, SIGNATURE, Envelope, Statement, Subject, pre_authentication_encoding
from sextant.images.signing.keys import PublicKey

BUNDLE = "application/vnd.dev.sigstore.bundle.v0.3+json"
ENVELOPE = "application/vnd.dsse.envelope.v1+json"
SIMPLE_SIGNING = "application/vnd.dev.cosign.simplesigning.v1+json"
SIMPLE_SIGNING_TYPE = "cosign container image signature"
SIGNATURE_ANNOTATION = "dev.cosignproject.cosign/signature"
MAX_ATTACHMENTS = 100
MAX_BYTES = 64 << 20
_ANY_BUNDLE = "application/vnd.dev.sigstore.bundle"
# Some clients list a referrer under the media type of its config.
_REFERRER_TYPES = (_ANY_BUNDLE, "application/vnd.dev.cosign.artifact.sig", OCI_EMPTY)


@dataclass(frozen=True, slots=True)
class Evidence:
    """A payload with its signatures. ``payload_type`` is None outside an envelope, ``bundle`` empty outside a bundle."""

    payload: bytes
    payload_type: str | None
    signatures: tuple[bytes, ...]
    bundle: bytes = b""
    annotations: Mapping[str, str] = field(default_factory=dict)

    def is_signed_by(self, key: PublicKey) -> bool:
        kind = self.payload_type
        message = self.payload if kind is None else pre_authentication_encoding(kind, self.payload)
        return any(key.has_signed(message, signature) for signature in self.signatures)

    def statement(self) -> Statement:
        """Parse the payload, once its signature has been verified."""
        if self.payload_type == IN_TOTO:
            return decode(self.payload, Statement, "in-toto statement")
        if self.payload_type is not None:
            raise ImageError(f"the payload type is {self.payload_type!r}, not {IN_TOTO}")
        critical = _member(decode(self.payload, dict[str, Any], "signed payload"), "critical")
        if (kind := _member(critical, "type")) != SIMPLE_SIGNING_TYPE:
            raise ImageError(f"critical.type of the signed payload is {kind!r}, not {SIMPLE_SIGNING_TYPE!r}")
        algorithm, _, value = str(_member(_member(critical, "image"), "docker-manifest-digest")).partition(":")
        return Statement(subject=[Subject({algorithm: value})], predicate_type=SIGNATURE)


def _member(document: Any, name: str) -> Any:
    """Early versions of cosign capitalised these names."""
    return document.get(name, document.get(name.capitalize())) if isinstance(document, dict) else None


class _Bundle(msgspec.Struct, rename="camel"):
    dsse_envelope: Envelope


async def collect_evidence(fetcher: Fetcher, digest: str) -> tuple[list[Evidence], list[str]]:
    """Return what is attached to ``digest`` in either form, and what is wrong with the attachments that cannot be read."""
    referrers = [
        one.digest
        for one in await fetcher.referrers(digest)
        if (one.artifact_type or OCI_EMPTY).startswith(_REFERRER_TYPES)
    ]
    if len(referrers) > MAX_ATTACHMENTS:
        raise VerificationError(f"it has more than {MAX_ATTACHMENTS} signatures and attestations")
    layers: list[Descriptor] = []
    for target in (*referrers, attachment_tag(digest, ".sig"), attachment_tag(digest, ".att")):
        layers += await _signed_layers(fetcher, target)
        if len(layers) > MAX_ATTACHMENTS or sum(layer.size for layer in layers) > MAX_BYTES:
            raise VerificationError(
                f"it has more than {MAX_ATTACHMENTS} signatures and attestations, or more than {MAX_BYTES} bytes of them"
            )
    found, problems = [], []
    for layer in layers:
        try:
            found.append(read_evidence(layer, await fetcher.blob(layer)))
        except NotFoundError:
            problems.append(f"the attachment {layer.digest} is missing")
        except ImageError as problem:
            problems.append(str(problem))
    return found, problems


async def _signed_layers(fetcher: Fetcher, target: str) -> list[Descriptor]:
    try:
        descriptor, data = await fetcher.manifest(target)
    except NotFoundError:
        return []
    manifest = parse_manifest(data, descriptor.media_type)
    layers = manifest.layers if isinstance(manifest, Manifest) else ()
    return [layer for layer in layers if layer.media_type.startswith((_ANY_BUNDLE, ENVELOPE, SIMPLE_SIGNING))]


def read_evidence(layer: Descriptor, data: bytes) -> Evidence:
    if layer.media_type == SIMPLE_SIGNING:
        signature = from_base64(layer.annotations.get(SIGNATURE_ANNOTATION, ""), SIGNATURE_ANNOTATION)
        return Evidence(data, None, (signature,), annotations=layer.annotations)
    is_bundle = layer.media_type != ENVELOPE
    envelope = decode(data, _Bundle, "bundle").dsse_envelope if is_bundle else decode(data, Envelope, "envelope")
    signatures = tuple(from_base64(one.sig, "envelope.signatures") for one in envelope.signatures)
    return Evidence(envelope.body, envelope.payload_type, signatures, data if is_bundle else b"", layer.annotations)
