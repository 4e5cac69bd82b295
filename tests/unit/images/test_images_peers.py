"""Both directions with the real cosign, skopeo and distribution."""

import asyncio
import json
import socket
import subprocess

import pytest

from sextant._shared.images.errors import VerificationError
from sextant._tools.testkit.ports import free_port
from tests.support.clusters import until
from tests.support.peers import peer
from tests.support.registries import BY_KEY, KEY, OTHER_KEY, Served, policy, sextant

pytestmark = [pytest.mark.ci, pytest.mark.slow, pytest.mark.timeout(300)]
FORMS = pytest.mark.parametrize(
    ("form", "flag"), [("referrers", "--new-bundle-format=true"), ("tag", "--new-bundle-format=false")]
)
SIGN = ("--key=cosign.key", "--yes", "--use-signing-config=false", "--tlog-upload=false")
VERIFY = ("--key=cosign.pub", "--insecure-ignore-tlog")
ATTEST = ("--type=slsaprovenance1", "--predicate=predicate.json")
PROVENANCE = {
    "buildDefinition": {"buildType": "urn:t", "externalParameters": {}},
    "runDetails": {"builder": {"id": "urn:b"}},
}


@FORMS
@pytest.mark.long(but_every=2)
async def test_what_cosign_signs_is_accepted(served, form, flag):
    peer("cosign")
    image, name = await served.push(), f"{served.address}/app:1"
    await sextant("image", "generate-key-pair")
    (served.root / "predicate.json").write_text(json.dumps(PROVENANCE))
    await served.run("cosign", "sign", *SIGN, flag, image)
    await served.run("cosign", "attest", *SIGN, flag, *ATTEST, image)
    async with served.open(image) as stored:
        assert len(await stored.referrers(image.digest)) == (2 if form == "referrers" else 0)
    assert await sextant("image", "verify", "--key=cosign.pub", name) == str(image)
    assert await sextant("image", "verify", "--key=cosign.pub", "--builder-id=urn:b", name) == str(image)
    with pytest.raises(VerificationError, match="made with another key"):
        await served.verify(image, policy(BY_KEY))
    await served.push(text="moved")
    with pytest.raises(VerificationError, match="no signatures found"):
        await sextant("image", "verify", "--key=cosign.pub", name)


@FORMS
@pytest.mark.long(but_every=2)
async def test_cosign_accepts_what_is_signed_here(served, form, flag):
    image = await served.push()
    await served.run("cosign", "generate-key-pair")
    (served.root / "predicate.json").write_text(json.dumps(PROVENANCE), "utf-8-sig")
    await sextant("image", "sign", "--key=cosign.key", "--form", form, image)
    assert image.digest in await served.run("cosign", "verify", *VERIFY, flag, image)
    await sextant("image", "attest", "--key=cosign.key", "--form", form, *ATTEST, image)
    assert "in-toto" in await served.run("cosign", "verify-attestation", *VERIFY, flag, ATTEST[0], image)
    (served.root / "cosign.pub").write_bytes(OTHER_KEY.public.pem())
    assert "no matching" in await served.run("cosign", "verify", *VERIFY, flag, image, succeeds=False)


async def test_skopeo_copies_in_out_and_across(served):
    image, at = await served.push(), f"docker://{served.address}"
    copy = ("skopeo", "--insecure-policy", "copy", "--src-tls-verify=false", "--dest-tls-verify=false")
    await served.run(*copy, "oci-archive:image.tar", f"{at}/a/b:oci")
    await served.run(*copy, "--format=v2s2", f"{at}/app:1", f"{at}/a/b:docker")
    await served.run(*copy, f"{at}/a/b:oci", "oci:layout:x")
    await served.run(*copy, f"{at}/a/b:docker", "docker-archive:saved.tar:x:1")
    assert (await sextant("image", "push", "layout", f"{served.address}/again")).endswith(image.digest)
    await sextant("image", "push", "saved.tar", f"{served.address}/a/b:saved")
    await served.run("skopeo", "delete", "--tls-verify=false", f"{at}/a/b:docker")
    seen = json.loads(await served.run("skopeo", "inspect", "--tls-verify=false", f"{at}/a/b:saved"))
    assert seen["RepoTags"] == ["oci", "saved"]


async def test_a_registry_without_the_referrers_api_takes_images_and_signatures(tmp_path):
    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    port = free_port()
    other = Served(f"127.0.0.1:{port}", tmp_path)
    settings = {
        "version": 0.1,
        "storage": {"filesystem": {"rootdirectory": str(other.directory)}},
        "http": {"addr": other.address},
    }
    (tmp_path / "config.yml").write_text(json.dumps(settings))
    with subprocess.Popen([peer("docker-registry"), "serve", tmp_path / "config.yml"]) as process:
        try:
            await asyncio.to_thread(until, listens, 60)
            await other.push(key=KEY)
            image = await other.push(key=OTHER_KEY)
            assert (await other.verify(image, policy(BY_KEY))).passed == ["p"]
        finally:
            process.kill()
