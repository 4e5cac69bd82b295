"""References, manifests, configs and platforms."""

import orjson
import pytest
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.images.oci.manifest import (
    OCI_INDEX,
    OCI_MANIFEST,
    Descriptor,
    Index,
    Manifest,
    chain_ids,
    digest_of,
    parse_config,
    parse_manifest,
)
from sextant._shared.images.oci.platform import Platform, check_config, select
from sextant._shared.images.oci.reference import parse_reference
from sextant._systems.containers.runtime.errors import ImageError, InvalidArgumentError

DIGEST = "sha256:" + "a" * 64
OTHER = "sha256:" + "b" * 64


@pytest.mark.parametrize(
    ("text", "normal"),
    [
        ("busybox", "docker.io/library/busybox:latest"),
        ("busybox:1.36", "docker.io/library/busybox:1.36"),
        ("team/app", "docker.io/team/app:latest"),
        ("index.docker.io/busybox", "docker.io/library/busybox:latest"),
        ("localhost/app", "localhost/app:latest"),
        ("localhost:5000/app", "localhost:5000/app:latest"),
        ("host:5000/a/b/c:v1", "host:5000/a/b/c:v1"),
        ("example.com/a__b/c-d.e", "example.com/a__b/c-d.e:latest"),
        (f"busybox@{DIGEST}", f"docker.io/library/busybox@{DIGEST}"),
        (f"example.com/app:v1@{DIGEST}", f"example.com/app@{DIGEST}"),
        ("[::1]:5000/app", "[::1]:5000/app:latest"),
    ],
)
def test_references_have_one_normal_form(text: str, normal: str) -> None:
    assert str(parse_reference(text)) == normal
    assert str(parse_reference(normal)) == normal


@pytest.mark.parametrize(
    "text",
    [
        "",
        "UPPER",
        "a//b",
        "a/",
        ":tag",
        "app:",
        "app:" + "x" * 129,
        "app@sha256:12",
        f"app@{DIGEST}0",
        "a b",
        "-a",
        "a/../b",
        "host:5000/",
        "x" * 300,
    ],
)
def test_malformed_references_are_refused_by_name(text: str) -> None:
    with pytest.raises(InvalidArgumentError, match="invalid image reference"):
        parse_reference(text)


REFERENCE_PARTS = ["app", "docker.io/", "library/", "localhost", ":5000", ":v1", f"@{DIGEST}", *"/._-:@Aé \n"]


@given(st.lists(st.sampled_from(REFERENCE_PARTS), max_size=6).map("".join))
def test_any_accepted_reference_is_stable(text: str) -> None:
    try:
        parsed = parse_reference(text)
    except InvalidArgumentError:
        return
    assert str(parse_reference(str(parsed))) == str(parsed)


def descriptor(digest: str = DIGEST, **fields: object) -> dict[str, object]:
    return {"mediaType": "x", "digest": digest, "size": 3, **fields}


def test_indexes_and_manifests_are_told_apart() -> None:
    manifest = parse_manifest(orjson.dumps({"config": descriptor(), "layers": [descriptor(OTHER)]}), OCI_MANIFEST)
    assert isinstance(manifest, Manifest)
    assert manifest.layers[0].digest == OTHER
    index = parse_manifest(orjson.dumps({"manifests": [descriptor()]}), f"{OCI_INDEX}; charset=utf-8")
    assert isinstance(index, Index)


@pytest.mark.parametrize(
    ("document", "kind", "why"),
    [
        ({"manifests": [], "layers": []}, "", "ambiguous"),
        ({"mediaType": OCI_INDEX, "manifests": []}, OCI_MANIFEST, "differs from the content type"),
        ({"mediaType": OCI_MANIFEST, "manifests": []}, "", "neither"),
        ({"config": descriptor("sha256:zz"), "layers": []}, "", "is not sha256"),
        ({"config": descriptor(size=-1), "layers": []}, "", "not a size"),
        ({"config": descriptor(size=True), "layers": []}, "", "not a size"),
        ({"config": descriptor(), "layers": {}}, "", "must be a list"),
        ({}, "", "neither"),
        ([], "", "must be a JSON object"),
    ],
)
def test_confusing_manifests_are_refused(document: object, kind: str, why: str) -> None:
    with pytest.raises(ImageError, match=why):
        parse_manifest(orjson.dumps(document), kind)


def test_a_manifest_may_have_four_mebibytes() -> None:
    largest = orjson.dumps({"config": descriptor(), "layers": [descriptor(OTHER)]}).ljust(4 << 20)
    assert parse_manifest(largest, OCI_MANIFEST).layers[0].digest == OTHER
    with pytest.raises(ImageError, match="limit"):
        parse_manifest(largest + b" ", OCI_MANIFEST)


def test_chain_ids_follow_the_specification() -> None:
    assert chain_ids((DIGEST,)) == [DIGEST]
    assert chain_ids((DIGEST, OTHER)) == [DIGEST, digest_of(f"{DIGEST} {OTHER}".encode())]


def test_a_config_must_describe_each_layer() -> None:
    data = orjson.dumps({"rootfs": {"diff_ids": [DIGEST]}, "config": None})
    assert parse_config(data, 1).diff_ids == (DIGEST,)
    with pytest.raises(ImageError, match="1 diff_ids for 2 layers"):
        parse_config(data, 2)


def entry(os: str, architecture: str, variant: str = "", digest: str = DIGEST) -> Descriptor:
    return Descriptor(OCI_MANIFEST, digest, 1, {"os": os, "architecture": architecture, "variant": variant})


def test_a_386_image_serves_an_amd64_host_that_finds_no_better() -> None:
    host, old = Platform("linux", "amd64"), entry("linux", "386", digest=OTHER)
    assert select([old], host).digest == OTHER
    assert select([old, entry("linux", "amd64")], host).digest == DIGEST
    check_config("linux", "386", "", host)


def test_the_best_platform_wins() -> None:
    entries = [
        entry("unknown", "unknown"),
        entry("linux", "arm", "v6", OTHER),
        entry("linux", "arm", "v7"),
        entry("linux", "arm64", "", "sha256:" + "c" * 64),
    ]
    assert select(entries, Platform("linux", "arm", "v7")).digest == DIGEST
    assert select(entries, Platform("linux", "arm", "v6")).digest == OTHER
    assert select(entries, Platform("linux", "arm64", "v8")).digest == "sha256:" + "c" * 64
    with pytest.raises(ImageError, match="no match for platform linux/amd64 in manifest: it has linux/arm/v6"):
        select(entries, Platform("linux", "amd64"))
    with pytest.raises(ImageError, match="image is for windows/amd64"):
        check_config("windows", "amd64", "", Platform("linux", "amd64"))
