"""README's first screen, word for word, on a machine that has only python3, pip, make and curl.

The machine is a small Debian made for the test, with a network and processes of its own. What it downloads comes by the ways
that are set up here: variables and files of package clients are taken over.
"""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.clusters import until
from tests.support.demos import ROOT, demos, matches
from tests.support.effort import LONG, LONG_REASON
from tests.support.peers import PEERS

PACKAGES = "python3,python3-pip,make,curl,ca-certificates"
PROGRAMS = ("debootstrap", "slirp4netns", "unshare", "chroot")
CHECKOUT = "root/bücher/sextant"
MARKER = "@@@ next step @@@"
SET_UP = re.compile(r"PIP_\w+|\w+_PROXY|\w+_proxy|SSL_CERT_FILE|CURL_CA_BUNDLE|REQUESTS_CA_BUNDLE")

START = """
mount --make-rprivate / && mount --bind "$1" "$1" && cd "$1"
mount -t proc proc proc && mount --rbind /sys sys && mount --rbind /dev dev
mount -t tmpfs tmpfs run && mount -t tmpfs tmpfs tmp
ip link set lo up
until ip link show tap0 >/dev/null 2>&1; do sleep 0.1; done
mkdir -p former && pivot_root . former && umount -l /former
exec chroot . /bin/bash /root/first-screen.sh
"""
"""Containers' roots are changed by pivot_root, which a mere chroot forbids."""


def why_not() -> str:
    if not LONG:
        return LONG_REASON
    if sys.platform != "linux" or os.geteuid() != 0:
        return "needs root on Linux"
    missing = [name for name in PROGRAMS if shutil.which(name) is None]
    missing += [] if Path("/dev/net/tun").exists() else ["/dev/net/tun"]
    return f"not here: {', '.join(missing)}" if missing else ""


pytestmark = [pytest.mark.root, pytest.mark.slow, pytest.mark.skipif(bool(why_not()), reason=why_not())]


@pytest.fixture
def debian(tmp_path: Path) -> Iterator[Path]:
    """A Debian with the checkout in it. The folder ``bookworm`` of the peers is copied if it exists."""
    root = tmp_path / "debian"
    if (made := PEERS / "bookworm").is_dir():
        subprocess.run(["cp", "-a", "--reflink=auto", made, root], check=True)
    else:
        words = ["debootstrap", "--variant=minbase", f"--include={PACKAGES}", "bookworm", str(root)]
        done = subprocess.run(words, capture_output=True, text=True, check=False)
        if done.returncode:
            pytest.skip(f"debootstrap cannot make a Debian here: {done.stdout[-300:]}{done.stderr[-300:]}")
    listed = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, text=True, check=True)
    for name in filter(None, listed.stdout.split("\0")):
        if (ROOT / name).is_file():
            target = root / CHECKOUT / name
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, target)
    yield root
    shutil.rmtree(root)


def taken_over(root: Path) -> dict[str, str]:
    """The variables of package clients, and the files that they and the clients' own settings name."""
    variables = {name: value for name, value in os.environ.items() if SET_UP.fullmatch(name)}
    files = [Path("/etc/resolv.conf"), Path("/etc/pip.conf"), *Path("/etc/apt/apt.conf.d").glob("99*")]
    for file in (*files, *(Path(value) for value in variables.values() if value.startswith("/"))):
        if file.exists():
            target = root / file.relative_to("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            if file.is_dir():
                shutil.copytree(file, target, dirs_exist_ok=True)
            else:
                target.unlink(missing_ok=True)
                shutil.copy(file, target)
    return variables


@pytest.mark.timeout(1500)
def test_the_first_screen_works_after_make_up_alone(debian: Path) -> None:
    readme = next(demo for demo in demos() if demo.page == "README.md")
    steps = [f"echo; echo '{MARKER}'\n{step.command}" for step in readme.steps]
    script = [
        f"cd /{CHECKOUT}",
        "exec 2>&1 </dev/null",
        "make up",
        *steps,
        f"echo; echo '{MARKER}'",
        "LC_ALL=C make down",
    ]
    (debian / "root/first-screen.sh").write_text("\n".join(script))
    variables = taken_over(debian) | {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root"}
    machine = subprocess.Popen(
        ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "sh", "-ec", START, "sh", str(debian)],
        env=variables,
        stdout=subprocess.PIPE,
        text=True,
    )
    own = Path("/proc/self/ns/net").readlink()
    until(lambda: Path(f"/proc/{machine.pid}/ns/net").readlink() != own)
    network = subprocess.Popen(["slirp4netns", "--configure", "--mtu=65520", str(machine.pid), "tap0"])
    try:
        output, _ = machine.communicate()
    finally:
        machine.kill()
        network.terminate()
        network.wait()
    start, *seen, end = [part.strip("\n").split("\n") for part in output.split(MARKER)]
    assert "the cluster is ready at" in "\n".join(start), output
    assert len(seen) == len(readme.steps), output
    for step, lines in zip(readme.steps, seen, strict=True):
        assert matches(step.expected, lines), f"$ {step.command}\n" + "\n".join(lines)
    assert machine.returncode == 0, "\n".join(end)
