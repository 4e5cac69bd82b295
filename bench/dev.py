"""The development loop: the time from saving a file to the new answer over HTTP.

The cluster and the measurement run in a network namespace of their own, which needs root.
"""

import http.client
import os
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlsplit

from bench import Result, Scenario
from bench._machine import scratch
from sextant.dev.scaffold import create_project
from sextant.foundation.clock import SystemClock

EDITS = 7
PAUSE_SECONDS = 2.0
PATIENCE_SECONDS = 180.0
SEXTANT = [sys.executable, "-m", "sextant"]
BASE = "sextant.local/python:1"
DOCKERFILE = f"""\
FROM {BASE}
RUN ["python3", "-c", "open('/dependencies', 'w').close()"]
WORKDIR /app
USER 65534
CMD ["python3", "-u", "app.py"]
COPY *.py ./
"""
CLOCK = SystemClock()


def answer(url: str) -> str:
    connection = http.client.HTTPConnection("127.0.0.1", urlsplit(url).port, timeout=5)
    try:
        connection.request("GET", "/")
        return connection.getresponse().read().decode()
    except (OSError, http.client.HTTPException):  # the process is being restarted
        return ""
    finally:
        connection.close()


def time_edits(source: Path, url: str) -> Iterator[float]:
    original = source.read_text()
    for number in range(EDITS):
        time.sleep(PAUSE_SECONDS)
        began = CLOCK.monotonic()
        source.write_text(original.replace("Hello from", f"Edit {number} of"))
        while not answer(url).startswith(f"Edit {number} of"):
            if CLOCK.monotonic() - began > PATIENCE_SECONDS:
                raise TimeoutError(f"edit {number} was not served within {PATIENCE_SECONDS:g} s")
            time.sleep(0.02)
        yield CLOCK.monotonic() - began


def measure(root: Path, way: str) -> None:
    """Print the seconds that each edit took. This runs inside the network namespace."""
    os.environ |= {"SEXTANT_DATA_DIR": str(root / "data"), "KUBECONFIG": str(root / "data/kubeconfig")}
    create_project(root / "shop")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    try:
        subprocess.run([*SEXTANT, "up", "--detach"], check=True, stdout=sys.stderr)
        if way == "rebuild":
            (root / "image.yaml").write_text("host: {python: []}")
            subprocess.run([*SEXTANT, "image", "build", "--load", "-t", BASE, root], check=True, stdout=sys.stderr)
            (root / "shop/Dockerfile").write_text(DOCKERFILE)
        command = [*SEXTANT, "dev", "--no-install", *(["--no-sync"] if way == "rebuild" else []), str(root / "shop")]
        with (root / "out").open("w") as out, subprocess.Popen(command, stdout=out) as dev:
            try:
                print(*time_edits(root / "shop/app.py", printed_url(root / "out")))
            finally:
                dev.terminate()
    finally:
        subprocess.run([*SEXTANT, "down"], check=True, stdout=sys.stderr)


def printed_url(output: Path) -> str:
    deadline = CLOCK.monotonic() + PATIENCE_SECONDS
    while CLOCK.monotonic() < deadline:
        if urls := [line for line in output.read_text().splitlines() if line.startswith("http://")]:
            return urls[0]
        time.sleep(0.1)
    raise TimeoutError("sextant dev printed no URL")


def run(way: str, what: str) -> Iterator[Result]:
    if os.geteuid() != 0 or (way == "rebuild" and not shutil.which("buildah")):
        sys.exit(f"error: dev.{way} needs root{' and buildah' if way == 'rebuild' else ''}")
    with scratch() as root:
        command = ["unshare", "--net", sys.executable, "-m", "bench.dev", str(root), way]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(done.stderr)
    seconds = [float(word) for word in done.stdout.split()]
    how = f"median of {EDITS} edits ({min(seconds):.2f} to {max(seconds):.2f} s); {what}"
    yield Result(f"dev.{way}", statistics.median(seconds), "s", how)


def scenarios() -> list[Scenario]:
    return [
        Scenario(
            "sync",
            "from saving a Python file to the new answer",
            lambda: run("sync", "the service of 'sextant init', synced and restarted"),
        ),
        Scenario(
            "rebuild",
            "the same through a Dockerfile's last layer and a rollout",
            lambda: run("rebuild", "buildah rebuilds the last layer, then a rolling update"),
        ),
    ]


if __name__ == "__main__":
    measure(Path(sys.argv[1]), sys.argv[2])
