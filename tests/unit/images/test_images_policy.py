"""What a policy accepts, and each way in which an image must be refused."""

import contextlib
import json

import msgspec
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.images.artifacts import WASM_TYPES, fetch_artifact, push_artifact
from sextant._shared.images.errors import ImageError, InvalidArgumentError, VerificationError
from sextant._shared.images.oci.documents import to_base64
from sextant._shared.images.oci.manifest import Descriptor
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.images.policy.model import Pattern, load_policies, parse_policy
from sextant._shared.images.remote.repository import attachment_tag
from sextant._shared.images.signing import lookup
from sextant._shared.images.signing.attach import append_layer, attest, sign
from sextant._shared.images.signing.dsse import SIGNATURE, Statement, Subject, pre_authentication_encoding
from sextant._shared.images.signing.keys import PrivateKey
from tests.support.registries import BY_KEY, KEY, OTHER_KEY, policy, serving, sextant

PASS, FAIL = {"static": {"action": "pass"}}, {"static": {"action": "fail"}}
FORMS = pytest.mark.parametrize("form", ["referrers", "tag"])
ENVELOPE = msgspec.json.encode(Statement(subject=[Subject({"sha256": "0" * 64})], predicate_type=SIGNATURE).signed(KEY))


def test_the_signed_bytes_count_bytes():
    assert (
        pre_authentication_encoding("http://example.com/HelloWorld", b"hello world")
        == b"DSSEv1 29 http://example.com/HelloWorld 11 hello world"
    )
    assert pre_authentication_encoding("ü", b"") == "DSSEv1 2 ü 0 ".encode()


@pytest.mark.slow
@given(st.integers(0, len(ENVELOPE) - 1), st.binary(max_size=2))
def test_a_changed_envelope_is_refused_or_says_the_same(at, new):
    layer = Descriptor.of(lookup.ENVELOPE, b"")
    with contextlib.suppress(ImageError):
        changed = lookup.read_evidence(layer, ENVELOPE[:at] + new + ENVELOPE[at + 1 :])
        assert not changed.is_signed_by(KEY.public) or changed == lookup.read_evidence(layer, ENVELOPE)


@pytest.mark.slow
@FORMS
async def test_each_kind_of_key_passes_only_for_itself(served, form):
    for made in (
        ec.generate_private_key(ec.SECP384R1()),
        ed25519.Ed25519PrivateKey.generate(),
        rsa.generate_private_key(65537, 2048),
    ):
        image = await served.push(key=PrivateKey(made), form=form)
        verdict = await served.verify(image, policy({"key": {"data": PrivateKey(made).public.pem().decode()}}))
        assert len(verdict.statements) == 1
    with pytest.raises(VerificationError, match="made with another key"):
        await served.verify(image, policy(BY_KEY))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "suffix", "reason"),
    [
        ({}, b" ", "changed after signing"),
        ({"type": "other"}, b"", "critical.type"),
        ({"image": {"Docker-manifest-digest": "sha256:00"}}, b"", r"another image \(sha256:00"),
    ],
)
async def test_a_payload_must_be_unchanged_and_speak_of_this_image(served, change, suffix, reason):
    image = await served.push()
    critical = {"type": lookup.SIMPLE_SIGNING_TYPE, "image": {"docker-manifest-digest": image.digest}}
    payload = json.dumps({"critical": critical | change}).encode()
    layer = Descriptor.of(
        lookup.SIMPLE_SIGNING, payload + suffix, {lookup.SIGNATURE_ANNOTATION: to_base64(KEY.sign(payload))}
    )
    async with served.open(image) as repository:
        await append_layer(repository, attachment_tag(image.digest, ".sig"), layer, payload + suffix)
    with pytest.raises(VerificationError, match=reason):
        await served.verify(image, policy(BY_KEY))


@pytest.mark.slow
@FORMS
async def test_attestations_are_judged_by_subject_type_and_content(served, form):
    def asking(**more):
        return policy(BY_KEY | {"attestations": [{"predicateType": "slsaprovenance1", **more}]})

    image, other = await served.push(), await served.push(text="other")
    predicate = {"runDetails": {"builder": {"id": "urn:b"}}, "list": [{"a": 1, "b": 2}]}
    statement = Statement(
        subject=[Subject.of(image)], predicate_type="https://slsa.dev/provenance/v1", predicate=predicate
    )
    for one in (image, other):
        async with served.open(one) as repository:
            await attest(repository, await repository.resolve(), KEY, statement, form)
    assert (await served.verify(image, asking(builder="urn:b", require={"list": [{"a": 1}]}))).statements == [statement]
    for one, document, reason in [
        (image, policy(BY_KEY), "no signatures found"),
        (image, asking(builder="urn:c"), "builder.id is 'urn:b', expected 'urn:c'"),
        (image, asking(require={"list": [{"a": True}]}), "has no item like"),
        (image, asking(predicateType="cyclonedx"), "no attestations of type"),
        (other, asking(), "made for another image"),
    ]:
        with pytest.raises(VerificationError, match=reason):
            await served.verify(one, document)


async def test_all_policies_and_any_authority(served):
    image = await served.push(key=OTHER_KEY)
    assert (await served.verify(image, policy(BY_KEY, {"digests": [image.digest]}))).passed == ["p"]
    assert (await served.verify(image, policy(FAIL, exclude=[{"glob": "**/app"}]))).passed == []
    assert "another key" in (await served.verify(image, policy(BY_KEY, mode="warn"))).warnings[0]
    for refusing in (policy(FAIL, glob=f"**@{image.digest}"), policy({"digests": ["sha256:" + "0" * 64]})):
        for named in (image, parse_reference(f"{served.address}/app:1")):
            with pytest.raises(VerificationError, match="failed policy p"):
                await served.verify(named, policy(PASS, name="open"), refusing)


@pytest.mark.slow
@FORMS
async def test_an_image_that_is_attested_again_and_again_still_passes(served, form, monkeypatch):
    monkeypatch.setattr(lookup, "MAX_ATTACHMENTS", 2)
    image = await served.push(key=KEY, form=form)
    async with served.open(image) as repository:
        for build in range(5):
            statement = Statement(subject=[Subject.of(image)], predicate_type="urn:t", predicate={"build": build})
            await attest(repository, await repository.resolve(), KEY, statement, form)
    latest = policy(BY_KEY | {"attestations": [{"predicateType": "urn:t", "require": {"build": 4}}]}, name="q")
    assert (await served.verify(image, policy(BY_KEY), latest)).passed == ["p", "q"]


@pytest.mark.slow
async def test_a_broken_attachment_does_not_hide_a_good_one(served):
    image = await served.push(key=OTHER_KEY)
    async with served.open(image) as repository:
        (broken,) = await repository.referrers(image.digest)
    (served.directory / "blobs" / broken.digest.replace(":", "/")).write_bytes(b"{}")
    assert (await served.verify(await served.push(key=KEY), policy(BY_KEY))).passed == ["p"]


async def test_too_much_evidence_and_an_outage_refuse(tmp_path, monkeypatch):
    monkeypatch.setattr(lookup, "MAX_BYTES", 100)
    async with serving(tmp_path) as served:
        image = await served.push(key=KEY)
        with pytest.raises(VerificationError, match="more than 100 bytes"):
            await served.verify(image, policy(BY_KEY))
    with pytest.raises(VerificationError, match="does not answer"):
        await served.verify(image, policy(BY_KEY))


@pytest.mark.slow
async def test_an_artifact_is_verified_and_a_lie_in_any_part_is_noticed(served):
    (served.root / "m.wasm").write_bytes(b"\0asm 256")
    name = await sextant("image", "push", "--artifact-type=application/wasm", "m.wasm", f"{served.address}/m:1")
    policies = [parse_policy(policy(BY_KEY))]
    with pytest.raises(VerificationError, match="no signatures found"):
        await fetch_artifact(name, policies)
    async with served.open("m:1") as repository:
        await sign(repository, await repository.resolve(), KEY)
    found = await fetch_artifact(f"registry://{served.address}/m:1", policies, media_types=WASM_TYPES)
    assert (str(found.reference), found.data) == (name, b"\0asm 256")
    parts = [one for one in (served.directory / "blobs/sha256").iterdir() if one.read_bytes() != b"{}"]
    assert len(parts) == 4
    for file in parts:
        true = file.read_bytes()
        file.write_bytes(true[:-1] + b"!")
        with pytest.raises((ImageError, VerificationError), match=f"expected sha256:{file.name}"):
            await fetch_artifact(name, policies)
        file.write_bytes(true)


@pytest.mark.parametrize(
    ("glob", "name", "expected"),
    [
        ("example.com/*", "EXAMPLE.com:0443/app:1", True),
        ("example.com/*", "example.com/a/b", False),
        ("example.com/**", "example.com/a/b", True),
        ("example.com/**", "docker.io/example.com/app", False),
        ("example.com/**", "docker.io/library/example.com/app", False),
        ("example.com/**", "exampleXcom.org/app", False),
        ("index.docker.io/library/busybox*", "busybox", True),
        ("busybox", "registry-1.docker.io/library/busybox", True),
        ("docker.io/busybox", "docker.io/busybox", True),
        ("team/app", "docker.io/library/team/app", False),
        ("*/*", "example.com/app", False),
        ("localhost:5000**", "localhost:5000/app", True),
    ],
)
def test_globs(glob, name, expected):
    assert Pattern(glob).matches(parse_reference(name)) == expected


@pytest.mark.parametrize(
    ("document", "reason"),
    [
        (policy(), "length >= 1"),
        (policy({}), "exactly one of"),
        (policy(PASS, glob="example.com/app:1"), "names a tag"),
        (policy({"key": {"kms": "x"}}), r"unknown field `kms` - at `spec.authorities\[0\].key`"),
        (policy({"key": {"data": "x"}}), "no public key"),
        (policy(BY_KEY | {"ctlog": {}}), "only with keyless"),
        (policy({"keyless": {"identities": [{"subject": "x"}]}}), "one of issuer"),
        (policy({"keyless": {"identities": [{"subject": "x", "issuerRegExp": "("}]}}), "identities"),
    ],
)
def test_what_cannot_be_enforced_is_refused(document, reason, tmp_path):
    (tmp_path / "p.json").write_text(json.dumps({"items": [document]}), "utf-16")
    with pytest.raises(InvalidArgumentError, match=reason):
        load_policies(tmp_path / "p.json")


def test_an_empty_file_is_not_taken_for_no_policy(tmp_path):
    (file := tmp_path / "policy.yaml").write_text("# cut short\n")
    with pytest.raises(InvalidArgumentError, match="the file is empty"):
        load_policies(file)


async def test_an_artifact_that_fails_a_policy_that_only_warns_is_fetched_with_a_warning(served, caplog):
    async with served.open("m:1") as repository:
        await push_artifact(repository, b"module", WASM_TYPES[0])
    document = policy(FAIL)
    document["spec"]["mode"] = "warn"
    found = await fetch_artifact(f"{served.address}/m:1", [parse_policy(document)])
    (warning,) = found.verdict.warnings
    assert (found.data, warning in caplog.messages) == (b"module", True)
