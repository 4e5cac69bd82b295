"""What cannot be read is not taken for absent where that would drop a protection, an input or data."""

import errno
import os
from pathlib import Path

import pytest

from sextant._shared.foundation.config import ConfigError
from sextant._shared.images.building.dockerignore import DockerIgnore, find_ignore_file
from sextant._shared.images.building.recipe import dockerfile_of
from sextant._shared.images.building.tool_settings import tool_settings
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.registry.storage import Storage
from sextant._shared.images.remote.hosts import hosts_of
from sextant._systems.containers.runtime.system.records import RecordStore
from tests.support.registries import serving


def fail_for(monkeypatch, name):
    """Let the disk fail for each path called ``name``."""

    def failing(real):
        def call(path, *arguments, **options):
            if isinstance(path, str | Path) and Path(path).name == name:
                raise OSError(errno.EIO, "Input/output error")
            return real(path, *arguments, **options)

        return call

    for function in ("stat", "scandir"):
        monkeypatch.setattr(os, function, failing(getattr(os, function)))


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["disk", "link"])
async def test_the_registry_collects_no_blob_while_its_manifests_cannot_be_listed(tmp_path, monkeypatch, fault):
    async with serving(tmp_path) as served:
        digest = (await served.push("app:1")).digest
    with Storage(served.directory) as storage:
        if fault == "disk":
            fail_for(monkeypatch, "manifests")
        else:
            (served.directory / "repositories").rename(tmp_path / "away")
            (served.directory / "repositories").symlink_to(tmp_path / "disk")
        with pytest.raises(OSError, match=r"Input/output|is a link to"):
            storage.collect_garbage()
        assert storage.content.has(digest)


def test_the_runtime_does_not_forget_records_that_it_cannot_list(tmp_path, monkeypatch):
    store = RecordStore(tmp_path / "containers", is_durable=False)
    fail_for(monkeypatch, "containers")
    with pytest.raises(OSError, match="Input/output"):
        list(store.load())


def test_a_pull_does_not_bypass_mirrors_whose_settings_are_broken(tmp_path):
    (tmp_path / "a.example").mkdir()
    (tmp_path / "a.example/hosts.toml").write_text("server =")
    with pytest.raises(InvalidArgumentError, match=r"a\.example/hosts\.toml: "):
        hosts_of("a.example", [tmp_path], plain_http=False)


@pytest.mark.parametrize(("name", "tool"), [(".npmrc", "npm"), (".m2", "mvn")])
def test_a_build_does_not_fall_back_to_the_public_registry(tmp_path, name, tool):
    (tmp_path / name).symlink_to(tmp_path / "away")
    with pytest.raises(ConfigError, match="is a link to"):
        tool_settings(f"RUN {tool}", {"HOME": str(tmp_path)}, with_logins=False)


def test_a_broken_link_to_ignore_rules_lets_no_file_into_an_image(tmp_path):
    (tmp_path / ".dockerignore").symlink_to(tmp_path / "away")
    with pytest.raises(InvalidArgumentError, match="is a link to"):
        DockerIgnore.load(tmp_path)
    with pytest.raises(InvalidArgumentError, match="is a link to"):
        find_ignore_file(tmp_path, tmp_path / "Dockerfile")


def test_a_broken_link_to_a_recipe_does_not_make_the_dockerfile_count(tmp_path):
    (tmp_path / "image.yaml").symlink_to(tmp_path / "away")
    (tmp_path / "Dockerfile").touch()
    assert dockerfile_of(tmp_path) is None
