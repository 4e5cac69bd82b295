"""Windows programs under Debian 13's Wine, with the checkout's pure wheel installed by Windows' own pip.

The root file system is a stack of cached layers (``tests.vm.layers``). A running machine has network, mount and PID
namespaces of its own, so it reaches only its loopback and nothing outlives it. What it writes to ``C:`` is discarded.
``D:`` is a folder of the host. There is no ``Z:``, through which Wine would show Linux's files.

``python -m tests.support.wine ARGUMENTS`` runs ``python ARGUMENTS`` there, in a copy of the checkout.
``D:`` is then the folder in ``SEXTANT_WINE_DRIVE``, or an empty one that is discarded.
"""

import os
import selectors
import shlex
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from tests.support.wheels import ROOT, copy_build_inputs
from tests.vm.layers import CACHE, CONDA, DIES_WITH_PARENT, HOST_ARCHITECTURE, PYTHON, Root
from tests.vm.profiles import SETUP

DRIVE_C, DRIVE_D = "/wine/drive_c", "/drive_d"
CHECKOUT = f"{DRIVE_C}/{ROOT.name}"

_VARIABLES = {
    "PATH": "/usr/sbin:/usr/bin",
    "HOME": "/root",
    "LANG": "C.UTF-8",  # for the names of files; Windows' code page is 1252
    "WINEPREFIX": "/wine",
    "WINEDEBUG": "-all",
    "WINEDLLOVERRIDES": "ucrtbase=n,b;mscoree,mshtml,winemenubuilder.exe,winedbg.exe=",
    "WINEPATH": r"C:\My Environment\Scripts;C:\Python\Library\bin;D:\Tools",
    "PYTHONPYCACHEPREFIX": r"C:\bytecode",
}
_WINE, _WINESERVER = "/usr/lib/wine/wine64", "/usr/lib/wine/wineserver64"
_BOOT = f"""
ip link set lo up
overlay() {{
  mkdir -p "$1.upper" "$1.work" "$3"
  mount -t overlay -o "lowerdir=$2,upperdir=$1.upper,workdir=$1.work,index=off,metacopy=off,volatile" none "$3"
}}
overlay root "$lower" root
overlay checkout "$checkout" {shlex.quote("root" + CHECKOUT)}
mount --mkdir --bind "$drive" root{DRIVE_D}
mount --mkdir --bind "$bytecode" root{DRIVE_C}/bytecode
mount -t proc none root/proc
mount -t tmpfs -o size=256m none root/tmp
mount -t sysfs -o ro none root/sys
ln -s {DRIVE_D} root/wine/dosdevices/d:
echo "127.0.0.1 localhost $(hostname)" >root/etc/hosts
: >root/etc/resolv.conf
rm root/usr/lib/*/wine/*/winewayland.so  # it reports the missing display on standard error
# Wine's services would keep the pipes of the first command open.
chroot root sh -ec '{_WINESERVER} --persistent; cd {DRIVE_C}; {_WINE} cmd /c exit' </dev/null >boot.log 2>&1
read -r pid_on_host _ </proc/self/stat
echo "$pid_on_host"
cat
"""


def why_no_wine() -> str:
    """Return why this host cannot build the root; "" if it can."""
    if os.geteuid() != 0 or HOST_ARCHITECTURE != "amd64":
        return "Wine's root is built as root on x86-64 Linux"
    missing = [name for name in ("debootstrap", "ip", "micromamba", "setpriv", "uv") if shutil.which(name) is None]
    return f"not installed: {', '.join(missing)}" if missing else ""


def _under_wine(*commands: str) -> str:
    """Return a layer's script that runs Windows commands without a network. Wine needs pipes as their streams."""
    lines = [f"cd {DRIVE_C}", *(f": | {_WINE} {command} 2>&1 | cat" for command in commands), f"{_WINESERVER} --wait"]
    variables = [f"{name}={value}" for name, value in _VARIABLES.items()]
    return shlex.join(["env", "-i", *variables, "unshare", "--net", "bash", "-eo", "pipefail", "-c", "\n".join(lines)])


def root_with_dependencies() -> Root:
    """Return Wine with Python and a virtual environment of the locked dependencies."""
    root = Root.bootstrap("trixie", "amd64")
    root = root.extended("wine", (SETUP / "functions.sh").read_text() + "apt_install wine wine64")
    root = root.extended("wine-prefix", f"mkdir -p {DRIVE_C}\n{_under_wine('wineboot --init')}")
    python = f'{CONDA} --platform win-64 --prefix "$PWD/layer{DRIVE_C}/Python" python={PYTHON} pip'
    root = root.extended_by_host("wine-python", python)
    environment = _under_wine(r"'C:\Python\python.exe' -m venv 'C:\My Environment'")
    root = root.extended("wine-environment", f"rm /wine/dosdevices/z:\n{environment}")
    dependencies = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["dependencies"]
    packages = f"""
        echo {shlex.quote((ROOT / "requirements.lock").read_text())} >lock.txt
        echo {shlex.quote((ROOT / "tests/portable-requirements.txt").read_text())} >tests.txt
        uv pip install -q --link-mode copy --python-platform windows --python-version {PYTHON} --only-binary :all: \
          --target 'layer{DRIVE_C}/My Environment/Lib/site-packages' --constraints lock.txt \
          --requirements tests.txt {shlex.join(dependencies)}"""
    return root.extended_by_host("wine-packages", packages)


def root_with_sextant() -> Root:
    """Return that root after ``pip install`` of the pure wheel, which also checks its dependencies for Windows."""
    with tempfile.TemporaryDirectory() as scratch:
        copy_build_inputs(Path(scratch))
        variables = os.environ | {"SEXTANT_NATIVE": "0", "SEXTANT_WEB_LIBRARIES": "0"}
        subprocess.run(
            [sys.executable, "-m", "hatchling", "build", "-t", "wheel"], cwd=scratch, env=variables, check=True
        )
        (wheel,) = Path(scratch).glob("dist/*-py3-none-any.whl")
        files = {wheel.name: wheel.read_bytes()}
    install = _under_wine(f"python -m pip install --no-index --no-compile {wheel.name}")
    # Python abandons a slow WMI query's thread, and under Wine can then hang. The module `platform` does without WMI.
    script = f"rm {DRIVE_C}/Python/DLLs/_wmi.pyd\ncp /input/*.whl {DRIVE_C}\n{install}"
    return root_with_dependencies().extended("wine-install", script, files)


@dataclass(frozen=True)
class Windows:
    """A running machine: its first process, its root as that process sees it, and the host's folder that is ``D:``."""

    pid: int
    root: Path
    drive: Path

    @property
    def network(self) -> list[str]:
        """The prefix that gives a Linux command the machine's loopback."""
        return ["nsenter", f"--target={self.pid}", "--net"]

    def command(self, *arguments: str, folder: str = DRIVE_D, variables: Mapping[str, str] | None = None) -> list[str]:
        """Return the host's command that runs a Windows program. Its three streams must be pipes."""
        assignments = [f"{name}={value}" for name, value in {**_VARIABLES, **(variables or {})}.items()]
        inside = [*self.network, "--mount", "--pid", "chroot", str(self.root)]
        return [*inside, "/usr/bin/env", "-i", f"--chdir={folder}", *assignments, _WINE, *arguments]

    def processes(self) -> dict[int, str]:
        """Return the command lines of the machine's living processes, as Linux knows them."""
        found = {}
        for entry in Path(f"/proc/{self.pid}/root{self.root}/proc").glob("[0-9]*"):
            try:
                found[int(entry.name)] = (entry / "cmdline").read_text().replace("\0", " ").strip()
            except FileNotFoundError, ProcessLookupError:
                continue
        return {pid: line for pid, line in found.items() if line}


@contextmanager
def running(root: Root, drive: Path, checkout: Path = ROOT) -> Iterator[Windows]:
    bytecode = CACHE / "tools" / "windows-bytecode"
    bytecode.mkdir(parents=True, exist_ok=True)
    folders = {"lower": root.lowerdir, "checkout": str(checkout), "drive": str(drive), "bytecode": str(bytecode)}
    namespaces = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child"]
    command = [*DIES_WITH_PARENT, *namespaces, "bash", "-ec", _BOOT]
    pipe = subprocess.PIPE
    with (
        tempfile.TemporaryDirectory(prefix="sextant-wine-", dir="/var/tmp") as scratch,
        subprocess.Popen(command, cwd=scratch, env=_VARIABLES | folders, stdin=pipe, stdout=pipe) as first,
    ):
        pid = first.stdout.readline()
        assert pid, f"Wine did not start: {[log.read_text() for log in Path(scratch).glob('boot.log')]}"
        yield Windows(int(pid), Path(scratch, "root"), drive)


def _has_output(process: subprocess.Popen) -> bool:
    """Wait until the output can be read or the process has ended, and return whether it can be read."""
    with selectors.DefaultSelector() as selector:
        selector.register(process.stdout, selectors.EVENT_READ)
        while process.poll() is None:
            if selector.select(1):
                return True
        return bool(selector.select(0))


def relay(command: list[str]) -> int:
    """Run a machine's command without input, copy its output to ours, and return its exit code.

    A process that it leaves behind may hold the pipe, and is not waited for.
    """
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
        process.stdin.close()
        while _has_output(process) and (output := process.stdout.read1()):
            sys.stdout.buffer.write(output)
            sys.stdout.flush()
    return process.returncode


if __name__ == "__main__":
    if reason := why_no_wine():
        sys.exit(reason)
    with (
        tempfile.TemporaryDirectory() as empty,
        running(root_with_sextant(), Path(os.environ.get("SEXTANT_WINE_DRIVE") or empty).resolve()) as windows,
    ):
        sys.exit(relay(windows.command("python", *sys.argv[1:], folder=CHECKOUT)))
