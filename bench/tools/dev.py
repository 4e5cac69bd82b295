"""The development loop: the time from saving a file to the new answer over HTTP, beside Tilt's live update.

The cluster and the measurement run in a network namespace of their own, which needs root.
"""

import contextlib
import http.client
import json
import os
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from typing import NamedTuple

from bench import Result, Scenario
from bench._machine import CLOCK, scratch
from bench._peers import program
from bench.prometheus._servers import find_program
from bench.tools._dev_projects import BASE, GREETING, PROJECTS, Project
from tests.support.docker.buildkit import PROGRAMS as BUILDKIT

EDITS = 7
PAUSE_SECONDS = 1.0
AFTERMATH_SECONDS = 0.25
"""For so long after the new answer, a tool's CPU time still counts for the edit."""
FEW_FILES, MANY_FILES = 500, 50_000
START_SECONDS, EDIT_SECONDS = 600.0, 90.0
SEXTANT = [sys.executable, "-m", "sextant"]
DEV = [*SEXTANT, "dev", "--no-install"]
PORTS = {"sextant": 8101, "tilt": 8102}
SUMMARIES = {
    "python": "a Python service, synced and restarted",
    "node": "a Node service, synced and restarted",
    "node-watch": "a Node service under 'node --watch', synced (Tilt needs a step that overwrites the file in place)",
    "go": "a Go service, compiled by its Dockerfile (for Tilt, on the host), synced and restarted",
    "rebuild": "the Python service with --no-sync: BuildKit rebuilds the last layer, then a rolling update",
}
LABELS = {
    "python": "Python, restarted",
    "node": "Node, restarted",
    "node-watch": "Node under `node --watch`",
    "go": "Go, compiled by its Dockerfile (for Tilt, on the host)",
    "rebuild": "Python, with a new image and a rolling update",
}


def answer(port: int) -> str:
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
    try:
        connection.request("GET", "/")
        return connection.getresponse().read().decode()
    except OSError, http.client.HTTPException:  # the process is being restarted
        return ""
    finally:
        connection.close()


def await_answer(port: int, text: str, tool: subprocess.Popen[bytes], seconds: float) -> None:
    deadline = CLOCK.monotonic() + seconds
    while not answer(port).startswith(text):
        if tool.poll() is not None or CLOCK.monotonic() > deadline:
            raise TimeoutError(f"{text!r} was not served within {seconds:g} s")
        time.sleep(0.01)


class Edit(NamedTuple):
    """The time from saving a file to the new answer, and the CPU time that the tool's own process has spent."""

    seconds: float
    cpu_seconds: float


def cpu_seconds(pid: int) -> float:
    """Read the process's CPU clock, whose ID is what ``clock_getcpuclockid`` gives on Linux."""
    return time.clock_gettime(~pid << 3 | 2)


def time_edits(command: list[str], source: Path, port: int) -> list[Edit]:
    """Run a tool in the folder of ``source``, and return what each edit took after one for warming up."""
    original, edits = source.read_text(), []
    with subprocess.Popen(command, cwd=source.parent, stdout=sys.stderr) as tool:
        try:
            await_answer(port, GREETING, tool, START_SECONDS)
            for number in range(EDITS + 1):
                time.sleep(PAUSE_SECONDS)
                began, cpu_before = CLOCK.monotonic(), cpu_seconds(tool.pid)
                source.write_text(original.replace(GREETING, f"Edit {number} of {began}"))  # new to every build cache
                await_answer(port, f"Edit {number} of", tool, EDIT_SECONDS)
                seconds = CLOCK.monotonic() - began
                time.sleep(AFTERMATH_SECONDS)
                edits.append(Edit(seconds, cpu_seconds(tool.pid) - cpu_before))
        finally:
            tool.terminate()
    return edits[1:]


@contextlib.contextmanager
def cluster_with_base(root: Path, project: Project) -> Iterator[None]:
    """Run a cluster that has the project's base image. This runs inside the network namespace."""
    os.environ |= {"SEXTANT_DATA_DIR": str(root / "data"), "KUBECONFIG": str(root / "data/kubeconfig")}
    os.environ |= {"TILT_DEV_DIR": str(root / "tilt-state"), "TILT_DISABLE_ANALYTICS": "1"}
    os.environ |= {"DOCKER_HOST": f"unix://{root}/no-docker"}  # Tilt would look for the machine's daemon
    os.environ |= {"PYTHONPATH": os.pathsep.join(sys.path)}  # the tools run in other folders
    os.environ |= {"PATH": f"{os.environ['PATH']}{os.pathsep}{BUILDKIT}"}  # which the cluster would pull
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    (root / "image.yaml").write_text(project.base_recipe())
    try:
        subprocess.run([*SEXTANT, "up", "--detach"], check=True, stdout=sys.stderr)
        subprocess.run([*SEXTANT, "image", "build", "--load", "-t", BASE, root], check=True, stdout=sys.stderr)
        yield
    finally:
        subprocess.run([*SEXTANT, "down"], check=True, stdout=sys.stderr)


def measure_tools(root: Path, name: str) -> dict[str, list[Edit]]:
    """Return each tool's edits in the scenario ``name``."""
    project = PROJECTS["python" if name == "rebuild" else name]
    commands = {"sextant": [*DEV, "-n", "ours", *(["--no-sync"] * (name == "rebuild"))]}
    if name != "rebuild" and (tilt := find_program("tilt")):
        commands["tilt"] = [tilt, "up", "--stream", "--port=0"]
    edits = {}
    with cluster_with_base(root, project):
        for tool, command in commands.items():
            project.write(folder := root / tool / "shop", PORTS[tool])
            if tool == "tilt":
                project.add_tiltfile(folder)
            edits[tool] = time_edits(command, folder / project.source, PORTS[tool])
    return edits


def measure_sizes(root: Path) -> dict[str, list[Edit]]:
    """Return the edits of the Python service, by the number of other files in its image."""
    project = PROJECTS["python"]
    edits = {}
    with cluster_with_base(root, project):
        for count, port in zip((FEW_FILES, MANY_FILES), PORTS.values(), strict=True):
            project.write(folder := root / f"files-{count}" / "shop", port)
            project.add_files(folder, count)
            edits[str(count)] = time_edits([*DEV, "-n", f"files-{count}"], folder / project.source, port)
    return edits


def measured(name: str) -> dict[str, list[Edit]]:
    """Run the scenario ``name`` in a network namespace, and return its series of edits."""
    programs = ["buildah", "busybox", *(tool for tool in ("node", "go") if name.startswith(tool))]
    if os.geteuid() != 0 or not all(map(shutil.which, programs)) or not (BUILDKIT / "buildkitd").exists():
        sys.exit(f"error: dev.{name} needs root, {', '.join(programs)} and BuildKit: make peers")
    with scratch() as root:
        command = ["unshare", "--net", sys.executable, "-m", "bench.tools.dev", str(root), name]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(done.stderr)
    return {series: [Edit(*edit) for edit in edits] for series, edits in json.loads(done.stdout).items()}


def files() -> Iterator[Result]:
    edits = measured("files")
    few, many = (1000 * statistics.median(one.cpu_seconds for one in edits[str(n)]) for n in (FEW_FILES, MANY_FILES))
    how = f"median of {EDITS} edits of the Python service, whose Dockerfile copies all files; dev's own process"
    yield Result("dev.files.few", few, "ms", how, label=f"CPU time of an edit among {FEW_FILES:,} files")
    yield Result("dev.files.many", many, "ms", how, label=f"CPU time of an edit among {MANY_FILES:,} files")
    yield Result("dev.files.ratio", many / few, "times", how, label="The second over the first")


def run(name: str) -> Iterator[Result]:
    seconds = {tool: [edit.seconds for edit in edits] for tool, edits in measured(name).items()}
    ours, tilt = seconds["sextant"], seconds.get("tilt")
    peer = (
        "peer: Tilt's live update"
        if tilt
        else "no peer"
        if name == "rebuild"
        else "no tilt on the PATH (conda-forge has it)"
    )
    how = f"median of {EDITS} edits; {SUMMARIES[name]}; {peer}"
    label = f"From saving a file to the new answer: {LABELS[name]}"
    yield Result(
        f"dev.{name}", statistics.median(ours), "s", how, statistics.median(tilt) if tilt else None, label=label
    )
    yield Result(f"dev.{name}.best", min(ours), "s", "the quickest of them", min(tilt) if tilt else None)
    yield Result(f"dev.{name}.worst", max(ours), "s", "the slowest of them", max(tilt) if tilt else None)


def scenarios() -> list[Scenario]:
    tilt = (program("Tilt", find_program("tilt"), "version"),)
    edits = [
        Scenario(name, f"from save to answer: {text}", partial(run, name), () if name == "rebuild" else tilt)
        for name, text in SUMMARIES.items()
    ]
    return [*edits, Scenario("files", "the CPU time of an edit in a small and in a large folder", files)]


if __name__ == "__main__":
    directory, scenario = Path(sys.argv[1]), sys.argv[2]
    print(json.dumps(measure_sizes(directory) if scenario == "files" else measure_tools(directory, scenario)))
