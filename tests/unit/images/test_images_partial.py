"""Archives that lack platforms, and bills that lack packages."""

import json
from dataclasses import replace

import pytest

from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import ImageError
from sextant._shared.images.local import LocalImage, load_image
from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from sextant._shared.images.oci.manifest import OCI_INDEX, Descriptor, write_index
from tests.support.registries import sextant

pytestmark = pytest.mark.slow


def archive(path, *layers):
    written = [write_layer({name: FileEntry(text.encode()) for name, text in files.items()}) for files in layers]
    write_archive(path, written, name="a", config={})
    return path


def test_the_platforms_that_an_archive_has_are_taken(tmp_path):
    def saved_without(*parts):
        whole.save(tmp_path / "saved.tar", "a", {part.digest for part in parts})
        return load_image(tmp_path / "saved.tar", ContentStore(tmp_path / "loaded"))

    content = ContentStore(tmp_path / "content")
    platforms = [{"os": "linux", "architecture": name} for name in ("amd64", "arm64", "s390x")]
    platforms.append({"os": "unknown", "architecture": "unknown"})
    images = [load_image(archive(tmp_path / "a.tar", {"a": str(one)}), content) for one in platforms]
    tops = [replace(image.top, platform=one) for image, one in zip(images, platforms, strict=True)]
    index = write_index(tops)
    whole = LocalImage(content, Descriptor(OCI_INDEX, content.put(index), len(index)))
    assert saved_without().top == whole.top
    assert saved_without(tops[0], images[2].parts()[1]).top == images[1].top
    two = saved_without(tops[0])
    assert two.content.read(two.top.digest) == write_index(tops[1:3])
    with pytest.raises(ImageError, match="it has no file"):
        saved_without(*tops[:3])


async def test_a_bill_names_the_release_and_what_it_could_not_read(tmp_path):
    files = {
        "usr/lib/os-release": 'ID=debian\r\nVERSION_ID="12"\r\n',
        "var/lib/dpkg/status": "Package: zlib\nVersion: 1\n",
        "srv/node_modules/.pnpm/b@2/node_modules/@a/b/package.json": '{"name": "@a/b", "version": "2"}',
        "usr/lib/node_modules/c/package.json": '{"name": "c", "version": "3"}',
        "usr/lib/node_modules/c/test/package.json": '{"name": "fixture", "version": "0"}',
        "srv/app.jar": "PK",
        "var/lib/rpm/rpmdb.sqlite": "SQLite",
    }
    image = archive(tmp_path / "a.tar", files)
    bill = json.loads(await sextant("image", "sbom", image))
    *packages, system = bill["components"]
    expected = ["pkg:deb/debian/zlib@1?distro=debian-12", "pkg:npm/%40a/b@2", "pkg:npm/c@3"]
    assert [one["purl"] for one in packages] == expected
    assert (system["type"], system["name"], system["version"]) == ("operating-system", "debian", "12")
    assert bill["compositions"][0]["aggregate"] == "incomplete"
    subject, *_, system = json.loads(await sextant("image", "sbom", "--format=spdx", image))["packages"]
    assert subject["comment"].endswith("srv/app.jar, var/lib/rpm/rpmdb.sqlite")
    assert (system["name"], system["versionInfo"]) == ("debian", "12")
    archive(image, files, {"srv/.wh.app.jar": "", "var/lib/.wh.rpm": ""})
    assert "compositions" not in json.loads(await sextant("image", "sbom", image))
