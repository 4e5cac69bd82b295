"""Keyless signatures, verified without a network by the ``sigstore`` library (extra ``sign``), loaded at first use."""

import functools
import tempfile
from dataclasses import dataclass
from importlib import resources
from typing import Any

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from sextant._shared.foundation.extras import how_to_install
from sextant._shared.images.errors import UnavailableError, VerificationError
from sextant._shared.images.oci.documents import decode
from sextant._shared.images.signing.lookup import BUNDLE, SignedPayload

_PUBLIC_ROOT = "_store/https%3A%2F%2Ftuf-repo-cdn.sigstore.dev/trusted_root.json"
_ISSUER = x509.ObjectIdentifier("1.3.6.1.4.1.57264.1.8")
_PLAIN_ISSUER = x509.ObjectIdentifier("1.3.6.1.4.1.57264.1.1")


@dataclass(frozen=True, slots=True)
class Signer:
    """A keyless signer: the certificate's identity and its OIDC issuer."""

    issuer: str
    subjects: tuple[str, ...]


class _AnyIdentity:
    """An identity policy that accepts any signer.

    The caller checks the signer, as sigstore's policies lack patterns.
    """

    def verify(self, _certificate: x509.Certificate) -> None:
        return


def verified_signer(evidence: SignedPayload, trusted_root: str) -> Signer:
    """Verify a keyless signature and return its signer.

    The certificate chain, certificate transparency, log entry, time and signature are checked. ``trusted_root`` is the
    text of a ``trusted_root.json``, or empty for the public Sigstore instance.
    """
    try:
        from sigstore import errors, models  # noqa: PLC0415 - optional, and slow to load
    except ImportError as problem:
        raise UnavailableError(f"keyless verification needs sigstore: {how_to_install('sign')}") from problem
    try:
        bundle = models.Bundle.from_json(evidence.bundle or _bundle_of_annotations(evidence))
        if not evidence.bundle:
            # The tag form has the log's signed promise and no inclusion proof. cosign checks the promise alone; the
            # library
            # has no option for that. Should these names change, the empty proof refuses the signature.
            vars(bundle.log_entry)["_verify"] = bundle.log_entry._verify_set  # noqa: SLF001
        verifier, verified = _verifier(trusted_root), (None, evidence.payload)
        if evidence.payload_type is None:
            verifier.verify_artifact(evidence.payload, bundle, _AnyIdentity())
        else:
            verified = verifier.verify_dsse(bundle, _AnyIdentity())
        signer = _signer(bundle.signing_certificate)
    except (errors.Error, ValueError, x509.ExtensionNotFound) as problem:
        raise VerificationError(" ".join(str(problem).split())[:300]) from problem
    if verified != (evidence.payload_type, evidence.payload):
        raise VerificationError("the bundle can be read in two ways")
    return signer


class _Logged(msgspec.Struct, rename="camel"):
    body: bytes
    integrated_time: int
    log_index: int
    log_id: str = msgspec.field(name="logID")


class _Promise(msgspec.Struct, rename="pascal"):
    signed_entry_timestamp: bytes
    payload: _Logged


def _bundle_of_annotations(evidence: SignedPayload) -> bytes:
    certificate, promised = (
        evidence.annotations.get(f"dev.sigstore.cosign/{option}") for option in ("certificate", "bundle")
    )
    if not certificate or not promised:
        raise VerificationError("it has no certificate, or no entry in a transparency log")
    promise = decode(promised.encode(), _Promise, "log entry")
    logged, body = promise.payload, decode(promise.payload.body, dict[str, Any], "log entry")
    entry = {
        "logIndex": str(logged.log_index),
        "logId": {"keyId": bytes.fromhex(logged.log_id)},
        "kindVersion": {"kind": body.get("kind"), "version": body.get("apiVersion")},
        "integratedTime": str(logged.integrated_time),
        "inclusionPromise": {"signedEntryTimestamp": promise.signed_entry_timestamp},
        "inclusionProof": {
            "logIndex": "0",
            "rootHash": "",
            "treeSize": "1",
            "hashes": [],
            "checkpoint": {"envelope": ""},
        },
        "canonicalizedBody": logged.body,
    }
    leaf = x509.load_pem_x509_certificate(certificate.encode()).public_bytes(Encoding.DER)
    bundle: dict[str, Any] = {
        "mediaType": BUNDLE,
        "verificationMaterial": {"certificate": {"rawBytes": leaf}, "tlogEntries": [entry]},
    }
    if evidence.payload_type is None:
        bundle["messageSignature"] = {"signature": evidence.signatures[0]}
    else:
        signatures = [{"sig": signature} for signature in evidence.signatures]
        bundle["dsseEnvelope"] = {
            "payload": evidence.payload,
            "payloadType": evidence.payload_type,
            "signatures": signatures,
        }
    return msgspec.json.encode(bundle)


@functools.lru_cache(maxsize=8)
def _verifier(trusted_root: str) -> Any:
    from sigstore import models, verify  # noqa: PLC0415 - optional, and slow to load

    # The library's own offline mode would prefer whichever root it has once copied to the user's cache.
    content = trusted_root.encode() or resources.files("sigstore").joinpath(_PUBLIC_ROOT).read_bytes()
    with tempfile.NamedTemporaryFile(buffering=0) as file:  # the library reads roots from files only
        file.write(content)
        return verify.Verifier(trusted_root=models.TrustedRoot.from_file(file.name))


def _signer(certificate: x509.Certificate) -> Signer:
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    subjects = (*names.get_values_for_type(x509.RFC822Name), *names.get_values_for_type(x509.UniformResourceIdentifier))
    values = {
        extension.oid: extension.value.value
        for extension in certificate.extensions
        if isinstance(extension.value, x509.UnrecognizedExtension)
    }
    issuer = _der_content(values[_ISSUER]) if _ISSUER in values else values.get(_PLAIN_ISSUER, b"")
    return Signer(issuer.decode(), subjects)


def _der_content(value: bytes) -> bytes:
    """Return the content of a DER value, without its tag and length.

    A first length byte above 0x80 counts the length bytes that follow.
    """
    return value[2 + max(int.from_bytes(value[1:2]) - 0x80, 0) :]
