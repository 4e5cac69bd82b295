"""The releases, taken from the history, for tests that today's code keeps its promises."""

import shutil
import subprocess
from collections.abc import Callable
from functools import cache
from pathlib import Path

import pytest

RELEASES = {
    "first": "a68e1eb",
    "second": "0e09729",
    "third": "2acaf782",
    "fourth": "fb7e2890",
    "fifth": "89446eaf",
    "last": "e772ee7d9",
}
"""Role to commit, oldest first. At a release, the last one gets its ordinal, and the new one becomes the last."""


@pytest.fixture(scope="session")
def release_tree(tmp_path_factory: pytest.TempPathFactory) -> Callable[[str], Path]:
    """A function from a release's role to its tree, which is extracted once."""
    return cache(lambda role: extract(RELEASES[role], tmp_path_factory))


@pytest.fixture(scope="session")
def second_release(release_tree: Callable[[str], Path]) -> Path:
    return release_tree("second")


@pytest.fixture(scope="session")
def third_release(release_tree: Callable[[str], Path]) -> Path:
    return release_tree("third")


@pytest.fixture(scope="session")
def fourth_release(release_tree: Callable[[str], Path]) -> Path:
    return release_tree("fourth")


@pytest.fixture(scope="session")
def fifth_release(release_tree: Callable[[str], Path]) -> Path:
    return release_tree("fifth")


@pytest.fixture(scope="session")
def last_release(release_tree: Callable[[str], Path]) -> Path:
    return release_tree("last")


@pytest.fixture(scope="session", params=RELEASES)
def each_release(request: pytest.FixtureRequest, release_tree: Callable[[str], Path]) -> Path:
    """The tree of every release in turn."""
    return release_tree(request.param)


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
    if commit == RELEASES["first"]:
        adapt_to_todays_cryptography(tree)
    return tree


def adapt_to_todays_cryptography(tree: Path) -> None:
    """The library now refuses an empty list of names. The first release ignores mail addresses, so it gets one."""
    file = tree / "src/sextant/wire/tls.py"
    file.write_bytes(file.read_bytes().replace(b"AlternativeName([])", b'AlternativeName([x509.RFC822Name("a@b")])'))
