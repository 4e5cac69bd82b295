"""Discovering an image's signatures and attestations. The results are not yet verified."""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from itertools import islice, zip_longest
from typing import Any

import msgspec

from sextant._shared.images.errors import ImageError, NotFoundError
from sextant._shared.images.oci.documents import decode, from_base64
from sextant._shared.images.oci.manifest import OCI_EMPTY, Descriptor, Manifest, parse_manifest
from sextant._shared.images.remote.repository import Fetcher, attachment_tag
from sextant._shared.images.signing.dsse import (
    IN_TOTO,
    SIGNATURE,
    Envelope,
    Statement,
    Subject,
    pre_authentication_encoding,
)
from sextant._shared.images.signing.keys import PublicKey

BUNDLE = "application/vnd.dev.sigstore.bundle.v0.3+json"
ENVELOPE = "application/vnd.dsse.envelope.v1+json"
SIMPLE_SIGNING = "application/vnd.dev.cosign.simplesigning.v1+json"
SIMPLE_SIGNING_TYPE = "cosign container image signature"
SIGNATURE_ANNOTATION = "dev.cosignproject.cosign/signature"
CREATED = "org.opencontainers.image.created"
PREDICATE_TYPE = "dev.sigstore.bundle.predicateType"
MAX_ATTACHMENTS = 100
MAX_BYTES = 64 << 20
_SMALL_BYTES = 64 << 10  # read first, so that bills of materials cannot crowd signatures out
_ANY_BUNDLE = "application/vnd.dev.sigstore.bundle"
# Some clients list a referrer under the media type of its config.
_REFERRER_TYPES = (_ANY_BUNDLE, "application/vnd.dev.cosign.artifact.sig", OCI_EMPTY)


@dataclass(frozen=True, slots=True)
class SignedPayload:
    """A signed payload and its signatures, not yet verified.

    ``payload_type`` is None if it is not in a DSSE envelope, and ``bundle`` is empty if it is not in a Sigstore bundle.
    """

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
        """Parse the payload as an in-toto statement. Call this only after verifying its signature."""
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
    """Look up a JSON member, also in the capitalised form that early cosign versions wrote."""
    return document.get(name, document.get(name.capitalize())) if isinstance(document, dict) else None


class _Bundle(msgspec.Struct, rename="camel"):
    dsse_envelope: Envelope


async def collect_evidence(fetcher: Fetcher, digest: str) -> tuple[list[SignedPayload], list[str]]:
    """Return the signatures and attestations of ``digest`` (referrers and tags), and errors for unreadable ones."""
    referrers = [
        descriptor
        for descriptor in await fetcher.referrers(digest)
        if (descriptor.artifact_type or OCI_EMPTY).startswith(_REFERRER_TYPES)
    ]
    problems: list[str] = []
    layers: list[Descriptor] = []
    for referrer in _newest(referrers, problems):
        layers += (await _signed_layers(fetcher, referrer.digest, problems))[-1:]
    for suffix in (".sig", ".att"):
        layers += _newest(await _signed_layers(fetcher, attachment_tag(digest, suffix), problems), problems)
    found, room = [], MAX_BYTES
    for layer in sorted(layers, key=lambda one: one.size > _SMALL_BYTES):
        if layer.size > room:
            problems.append(f"more than {MAX_BYTES} bytes of attachments are not read")
            continue
        room -= layer.size
        try:
            found.append(read_evidence(layer, await fetcher.blob(layer)))
        except NotFoundError:
            problems.append(f"the attachment {layer.digest} is missing")
        except ImageError as problem:
            problems.append(str(problem))
    return found, problems


def _newest(attached: list[Descriptor], problems: list[str]) -> list[Descriptor]:
    """Select the newest of an image's signatures and attestations, round-robin by predicate type.

    A reproducible image keeps its digest, so it accumulates more of them with each build. If some are left out, a note
    is appended to ``problems``.
    """
    by_type = defaultdict(list)
    for one in sorted(attached, key=lambda one: one.annotations.get(CREATED, ""))[::-1]:
        by_type[one.annotations.get(PREDICATE_TYPE) or one.annotations.get("predicateType")].append(one)
    if len(attached) > MAX_ATTACHMENTS:
        problems.append(f"only the newest {MAX_ATTACHMENTS} of {len(attached)} attachments are read")
    in_turns = (descriptor for turn in zip_longest(*by_type.values()) for descriptor in turn if descriptor)
    return list(islice(in_turns, MAX_ATTACHMENTS))


async def _signed_layers(fetcher: Fetcher, target: str, problems: list[str]) -> list[Descriptor]:
    try:
        descriptor, data = await fetcher.manifest(target)
    except NotFoundError:
        return []
    except ImageError as problem:
        problems.append(str(problem))
        return []
    manifest = parse_manifest(data, descriptor.media_type)
    layers = manifest.layers if isinstance(manifest, Manifest) else ()
    return [layer for layer in layers if layer.media_type.startswith((_ANY_BUNDLE, ENVELOPE, SIMPLE_SIGNING))]


def read_evidence(layer: Descriptor, data: bytes) -> SignedPayload:
    if layer.media_type == SIMPLE_SIGNING:
        signature = from_base64(layer.annotations.get(SIGNATURE_ANNOTATION, ""), SIGNATURE_ANNOTATION)
        return SignedPayload(data, None, (signature,), annotations=layer.annotations)
    is_bundle = layer.media_type != ENVELOPE
    envelope = decode(data, _Bundle, "bundle").dsse_envelope if is_bundle else decode(data, Envelope, "envelope")
    signatures = tuple(from_base64(signature.sig, "envelope.signatures") for signature in envelope.signatures)
    return SignedPayload(
        envelope.body, envelope.payload_type, signatures, data if is_bundle else b"", layer.annotations
    )
