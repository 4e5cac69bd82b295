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
    "sixth": "e772ee7d9",
    "last": "a97d2dc8b",
}
"""Role to commit, oldest first. At a release, the last one gets its ordinal, and the new one becomes the last."""
NEED_LINUX_CALLS = [RELEASES[role] for role in ("first", "second", "third")]
LINUX_CALLS = """

def _add_linux_calls():
    import ctypes, os, signal

    if hasattr(os, "pidfd_open") and hasattr(os, "RWF_DSYNC"):
        return
    syscall, plain_pwritev = ctypes.CDLL(None, use_errno=True).syscall, os.pwritev

    def call(*arguments):
        result = syscall(*map(ctypes.c_long, arguments))
        if result < 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
        return result

    def pwritev(descriptor, buffers, offset, flags=0):
        written = plain_pwritev(descriptor, buffers, offset)
        if flags & os.RWF_DSYNC:
            os.fdatasync(descriptor)
        return written

    os.RWF_DSYNC, os.pwritev = 2, pwritev
    os.pidfd_open = lambda pid, flags=0: call(434, pid, flags)
    signal.pidfd_send_signal = lambda pidfd, number: call(424, pidfd, number, 0, 0)


_add_linux_calls()
"""
"""Those releases need what conda-forge's and uv's Pythons lack, so this is appended to their ``__init__.py``."""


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
def sixth_release(release_tree: Callable[[str], Path]) -> Path:
    return release_tree("sixth")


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
    if commit in NEED_LINUX_CALLS:
        with (tree / "src/sextant/__init__.py").open("a") as package:
            package.write(LINUX_CALLS)
    return tree


def adapt_to_todays_cryptography(tree: Path) -> None:
    """The library now refuses an empty list of names. The first release ignores mail addresses, so it gets one."""
    file = tree / "src/sextant/wire/tls.py"
    file.write_bytes(file.read_bytes().replace(b"AlternativeName([])", b'AlternativeName([x509.RFC822Name("a@b")])'))
