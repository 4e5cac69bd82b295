"""The builder is chosen by what a Dockerfile uses."""

from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sextant._shared.images.building import dockerfile_builders as builders
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.dockerfile import Dockerfile
from sextant._shared.images.building.features import unsupported_use
from sextant._shared.images.building.steps import BuildError
from sextant._shared.images.remote.access import Access


def dockerfile(line):
    return Dockerfile(Path("Dockerfile"), text=f"FROM scratch\nARG MODE=u+x\n{line}")


@pytest.fixture
def docker_version(monkeypatch):
    outcome = SimpleNamespace(code=0, out=b"Server: Docker Engine")
    monkeypatch.delenv("SEXTANT_BUILDER", raising=False)
    monkeypatch.setattr(builders, "find_program", str)
    monkeypatch.setattr(builders, "_version_of", lambda _: (1, 33))
    monkeypatch.setattr(builders, "run_program", AsyncMock(return_value=outcome))
    return outcome


@pytest.mark.parametrize(
    ("line", "last"),
    [
        ("ADD --checksum=sha256:0 https://a.example/b /", 32),
        ("COPY --exclude=*.md . /", 37),
        ("ADD https://a.example/b.git#v1 /b", 37),
        ("COPY --parents a/b /", 39),
        ("COPY --chmod=+x a /", 44),
        ("COPY --chmod=$MODE a /", 44),
        ("ADD git@a.example:b.git /b", 44),
    ],
)
def test_newer_syntax_is_named_with_its_line(line, last):
    assert unsupported_use(dockerfile(line), (1, last)).startswith(f"Dockerfile:3: buildah 1.{last} does not support")
    assert not unsupported_use(dockerfile(line), (1, last + 1))


@pytest.mark.parametrize(
    "line",
    [
        "COPY --chmod=0755 a.git /",
        "COPY --chmod=${OF_THE_BASE:-644} a /",
        "ADD https://a.example/b.git/archive.tar /",
        "RUN tar --exclude=a",
        "COPY --parents unused /\nFROM scratch",
    ],
)
def test_what_buildah_can_build_is_left_to_it(line):
    assert not unsupported_use(dockerfile(line), (1, 28))


async def test_docker_builds_only_what_buildah_cannot(docker_version):
    assert await builders.find_builder(dockerfile("COPY . /")) == "buildah"
    assert await builders.find_builder(dockerfile("COPY --exclude=a . /")) == "docker"
    docker_version.out = b"Server: Sextant"
    assert await builders.find_builder(dockerfile("COPY --exclude=a . /")) == "buildah"


async def test_without_docker_it_is_refused_before_the_build(docker_version, tmp_path):
    docker_version.code = 1
    cache = BuildCache(tmp_path / "cache", tmp_path / "runtime", Access(), pytest.fail)
    cache.root.mkdir(parents=True)
    with pytest.raises(BuildError, match=r"Dockerfile:3: .* a Git repository in ADD"):
        await builders.build_dockerfile(dockerfile("ADD https://a.example/b.git /b"), tmp_path, cache)


async def test_a_docker_that_leads_to_sextant_is_no_builder(docker_version, monkeypatch):
    docker_version.out = b"Server: Sextant"
    monkeypatch.setattr(builders, "_version_of", lambda _: (1, 23))
    assert await builders.find_builder() == "buildah"
    monkeypatch.setattr(builders, "find_program", lambda name: name if name == "docker" else "")
    assert await builders.find_builder() == ""
