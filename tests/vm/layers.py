"""Root file systems as stacks of cached layers, built on the host, where programs run at full speed.

A layer is what a shell script changed in a chroot of the layers below it. Its folder is named by the hash of its
inputs and appears only when it is complete. Scripts run in mount and PID namespaces of their own, which end with the
tests' process, so neither a mount nor a process outlives it.
"""

import hashlib
import os
import platform
import re
import shutil
import subprocess
import sysconfig
import tempfile
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from sextant._shared.foundation.platform import locks
from tests.support import wheels
from tests.support.package_clients import copy_client_settings

CACHE = wheels.CACHE / "vm"
HOST_ARCHITECTURE = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())
KEPT_VERSIONS = 3
DIES_WITH_PARENT = ["setpriv", "--pdeathsig", "KILL"]
BASE_PACKAGES = "systemd,systemd-sysv,udev,dbus,kmod,python3,runc,nftables,iproute2,apparmor"
BINFMT = Path("/usr/lib/binfmt.d/qemu-aarch64.conf")
PYTHON = sysconfig.get_python_version()
"""Other machines get the Python version of the tests, so that a wheel compiled here fits them."""
CONDA = "micromamba create -q -y --always-copy --no-pyc --override-channels -c conda-forge"

_CONDA_PLATFORMS = {"amd64": "linux-64", "arm64": "linux-aarch64"}
_ENVIRONMENT = {"PATH": "/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root", "DEBIAN_FRONTEND": "noninteractive"}
# Since Linux 6.7 the handler is removed with the last mount of binfmt_misc. Under systemd it is registered already.
# QEMU's default processor authenticates pointers, which makes Debian 13's programs four times slower.
_EMULATE_ARM64 = f"""
export QEMU_CPU=cortex-a72
test -e /proc/sys/fs/binfmt_misc/register || mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
test -e /proc/sys/fs/binfmt_misc/qemu-aarch64 || cat {BINFMT} >/proc/sys/fs/binfmt_misc/register
"""
_CHROOT = """
mkdir merged work
mount -t overlay -o "lowerdir=$lower,upperdir=layer,workdir=work,index=off,metacopy=off" none merged
mount -t proc -o ro none merged/proc
mount -t tmpfs none merged/run
mkdir merged/run/cache && mount --bind "$cache" merged/run/cache
chroot merged bash -euo pipefail -c "$script"
"""
_WRITE_DISK = """
mkdir merged && mount -t overlay -o "lowerdir=$lower" none merged
cp merged/boot/vmlinuz-* vmlinuz && cp merged/boot/initrd.img-* initrd
mke2fs -q -t ext4 -E lazy_itable_init=0,assume_storage_prezeroed=1 -d merged disk.img 12G
"""


def python_installation(folder: str, architecture: str = HOST_ARCHITECTURE) -> str:
    """Return the host's command that puts conda-forge's Python and pip at ``/opt/python`` of the root in a folder.

    The folder is relative to the command's working directory. Debian's own Python is too old for Sextant.
    """
    prefixes = f'--prefix "$PWD/{folder}/opt/python" --relocate-prefix /opt/python'
    return f"{CONDA} --platform {_CONDA_PLATFORMS[architecture]} {prefixes} python={PYTHON} pip"


@dataclass(frozen=True)
class Root:
    """A root file system: its layers' folders, from the bottom to the top."""

    suite: str
    architecture: str
    layers: tuple[Path, ...] = ()

    @classmethod
    def bootstrap(cls, suite: str, architecture: str) -> Root:
        """Return a minimal Debian from debootstrap's default mirror."""
        script = f"debootstrap --variant=minbase --arch={architecture} --include={BASE_PACKAGES} {suite} layer"
        return cls(suite, architecture).extended_by_host("base", script)

    def extended(self, name: str, script: str, files: Mapping[str, bytes] | None = None) -> Root:
        """Return this root with one more layer: what ``script`` changes in it.

        The script has the host's network and package clients' settings, ``files`` below ``/input``, and in
        ``/run/cache`` a folder that is kept between builds. None of these becomes part of the layer.
        """
        files = files or {}

        def build(work: Path) -> None:
            for path, content in files.items():
                target = work / "host/input" / path
                target.parent.mkdir(parents=True, exist_ok=True)
                target.write_bytes(content)
            (work / "host").mkdir(exist_ok=True)
            (cache := CACHE / "tools").mkdir(exist_ok=True)
            variables = {"lower": f"host:{self.lowerdir}", "cache": str(cache), "script": script}
            self._run(_CHROOT, work, copy_client_settings(work / "host") | _ENVIRONMENT | variables)

        digests = [(path, hashlib.sha256(content).digest()) for path, content in sorted(files.items())]
        return self._with_layer(name, repr((script, digests)).encode(), build)

    def extended_by_host(self, name: str, script: str) -> Root:
        """Return this root with one more layer: what ``script`` writes below ``layer`` with the host's programs."""
        return self._with_layer(name, script.encode(), lambda work: self._run(script, work, dict(os.environ)))

    def merged(self, other: Root) -> Root:
        """Return this root with the further layers of ``other``, which must have changed other files than its own."""
        return replace(self, layers=tuple(dict.fromkeys((*self.layers, *other.layers))))

    def write_disk(self, folder: Path) -> None:
        """Write ``disk.img``, a sparse ext4 image of this root, and its ``vmlinuz`` and ``initrd`` into a folder."""
        self._run(_WRITE_DISK, folder, _ENVIRONMENT | {"lower": self.lowerdir})

    @property
    def lowerdir(self) -> str:
        """The layers as overlayfs takes them."""
        return ":".join(map(str, reversed(self.layers)))

    def _with_layer(self, name: str, inputs: bytes, build: Callable[[Path], None]) -> Root:
        versions = CACHE / f"{self.suite}-{self.architecture}-{name}"
        versions.mkdir(parents=True, exist_ok=True)
        layer = (
            versions / hashlib.sha256(repr([below.name for below in self.layers]).encode() + inputs).hexdigest()[:16]
        )
        with (versions / "lock").open("w") as lock:
            locks.lock(lock.fileno(), wait=True)
            if not layer.exists():
                _prune(versions)
                with tempfile.TemporaryDirectory(dir=versions, prefix="partial-") as work:
                    Path(work, "layer").mkdir()
                    build(Path(work))
                    Path(work, "layer").rename(layer)
            os.utime(layer)
        return replace(self, layers=(*self.layers, layer))

    def _run(self, script: str, folder: Path, environment: Mapping[str, str]) -> None:
        emulation = _EMULATE_ARM64 if self.architecture != HOST_ARCHITECTURE else ""
        namespaces = ["unshare", "--mount", "--pid", "--fork", "--kill-child"]
        done = subprocess.run(
            [*DIES_WITH_PARENT, *namespaces, "sh", "-ec", emulation + script],
            cwd=folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            umask=0o022,
            check=False,
        )
        assert done.returncode == 0, f"building in {folder} failed:\n{done.stdout.decode(errors='replace')[-5000:]}"


def _prune(versions: Path) -> None:
    """Make room for a new version of a layer: delete the least recently used ones, and what a killed build left."""
    complete = [path for path in versions.iterdir() if re.fullmatch("[0-9a-f]{16}", path.name)]
    for layer in sorted(complete, key=os.path.getmtime, reverse=True)[KEPT_VERSIONS - 1 :]:
        layer.rename(versions / f"partial-{layer.name}")
    for partial in versions.glob("partial-*"):
        shutil.rmtree(partial)
