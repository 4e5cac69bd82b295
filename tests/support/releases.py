"""The releases, taken from the history, for tests that today's code keeps its promises."""

import shutil
import subprocess
from collections.abc import Callable
from functools import cache
from pathlib import Path

import pytest

RELEASES = {"sixth": "e772ee7d9", "last": "a97d2dc8b"}
"""Role to commit: 0.4.0, which is too old for an upgrade while it runs, and the last release.

What the releases have stored is tested without running them; see ``recordings.py``.
"""


@pytest.fixture(scope="session")
def release_tree(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Path]:
    """A function from a release's role to its tree, which is extracted once."""
    return cache(lambda role: extract(RELEASES[role], tmp_path_factory))


@pytest.fixture(scope="session")
def sixth_release(release_tree: Callable[[str], Path]) -> Path:
    return release_tree("sixth")


@pytest.fixture(scope="session")
def last_release(release_tree: Callable[[str], Path]) -> Path:
    return release_tree("last")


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
