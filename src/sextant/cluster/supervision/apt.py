"""Installing Debian packages with apt-get, with progress and failures reported on standard error."""

import itertools
import os
import subprocess
import tempfile
from pathlib import Path

import click

DOWNLOAD_SECONDS = 600.0
PROGRESS_SECONDS = 15.0


def install(packages: list[str]) -> None:
    """Install packages, or say why not. Only downloads time out: killing dpkg would leave packages half installed."""
    command = ["install", "-y", "-q", "--no-install-recommends", *packages]
    if _run(["update", "-q"], DOWNLOAD_SECONDS) and _run([*command, "--download-only"], DOWNLOAD_SECONDS):
        _run(command, None)


def _run(arguments: list[str], timeout_seconds: float | None) -> bool:
    """Run apt-get, and return whether it succeeded. While it runs, its latest line is shown at intervals."""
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
        for seconds in itertools.count(PROGRESS_SECONDS, PROGRESS_SECONDS):
            try:
                process.wait(PROGRESS_SECONDS)
                break
            except subprocess.TimeoutExpired:
                latest = _tail(output.name).rpartition("\n")[2].strip() or "no output yet"
            if timeout_seconds is not None and seconds >= timeout_seconds:
                process.kill()
                click.echo(f"{title} was stopped after {seconds:.0f} s; check the network ({latest})", err=True)
                return False
            click.echo(f"{title} has run for {seconds:.0f} s: {latest}", err=True)
        if process.returncode:
            click.echo(f"{title} failed: {_tail(errors.name)}", err=True)
        return process.returncode == 0


def _tail(path: str) -> str:
    return Path(path).read_text(errors="replace").strip()[-500:]
