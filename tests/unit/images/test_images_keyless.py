"""Keyless signatures from a Sigstore that is minted here: an authority, a certificate log and a transparency log."""

import struct
from datetime import UTC, datetime, timedelta
from hashlib import sha256

import msgspec
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from sextant._shared.images.errors import VerificationError
from sextant._shared.images.oci.documents import to_base64
from sextant._shared.images.oci.manifest import Descriptor
from sextant._shared.images.remote.repository import attachment_tag
from sextant._shared.images.signing import keyless
from sextant._shared.images.signing.attach import append_layer, attach_bundle
from sextant._shared.images.signing.dsse import SIGNATURE, Statement, Subject
from sextant._shared.images.signing.keys import PrivateKey
from sextant._shared.images.signing.lookup import BUNDLE, SIGNATURE_ANNOTATION, SIMPLE_SIGNING, SIMPLE_SIGNING_TYPE
from tests.support.registries import OTHER_KEY, policy, sextant

pytestmark = pytest.mark.slow

pytest.importorskip("sigstore")
CA, CT, LOG, SIGNER = (PrivateKey.generate() for _ in range(4))
THEN = datetime(2025, 1, 1, tzinfo=UTC)
SUBJECT, ISSUER = "release@example.com", "https://login.example.com"
CA_NAME = x509.Name.from_rfc4514_string("CN=authority")


def encoded(document) -> bytes:
    return msgspec.json.encode(document, order="sorted")


def counted(data: bytes, width=2) -> bytes:
    return len(data).to_bytes(width) + data


def certificate(key, name, lifetime, *extensions):
    is_ca = key is CA
    builder = x509.CertificateBuilder(CA_NAME, name, key.public.key, 1 + is_ca, THEN, THEN + lifetime)
    for one in (
        x509.KeyUsage(not is_ca, False, False, False, False, is_ca, is_ca, False, False),
        x509.SubjectKeyIdentifier.from_public_key(key.public.key),
        x509.AuthorityKeyIdentifier.from_issuer_public_key(CA.public.key),
        *extensions,
    ):
        builder = builder.add_extension(
            one, isinstance(one, x509.KeyUsage | x509.BasicConstraints | x509.SubjectAlternativeName)
        )
    return builder.sign(CA.key, SHA256())


def signing_certificate(ct):
    parts = (
        *(SIGNER, x509.Name([]), timedelta(minutes=10)),
        x509.ExtendedKeyUsage([x509.ExtendedKeyUsageOID.CODE_SIGNING]),
        x509.SubjectAlternativeName([x509.RFC822Name(SUBJECT)]),
        x509.UnrecognizedExtension(x509.ObjectIdentifier("1.3.6.1.4.1.57264.1.1"), ISSUER.encode()),
        x509.UnrecognizedExtension(
            x509.ObjectIdentifier("1.3.6.1.4.1.57264.1.8"), b"\x0c" + counted(ISSUER.encode(), 1)
        ),
    )
    time = struct.pack("!Q", int(THEN.timestamp()) * 1000)
    signed = (
        b"\0\0"
        + time
        + b"\0\1"
        + CA.public.fingerprint
        + counted(certificate(*parts).tbs_certificate_bytes, 3)
        + b"\0\0"
    )
    stamp = b"\0" + ct.public.fingerprint + time + b"\0\0\4\3" + counted(ct.sign(signed))
    stamps = b"\4" + counted(counted(counted(stamp)), 1)
    return certificate(
        *parts, x509.UnrecognizedExtension(x509.ExtensionOID.PRECERT_SIGNED_CERTIFICATE_TIMESTAMPS, stamps)
    )


def trusted_root() -> str:
    valid = {"validFor": {"start": "2024-01-01T00:00:00Z"}}

    def log(key):
        raw = key.public.key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        public = {"rawBytes": raw, "keyDetails": "PKIX_ECDSA_P256_SHA_256", **valid}
        return [
            {
                "baseUrl": "https://log.invalid",
                "hashAlgorithm": "SHA2_256",
                "publicKey": public,
                "logId": {"keyId": key.public.fingerprint},
            }
        ]

    root = certificate(CA, CA_NAME, timedelta(days=3650), x509.BasicConstraints(True, None))
    chain = {"certificates": [{"rawBytes": root.public_bytes(Encoding.DER)}]}
    authority = {
        "subject": {"organization": "o", "commonName": "authority"},
        "uri": "https://ca.invalid",
        "certChain": chain,
        **valid,
    }
    kind = "application/vnd.dev.sigstore.trustedroot+json;version=0.1"
    return encoded(
        {
            "mediaType": kind,
            "tlogs": log(LOG),
            "ctlogs": log(CT),
            "certificateAuthorities": [authority],
            "timestampAuthorities": [],
        }
    ).decode()


async def sign_keyless(served, *, after=60, log=LOG, ct=CT, signer=SIGNER, logged=b""):
    image, leaf = await served.push(), signing_certificate(ct)
    envelope = Statement(subject=[Subject.of(image)], predicate_type=SIGNATURE).signed(signer)
    envelope.signatures[0].keyid = ""
    spec = {
        "envelopeHash": {"algorithm": "sha256", "value": sha256(encoded(envelope)).hexdigest()},
        "payloadHash": {"algorithm": "sha256", "value": sha256(logged or envelope.body).hexdigest()},
        "signatures": [{"signature": envelope.signatures[0].sig, "verifier": leaf.public_bytes(Encoding.PEM)}],
    }
    body, time = encoded({"apiVersion": "0.0.1", "kind": "dsse", "spec": spec}), int(THEN.timestamp()) + after
    root, log_id = sha256(b"\0" + body).digest(), log.public.fingerprint
    note = f"log.invalid - 1\n1\n{to_base64(root)}\n"
    checkpoint = f"{note}\n— log.invalid {to_base64(log_id[:4] + log.sign(note.encode()))}\n"
    promise = log.sign(encoded({"body": body, "integratedTime": time, "logID": log_id.hex(), "logIndex": 0}))
    entry = {
        "logIndex": "0",
        "logId": {"keyId": log_id},
        "kindVersion": {"kind": "dsse", "version": "0.0.1"},
        "integratedTime": str(time),
        "inclusionPromise": {"signedEntryTimestamp": promise},
        "inclusionProof": {
            "logIndex": "0",
            "rootHash": root,
            "treeSize": "1",
            "hashes": [],
            "checkpoint": {"envelope": checkpoint},
        },
        "canonicalizedBody": body,
    }
    material = {"certificate": {"rawBytes": leaf.public_bytes(Encoding.DER)}, "tlogEntries": [entry]}
    bundle = encoded({"mediaType": BUNDLE, "verificationMaterial": material, "dsseEnvelope": envelope})
    async with served.open(image) as repository:
        await attach_bundle(repository, await repository.resolve(), bundle, SIGNATURE)
    (served.root / "root.json").write_text(trusted_root())
    return image


async def sign_keyless_by_tag(served, *, after=60, log=LOG, ct=CT, signer=SIGNER, logged=b""):
    image, leaf = await served.push(), signing_certificate(ct).public_bytes(Encoding.PEM)
    payload = encoded({"critical": {"type": SIMPLE_SIGNING_TYPE, "image": {"docker-manifest-digest": image.digest}}})
    signature = to_base64(signer.sign(payload))
    spec = {
        "data": {"hash": {"algorithm": "sha256", "value": sha256(logged or payload).hexdigest()}},
        "signature": {"content": signature, "publicKey": {"content": leaf}},
    }
    body = encoded({"apiVersion": "0.0.1", "kind": "hashedrekord", "spec": spec})
    entry = {
        "body": body,
        "integratedTime": int(THEN.timestamp()) + after,
        "logID": LOG.public.fingerprint.hex(),
        "logIndex": 7,
    }
    annotations = {
        SIGNATURE_ANNOTATION: signature,
        "dev.sigstore.cosign/certificate": leaf.decode(),
        "dev.sigstore.cosign/bundle": encoded(
            {"SignedEntryTimestamp": log.sign(encoded(entry)), "Payload": entry}
        ).decode(),
    }
    async with served.open(image) as repository:
        await append_layer(
            repository,
            attachment_tag(image.digest, ".sig"),
            Descriptor.of(SIMPLE_SIGNING, payload, annotations),
            payload,
        )
    (served.root / "root.json").write_text(trusted_root())
    return image


FORMS = pytest.mark.parametrize("sign", [sign_keyless, sign_keyless_by_tag])
FLAGS = ("--trusted-root=root.json", "--certificate-identity", SUBJECT, "--certificate-oidc-issuer", ISSUER)


@FORMS
async def test_identity_and_issuer_decide(served, sign, monkeypatch):
    def trusting(**identity):
        return policy({"keyless": {"identities": [identity], "trustedRoot": trusted_root()}})

    await served.push(key=OTHER_KEY)
    image = await sign(served)
    assert await sextant("image", "verify", *FLAGS, image) == str(image)
    assert (await served.verify(image, trusting(issuer=ISSUER, subjectRegExp=r"@example\.com$"))).passed
    for wrong in (trusting(issuer=ISSUER, subject="x"), trusting(issuerRegExp="^x", subject=SUBJECT)):
        with pytest.raises(VerificationError, match=f"signed by {SUBJECT} of {ISSUER}, none of"):
            await served.verify(image, wrong)
    for variable in ("XDG_CACHE_HOME", "XDG_DATA_HOME"):
        monkeypatch.setenv(variable, str(served.root))
    with pytest.raises(VerificationError, match="chain"):
        await sextant("image", "verify", *FLAGS[1:], image)


@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        ({"after": 3600}, "expired|not valid at"),
        ({"log": OTHER_KEY}, "invalid log entry"),
        ({"ct": OTHER_KEY}, "SCT"),
        ({"signer": OTHER_KEY}, "invalid signature|Signature is invalid"),
        ({"logged": b"other"}, "payload hash does not match|inconsistent"),
    ],
)
@FORMS
async def test_each_fault_refuses(served, sign, fault, reason):
    image = await sign(served, **fault)
    with pytest.raises(VerificationError, match=reason):
        await sextant("image", "verify", *FLAGS, image)


@FORMS
async def test_cosign_accepts_the_same(served, sign):
    image = await sign(served)
    assert image.digest in await served.run("cosign", "verify", *FLAGS, image)


def test_the_public_root_is_the_librarys_and_not_a_cached_one(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    cached = tmp_path / "sigstore-python/tuf/https%3A%2F%2Ftuf-repo-cdn.sigstore.dev/trusted_root.json"
    cached.parent.mkdir(parents=True)
    cached.write_text("{}")
    assert keyless._verifier.__wrapped__("")._trusted_root.get_fulcio_certs()
