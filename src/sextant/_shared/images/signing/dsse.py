"""The Dead Simple Signing Envelope, and the in-toto statements that travel in it."""

from typing import Annotated, Any, Literal

import msgspec

from sextant._shared.images.oci.documents import from_base64, to_base64
from sextant._shared.images.oci.reference import Reference
from sextant._shared.images.signing.keys import PrivateKey

IN_TOTO = "application/vnd.in-toto+json"
SIGNATURE = "https://sigstore.dev/cosign/sign/v1"
"""The predicate type of a plain cosign signature."""

PREDICATE_TYPES = {
    "custom": "https://cosign.sigstore.dev/attestation/v1",
    "cyclonedx": "https://cyclonedx.org/bom",
    "link": "https://in-toto.io/Link/v1",
    "openvex": "https://openvex.dev/ns",
    "slsaprovenance": "https://slsa.dev/provenance/v0.2",
    "slsaprovenance02": "https://slsa.dev/provenance/v0.2",
    "slsaprovenance1": "https://slsa.dev/provenance/v1",
    "spdx": "https://spdx.dev/Document",
    "spdxjson": "https://spdx.dev/Document",
    "vuln": "https://cosign.sigstore.dev/attestation/vuln/v1",
}


def predicate_uri(name: str) -> str:
    """Return the in-toto predicate type URI for a cosign short name.

    A URI is returned as is; anything else raises ``ValueError``.
    """
    if name not in PREDICATE_TYPES and ":" not in name:
        raise ValueError(f"predicate type {name!r} is neither a URI nor one of {', '.join(PREDICATE_TYPES)}")
    return PREDICATE_TYPES.get(name, name)


def pre_authentication_encoding(payload_type: str, payload: bytes) -> bytes:
    """Return DSSE's pre-authentication encoding (PAE) of a payload: the bytes that are actually signed."""
    kind = payload_type.encode()
    return b"DSSEv1 %d %s %d %s" % (len(kind), kind, len(payload), payload)


class Signature(msgspec.Struct):
    sig: str
    keyid: str | None = ""


class Envelope(msgspec.Struct, rename="camel"):
    payload: str
    payload_type: str
    signatures: Annotated[list[Signature], msgspec.Meta(max_length=16)]

    @property
    def body(self) -> bytes:
        return from_base64(self.payload, "envelope.payload")


class Subject(msgspec.Struct, omit_defaults=True):
    digest: dict[str, str]
    name: str = ""

    @classmethod
    def of(cls, image: Reference) -> Subject:
        return cls({"sha256": image.digest.removeprefix("sha256:")}, image.repository)


class Statement(msgspec.Struct, rename="camel", kw_only=True):
    type: Literal["https://in-toto.io/Statement/v1", "https://in-toto.io/Statement/v0.1"] = msgspec.field(
        name="_type", default="https://in-toto.io/Statement/v1"
    )
    subject: list[Subject]
    predicate_type: str
    predicate: Any = msgspec.field(default_factory=dict)

    @property
    def digests(self) -> list[str]:
        return [f"{algorithm}:{value}" for subject in self.subject for algorithm, value in subject.digest.items()]

    def signed(self, key: PrivateKey) -> Envelope:
        payload = msgspec.json.encode(self)
        signature = key.sign(pre_authentication_encoding(IN_TOTO, payload))
        return Envelope(to_base64(payload), IN_TOTO, [Signature(to_base64(signature), key.public.fingerprint.hex())])
