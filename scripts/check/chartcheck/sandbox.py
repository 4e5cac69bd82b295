"""A throwaway copy of this machine: its own network, mount and PID namespaces, and overlays over its file systems.

Charts create directories of the host, mostly in /var/lib, /var/log, /etc, /opt and /run, but also elsewhere. So the
whole root is an overlay, whose changes are kept in memory. /sys and /dev are the machine's own.
"""

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterable
from pathlib import Path

import msgspec

import sextant
from chartcheck.report import Problem, Result, Trial

PROGRAMS = ("setpriv", "unshare", "mount", "umount", "pivot_root", "ip")
_HOST_DIRECTORIES = ("/", "/usr", "/var/lib", "/var/log", "/etc", "/opt", "/run")
_SCRIPTS = Path(__file__).resolve().parent.parent
_UNSHARE = ("unshare", "--net", "--mount", "--pid", "--ipc", "--uts", "--kill-child", "--mount-proc")
_INIT = ("sh", "-c", 'trap : INT; "$@"; exit $?', "init")
"""Process 1 of the sandbox. A shell reaps orphans while it waits, and its exit kills every process that is left."""


def run_in_sandbox(trial: Trial) -> Result:
    """Check a chart in a new sandbox. Its processes end with this one, even if this one is killed."""
    with tempfile.TemporaryDirectory(prefix="chart-check-", dir=os.environ.get("TMPDIR") or "/var/tmp") as scratch:
        inside = (sys.executable, "-m", "chartcheck.trial", scratch, msgspec.json.encode(trial).decode())
        environment = {"PATH": os.environ["PATH"], "HOME": scratch, "LANG": "C.UTF-8"}
        environment["PYTHONPATH"] = os.pathsep.join((str(_SCRIPTS), str(Path(sextant.__file__).parent.parent)))
        command = ["setpriv", "--pdeathsig", "KILL", *_UNSHARE, *_INIT, *inside]
        with subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, env=environment, start_new_session=True
        ) as sandbox:
            try:
                output, _ = sandbox.communicate()
            except KeyboardInterrupt:
                os.killpg(sandbox.pid, signal.SIGINT)  # it stops the cluster, whose cgroups would stay otherwise
                sandbox.communicate()
                raise
    if sandbox.returncode:
        cause = f"it exited with code {sandbox.returncode}; see the standard error"
        return Result(trial.chart.name, problems=[Problem("check", "sandbox", cause)])
    return msgspec.json.decode(output, type=Result)


def enter(scratch: Path, trial: Trial) -> None:
    """Make the overlays this process's root. ``scratch`` stays on its disk, since a runtime cannot work on an overlay.

    Raises:
        CalledProcessError: the kernel refuses a mount.

    """
    if os.getppid() != 1:
        raise RuntimeError("not in a sandbox: run check_charts.py")
    layers, state = scratch / "layers", scratch / "state"
    root = layers / "root"
    layers.mkdir()
    state.mkdir()
    _run("mount", "-t", "tmpfs", "-o", "size=512m", "layers", layers)
    programs = (shutil.which("helm"), trial.busybox, sys.executable, sys.prefix, sextant.__file__, __file__)
    needed = (*_HOST_DIRECTORIES, *programs, trial.chart.path, trial.chart.values)
    for number, mount_point in enumerate(_mount_points(filter(None, needed))):
        upper, work, target = layers / f"upper{number}", layers / f"work{number}", root / mount_point.relative_to("/")
        for directory in (upper, work, target):
            directory.mkdir(parents=True, exist_ok=True)
        _run("mount", "-t", "overlay", "-o", f"lowerdir={mount_point},upperdir={upper},workdir={work}", "host", target)
    for source in (Path("/proc"), Path("/sys"), Path("/dev"), state):
        (target := root / source.relative_to("/")).mkdir(parents=True, exist_ok=True)
        _run("mount", "--rbind", source, target)
    os.chdir(root)
    Path(".old").mkdir()
    _run("pivot_root", ".", ".old")
    os.chdir("/")
    _run("umount", "--lazy", "/.old")
    _run("mount", "--make-rshared", "/")  # as under systemd: mountPropagation needs it
    _run("ip", "link", "set", "lo", "up")


def _mount_points(paths: Iterable[str]) -> list[Path]:
    """Return the mount points of the file systems that hold ``paths`` or lead to them, outermost first."""
    given = {variant for path in paths for variant in (Path(path), Path(path).resolve())}
    return sorted(
        {parent for path in given for parent in (path, *path.parents) if parent.is_dir() and parent.is_mount()}
    )


def _run(*command: str | Path) -> None:
    subprocess.run(command, check=True)
