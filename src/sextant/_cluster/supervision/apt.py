"""Installing Debian packages with apt-get, with progress and failures reported on standard error."""

import contextlib
import os
import signal
import subprocess
import tempfile
from pathlib import Path

from sextant._shared.foundation.linux.processes import descendants
from sextant._shared.foundation.reporting import report_progress

DOWNLOAD_SECONDS = 600.0
"""How long a step may go on without writing anything, to a file or to its output."""
PROGRESS_SECONDS = 15.0


def install(packages: list[str]) -> None:
    """Install packages, or say why not. A step may take any time as long as it makes progress."""
    command = ["install", "-y", "-q", "--no-install-recommends", *packages]
    # The download fails if a package would have to go, so the installation is never reached then.
    is_fetched = _run(["update", "-q"]) and _run([*command, "--no-remove", "--download-only"])
    if not is_fetched or not _run(command, runs_dpkg=True):
        report_progress("going on without these packages")


def _run(arguments: list[str], *, runs_dpkg: bool = False) -> bool:
    """Run apt-get, and return whether it succeeded. An interrupt waits for dpkg."""
    title = f"apt-get {arguments[0]}"
    with (
        tempfile.NamedTemporaryFile() as output,
        tempfile.NamedTemporaryFile() as errors,
        subprocess.Popen(  # noqa: S603 - fixed words
            ["apt-get", *arguments],  # noqa: S607 - the system's own
            env={**os.environ, "DEBIAN_FRONTEND": "noninteractive"},
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=errors,
        ) as process,
    ):
        try:
            if not _wait(process, title, output.name, runs_dpkg=runs_dpkg):
                _kill_with_descendants(process)
                return False
        finally:
            if not runs_dpkg:
                process.kill()
            elif process.poll() is None:
                report_progress(f"waiting for {title}, so that no package stays half installed")
            process.wait()
        if process.returncode:
            report_progress(f"{title} failed: {_tail(errors.name) or f'exit code {process.returncode}'}")
        elif arguments[0] == "update" and (warnings := _tail(errors.name)):
            # apt-get update exits with 0 even if a mirror is unreachable.
            report_progress(f"{title}: {warnings}")
        return process.returncode == 0


def _wait(process: subprocess.Popen[bytes], title: str, output: str, *, runs_dpkg: bool) -> bool:
    """Return whether the process ended without stalling. Meanwhile, show the latest line of the file ``output``."""
    seconds = progressed_at = 0.0
    written = 0
    while True:
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(PROGRESS_SECONDS)
            return True
        seconds += PROGRESS_SECONDS
        latest = _tail(output).rpartition("\n")[2].strip() or "no output yet"
        written_before = written
        written = Path(output).stat().st_size + _bytes_written(process.pid)
        if written != written_before:
            progressed_at = seconds
        if seconds - progressed_at >= DOWNLOAD_SECONDS:
            advice = "run 'dpkg --configure -a'" if runs_dpkg else "check the network"
            report_progress(f"{title} was stopped after {DOWNLOAD_SECONDS:.0f} s without progress; {advice} ({latest})")
            return False
        report_progress(f"{title} has run for {seconds:.0f} s: {latest}")


def _bytes_written(pid: int) -> int:
    """Return what a process and its descendants have written. apt-get prints nothing during one large download."""
    total = 0
    for member in (pid, *descendants([pid])):
        with contextlib.suppress(OSError):  # it has just ended
            counters = dict(line.split(": ") for line in Path(f"/proc/{member}/io").read_text().splitlines())
            total += int(counters["wchar"])
    return total


def _kill_with_descendants(process: subprocess.Popen[bytes]) -> None:
    for pid in (process.pid, *descendants([process.pid])):
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    process.wait()


def _tail(path: str) -> str:
    return "\n".join(Path(path).read_text(errors="replace").strip().splitlines()[-3:])
