"""Archives of images: all their names, and what is no archive."""

import io
import tarfile
from pathlib import Path

import orjson
import pytest

from sextant._shared.images.content import ContentStore
from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from sextant._shared.images.oci.platform import host_platform
from sextant._systems.containers.runtime.errors import InvalidArgumentError
from sextant._systems.containers.runtime.image.archive import import_archive

NAME = "docker.io/library/app:1"


def test_every_tag_that_docker_saved_is_kept(tmp_path: Path) -> None:
    """The index names an image once, the manifest beside it by all its tags."""
    archive = tmp_path / "app.tar"
    digest = write_archive(archive, [write_layer({"f": FileEntry(b"x")})], name=NAME, config={"Cmd": ["x"]})
    with tarfile.open(archive) as tar:
        files = {one.name: file.read() for one in tar if (file := tar.extractfile(one)) is not None}
    config = orjson.loads(files[f"blobs/sha256/{digest.removeprefix('sha256:')}"])["config"]["digest"]
    saved = [{"Config": f"blobs/sha256/{config.removeprefix('sha256:')}", "RepoTags": ["app:1", "app:2"], "Layers": []}]
    with tarfile.open(archive, "w") as tar:
        for name, data in {**files, "manifest.json": orjson.dumps(saved)}.items():
            info = tarfile.TarInfo(name)
            info.size = len(data)
            tar.addfile(info, io.BytesIO(data))
    ((found, names),) = import_archive(archive, ContentStore(tmp_path / "content"), host_platform())
    assert found == digest
    assert names == [NAME, f"docker.io/library/app@{digest}", "app:1", "app:2"]


@pytest.mark.parametrize("text", ["# A page\n" * 200, "", "short"])
def test_a_file_that_is_no_archive_is_told_so(tmp_path: Path, text: str) -> None:
    page = tmp_path / "README.md"
    page.write_text(text)
    with pytest.raises(InvalidArgumentError, match=r"README.md(: neither an OCI layout| is no image archive)"):
        import_archive(page, ContentStore(tmp_path / "content"), host_platform())
