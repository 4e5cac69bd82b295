"""The releases, taken from the history, for tests that today's code keeps its promises."""

import shutil
import subprocess
from pathlib import Path

import pytest

RELEASES = {"first": "a68e1eb", "second": "0e09729", "last": "2acaf782"}
"""Role to commit. At a release, the last one gets its ordinal and a fixture, and the new one becomes the last."""


@pytest.fixture(scope="session")
def first_release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return extract(RELEASES["first"], tmp_path_factory)


@pytest.fixture(scope="session")
def second_release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return extract(RELEASES["second"], tmp_path_factory)


@pytest.fixture(scope="session")
def last_release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return extract(RELEASES["last"], tmp_path_factory)


@pytest.fixture(scope="session", params=RELEASES)
def each_release(request: pytest.FixtureRequest) -> Path:
    """The tree of every release in turn."""
    return request.getfixturevalue(f"{request.param}_release")


def extract(commit: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    if shutil.which("git") is None:
        pytest.skip("git is not installed")
    archive = subprocess.run(
        ["git", "archive", commit], cwd=Path(__file__).parents[2], capture_output=True, check=False
    )
    if archive.returncode:
        pytest.skip(f"this checkout has no commit {commit}")
    tree = tmp_path_factory.mktemp("release")
    subprocess.run(["tar", "-x", "-C", tree], input=archive.stdout, check=True)
    return tree
