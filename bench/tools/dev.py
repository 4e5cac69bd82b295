"""The development loop: the time from saving a file to the new answer over HTTP, beside Tilt's live update.

The cluster and the measurement run in a network namespace of their own, which needs root.
"""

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

from bench import Result, Scenario
from bench._machine import CLOCK, scratch
from bench._peers import program
from bench.prometheus._servers import find_program
from bench.tools._dev_projects import BASE, GREETING, PROJECTS

EDITS = 7
PAUSE_SECONDS = 1.0
START_SECONDS, EDIT_SECONDS = 600.0, 90.0
SEXTANT = [sys.executable, "-m", "sextant"]
PORTS = {"sextant": 8101, "tilt": 8102}
SUMMARIES = {
    "python": "a Python service, synced and restarted",
    "node": "a Node service, synced and restarted",
    "node-watch": "a Node service under 'node --watch', synced (Tilt needs a step that overwrites the file in place)",
    "go": "a Go service, compiled by its Dockerfile (for Tilt, on the host), synced and restarted",
    "rebuild": "the Python service with --no-sync: buildah rebuilds the last layer, then a rolling update",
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


def time_edits(command: list[str], source: Path, port: int) -> list[float]:
    """Run a tool in the folder of ``source``, and return the seconds that each edit took after one for warming up."""
    original, seconds = source.read_text(), []
    with subprocess.Popen(command, cwd=source.parent, stdout=sys.stderr) as tool:
        try:
            await_answer(port, GREETING, tool, START_SECONDS)
            for number in range(EDITS + 1):
                time.sleep(PAUSE_SECONDS)
                began = CLOCK.monotonic()
                source.write_text(original.replace(GREETING, f"Edit {number} of {began}"))  # new to every build cache
                await_answer(port, f"Edit {number} of", tool, EDIT_SECONDS)
                seconds.append(CLOCK.monotonic() - began)
        finally:
            tool.terminate()
    return seconds[1:]


def measure(root: Path, name: str) -> dict[str, list[float]]:
    """Return each tool's times for the scenario ``name``. This runs inside the network namespace."""
    os.environ |= {"SEXTANT_DATA_DIR": str(root / "data"), "KUBECONFIG": str(root / "data/kubeconfig")}
    os.environ |= {"TILT_DEV_DIR": str(root / "tilt-state"), "TILT_DISABLE_ANALYTICS": "1"}
    os.environ |= {"DOCKER_HOST": f"unix://{root}/no-docker"}  # Tilt would look for the machine's daemon
    os.environ |= {"PYTHONPATH": os.pathsep.join(sys.path)}  # the tools run in other folders
    project = PROJECTS["python" if name == "rebuild" else name]
    commands = {"sextant": [*SEXTANT, "dev", "--no-install", "-n", "ours", *(["--no-sync"] * (name == "rebuild"))]}
    if name != "rebuild" and (tilt := find_program("tilt")):
        commands["tilt"] = [tilt, "up", "--stream", "--port=0"]
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    (root / "image.yaml").write_text(project.base_recipe())
    try:
        subprocess.run([*SEXTANT, "up", "--detach"], check=True, stdout=sys.stderr)
        subprocess.run([*SEXTANT, "image", "build", "--load", "-t", BASE, root], check=True, stdout=sys.stderr)
        seconds = {}
        for tool, command in commands.items():
            project.write(folder := root / tool / "shop", PORTS[tool])
            if tool == "tilt":
                project.add_tiltfile(folder)
            seconds[tool] = time_edits(command, folder / project.source, PORTS[tool])
        return seconds
    finally:
        subprocess.run([*SEXTANT, "down"], check=True, stdout=sys.stderr)


def run(name: str) -> Iterator[Result]:
    programs = ["buildah", "busybox", *(tool for tool in ("node", "go") if name.startswith(tool))]
    if os.geteuid() != 0 or not all(map(shutil.which, programs)):
        sys.exit(f"error: dev.{name} needs root, {', '.join(programs)}")
    with scratch() as root:
        command = ["unshare", "--net", sys.executable, "-m", "bench.tools.dev", str(root), name]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(done.stderr)
    seconds = json.loads(done.stdout)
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
    return [
        Scenario(name, f"from save to answer: {text}", partial(run, name), () if name == "rebuild" else tilt)
        for name, text in SUMMARIES.items()
    ]


if __name__ == "__main__":
    print(json.dumps(measure(Path(sys.argv[1]), sys.argv[2])))
