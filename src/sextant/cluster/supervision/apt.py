"""Installing Debian packages with apt-get, with progress and failures reported on standard error."""

import contextlib
import os
import subprocess
import tempfile
from pathlib import Path

from sextant.foundation._reporting import report_progress

DOWNLOAD_SECONDS = 600.0
PROGRESS_SECONDS = 15.0


def install(packages: list[str]) -> None:
    """Install packages, or say why not. Only downloads time out: killing dpkg would leave packages half installed."""
    command = ["install", "-y", "-q", "--no-install-recommends", *packages]
    is_fetched = _run(["update", "-q"], DOWNLOAD_SECONDS) and _run([*command, "--download-only"], DOWNLOAD_SECONDS)
    if not is_fetched or not _run(command, None):
        report_progress("going on without these packages")


def _run(arguments: list[str], timeout_seconds: float | None) -> bool:
    """Run apt-get, and return whether it succeeded. A step with no timeout is not killed on an interrupt either."""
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
            if not _wait(process, title, output.name, timeout_seconds):
                return False
        finally:
            if timeout_seconds is not None:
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


def _wait(process: subprocess.Popen[bytes], title: str, output: str, timeout_seconds: float | None) -> bool:
    """Return whether the process ended in time. Meanwhile, show the latest line of the file ``output`` at intervals."""
    seconds = 0.0
    while True:
        with contextlib.suppress(subprocess.TimeoutExpired):
            process.wait(PROGRESS_SECONDS)
            return True
        seconds += PROGRESS_SECONDS
        latest = _tail(output).rpartition("\n")[2].strip() or "no output yet"
        if timeout_seconds is not None and seconds >= timeout_seconds:
            report_progress(f"{title} was stopped after {seconds:.0f} s; check the network ({latest})")
            return False
        report_progress(f"{title} has run for {seconds:.0f} s: {latest}")


def _tail(path: str) -> str:
    return "\n".join(Path(path).read_text(errors="replace").strip().splitlines()[-3:])
