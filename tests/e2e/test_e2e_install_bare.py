"""README's first screen, word for word, and the same path from a wheel, with only Python, pip, make and curl.

The machine is a small Debian made for the test, with a network and processes of its own. What it downloads comes by the
ways that are set up here: variables and files of package clients are taken over.
"""

import fcntl
import hashlib
import itertools
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

import pytest
from playwright.async_api import expect

from tests.support.browsers import page_in_network
from tests.support.clusters import until
from tests.support.demos import ROOT, first_screen, later_screens, matches
from tests.support.package_clients import copy_client_settings
from tests.support.peers import peer
from tests.support.wheels import CACHE
from tests.vm.layers import python_installation

PACKAGES = "make,curl,ca-certificates"
PROGRAMS = ("debootstrap", "micromamba", "slirp4netns", "unshare", "chroot")
PATH = "/opt/python/bin:/usr/sbin:/usr/bin:/sbin:/bin"
CHECKOUT = "root/bücher/sextant"
MARKER = "@@@ next step @@@"
NO_BUILD_TOOLS = "if command -v cc gcc clang npm node; then exit 1; fi"
NEW_ENVIRONMENT = "python3 -m venv --without-pip /opt/venv"
INSTALL = "python3 -m pip --python /opt/venv/bin/python install -q"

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

FIRST_REQUEST = """
set -e; cd; export PATH=/opt/venv/bin:$PATH
trap 'sextant down' EXIT
ask() { for _ in $(seq 120); do curl -s --noproxy '*' "$1" | grep "$2" && return; sleep 0.5; done; }
sextant init shop && sextant dev --once --yes shop >printed
curl -sS --noproxy '*' "$(tail -n 1 printed)"
echo traces "$(ask 'http://127.0.0.1:16686/api/v1/traces?service=shop' trace_id)"
echo metric "$(ask 'http://127.0.0.1:9090/api/v1/query?query=visits_total' __name__)"
"""


def why_not() -> str:
    if sys.platform != "linux" or os.geteuid() != 0:
        return "needs root on Linux"
    missing = [name for name in PROGRAMS if shutil.which(name) is None]
    missing += [] if Path("/dev/net/tun").exists() else ["/dev/net/tun"]
    return f"not here: {', '.join(missing)}" if missing else ""


pytestmark = [pytest.mark.root, pytest.mark.long, pytest.mark.skipif(bool(why_not()), reason=why_not())]


def cached_debian() -> Path:
    """Return a minimal Debian with Python. It is made once a month, or when the packages to include have changed."""
    words = ["debootstrap", "--variant=minbase", f"--include={PACKAGES}", "bookworm"]
    add_python = python_installation("partial")
    digest = hashlib.sha256(f"{words} {add_python} {datetime.now(UTC):%Y-%m}".encode()).hexdigest()[:16]
    (folder := CACHE / "bare-debian").mkdir(parents=True, exist_ok=True)
    with (CACHE / "bare-debian.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (folder / digest).exists():
            shutil.rmtree(folder)
            # What debootstrap mounts ends with its namespace, also if it is killed.
            command = ["unshare", "--mount", *words, folder / "partial"]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            if done.returncode:
                pytest.skip(f"debootstrap cannot make a Debian here: {done.stdout[-300:]}{done.stderr[-300:]}")
            subprocess.run(["sh", "-c", add_python], cwd=folder, check=True)
            (folder / "partial").rename(folder / digest)
    return folder / digest


@pytest.fixture
def debian(tmp_path: Path) -> Iterator[Path]:
    """A Debian with the checkout in it."""
    root = tmp_path / "debian"
    subprocess.run(["cp", "-a", "--reflink=auto", cached_debian(), root], check=True)
    listed = subprocess.run(["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, text=True, check=True)
    for name in filter(None, listed.stdout.split("\0")):
        if (ROOT / name).is_file():
            target = root / CHECKOUT / name
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, target)
    yield root
    shutil.rmtree(root)


@contextmanager
def booted(debian: Path, script: list[str]) -> Iterator[subprocess.Popen[str]]:
    """Boot the Debian, and start the script's lines there."""
    (debian / "root/first-screen.sh").write_text("\n".join(["exec 2>&1 </dev/null", *script]))
    variables = copy_client_settings(debian) | {"PATH": PATH, "HOME": "/root"}
    machine = subprocess.Popen(
        ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "sh", "-ec", START, "sh", str(debian)],
        env=variables,
        stdout=subprocess.PIPE,
        text=True,
    )
    own = Path("/proc/self/ns/net").readlink()
    until(lambda: Path(f"/proc/{machine.pid}/ns/net").readlink() != own)
    network = subprocess.Popen(["slirp4netns", "--configure", "--mtu=65520", str(machine.pid), "tap0"])
    with machine, network:
        try:
            yield machine
        finally:
            machine.kill()
            network.terminate()


def run_inside(debian: Path, script: list[str]) -> tuple[int, str]:
    with booted(debian, script) as machine:
        output, _ = machine.communicate()
    return machine.returncode, output


def add_wheel(debian: Path) -> None:
    """Put the pure wheel into /opt, or the one that ``SEXTANT_BARE_WHEEL`` names."""
    if given := os.environ.get("SEXTANT_BARE_WHEEL"):
        shutil.copy(given, debian / "opt")
        return
    build = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", str(debian / "opt")]
    subprocess.run(build, cwd=ROOT, env=os.environ | {"SEXTANT_NATIVE": "0"}, check=True)


@pytest.mark.timeout(1500)
def test_the_first_screen_works_after_make_up_alone(debian: Path) -> None:
    readme = first_screen()
    steps = [f"echo; echo '{MARKER}'\n{step.command}" for step in readme.steps]
    script = [f"cd /{CHECKOUT}", "make up", *steps, f"echo; echo '{MARKER}'", "LC_ALL=C make down"]
    code, output = run_inside(debian, script)
    start, *seen, end = [part.strip("\n").split("\n") for part in output.split(MARKER)]
    assert "the cluster is ready at" in "\n".join(start), output
    assert len(seen) == len(readme.steps), output
    for step, lines in zip(readme.steps, seen, strict=True):
        assert matches(step.expected, lines), f"$ {step.command}\n" + "\n".join(lines)
    assert code == 0, "\n".join(end)


@pytest.mark.timeout(1500)
def test_a_wheel_takes_a_new_project_to_its_trace_and_metric_with_and_without_root(debian: Path) -> None:
    add_wheel(debian)
    shutil.rmtree(debian / CHECKOUT)
    (debian / "opt/first-request.sh").write_text(FIRST_REQUEST)
    script = [
        "set -e",
        NEW_ENVIRONMENT,
        f"{INSTALL} /opt/*.whl",
        "bash /opt/first-request.sh",
        f"echo '{MARKER}'",
        "apt-get update -qq",
        "apt-get install -y -qq --no-install-recommends uidmap slirp4netns >/dev/null",
        "useradd --create-home user",
        "mknod -m 666 /run/tun c 10 200 && mount --bind /run/tun /dev/net/tun",
        "setpriv --reuid=user --regid=user --clear-groups env HOME=/home/user bash /opt/first-request.sh",
    ]
    code, output = run_inside(debian, script)
    assert code == 0, output
    as_root, as_user = output.split(MARKER)
    assert "the node is rootless" in as_user
    for seen in (as_root, as_user):
        assert "\nHello from shop\n" in seen
        found = dict(line.split(" ", 1) for line in seen.splitlines() if line.startswith(("traces {", "metric {")))
        assert [trace["name"] for trace in json.loads(found["traces"])["traces"]] == ["GET /"], seen
        assert [sample["value"][1] for sample in json.loads(found["metric"])["data"]["result"]] == ["1"], seen


@pytest.mark.timeout(1500)
@pytest.mark.parametrize("source", ["wheel", "git"])
async def test_all_of_readme_works_and_the_console_draws_charts(debian: Path, source: str, tmp_path: Path) -> None:
    script = ["set -e", f"cd /{CHECKOUT}", NEW_ENVIRONMENT]
    if source == "wheel":
        add_wheel(debian)
        script += [NO_BUILD_TOOLS, f"{INSTALL} /opt/*.whl"]
    else:
        script += [
            "apt-get update -qq && apt-get install -y -qq --no-install-recommends git >/dev/null",
            "git init -q --separate-git-dir /opt/sextant.git && git add -A",
            "git -c user.name=test -c user.email=test@example.com commit -qm test",
            NO_BUILD_TOOLS,
            f"{INSTALL} git+file:///opt/sextant.git",
        ]
    shutil.copy(peer("kubectl"), debian / "usr/bin")
    steps = [*first_screen().steps, *later_screens().steps]
    script += ["rm -r src", "export PATH=/opt/venv/bin:$PATH", "trap 'sextant down' EXIT"]
    script += ["sextant up --detach --install", "set +e"]
    script += [f"echo; echo '{MARKER}'\n{step.command}" for step in steps]
    script += [f"echo; echo '{MARKER}'", "sextant console --print-url", "echo @@@ browse"]
    script += ["until [ -e /root/browsed ]; do sleep 0.2; done"]

    with booted(debian, script) as machine:
        try:
            output = "".join(itertools.takewhile(lambda line: line != "@@@ browse\n", machine.stdout))
            assert output.count(MARKER) == len(steps) + 1, output
            _, *seen, (link,) = [part.strip("\n").split("\n") for part in output.split(MARKER)]
            for step, lines in zip(steps, seen, strict=True):
                assert matches(step.expected, lines), f"$ {step.command}\n" + "\n".join(lines)
            network = SimpleNamespace(prefix=["nsenter", f"--target={machine.pid}", "--net"])
            async with page_in_network(network, tmp_path) as page:
                await page.goto(link.replace("/#", "/query#"))
                await page.get_by_label("PromQL expression").press_sequentially("vector(1)\n")
                await page.get_by_role("button", name="Graph").click()
                await expect(page.locator(".answer canvas")).to_have_count(1, timeout=90_000)
                await page.screenshot(path=tmp_path / "chart.png")
        finally:
            (debian / "root/browsed").touch()
            machine.communicate(timeout=300)
