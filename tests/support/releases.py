"""The releases, taken from the history, for tests that today's code keeps its promises."""

import shutil
import subprocess
from pathlib import Path

import pytest

RELEASE = "a68e1eb"
LATEST_RELEASE = "0e09729"


@pytest.fixture(scope="session")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The first release's tree."""
    return extract(RELEASE, tmp_path_factory)


@pytest.fixture(scope="session")
def latest_release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The latest release's tree."""
    return extract(LATEST_RELEASE, tmp_path_factory)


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
