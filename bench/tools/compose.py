"""``sextant compose`` on a running project, beside ``kubectl exec`` of ``true`` in the same container.

The cluster and the measurement run in a network namespace of their own, which needs root.
"""

import json
import os
import shutil
import statistics
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from bench import CHECKOUT, Result, Scenario
from bench._machine import CLOCK, scratch
from bench._peers import program
from bench.metrics._servers import find_program
from tests.support.clusters import IMAGE

ROUNDS = 7
SEXTANT = [sys.executable, "-m", "sextant"]
VERBS = {"exec": "exec web true", "run": "run --rm web true", "up": "up -d"}
PROJECT = f"""\
services:
  web: {{build: ., ports: ["8101:8080"], volumes: [".:/app"], depends_on: [db, cache]}}
  db: {{image: {IMAGE}, volumes: ["data:/data"]}}
  cache: {{image: {IMAGE}}}
volumes: {{data: {{}}}}
"""


def output_of(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True).stdout


def time_in_turns(commands: dict[str, list[str]]) -> dict[str, float]:
    """Return each command's median seconds, after a round for warming up."""
    seconds: dict[str, list[float]] = {name: [] for name in commands}
    for _ in range(ROUNDS + 1):
        for name, command in commands.items():
            began = CLOCK.monotonic()
            output_of(*command)
            seconds[name].append(CLOCK.monotonic() - began)
    return {name: statistics.median(times[1:]) for name, times in seconds.items()}


def measure(root: Path) -> dict[str, float]:
    """Start a cluster and the project, and time the commands. This runs inside the network namespace."""
    os.environ |= {"SEXTANT_DATA_DIR": str(root / "data"), "KUBECONFIG": str(root / "data/kubeconfig")}
    os.environ |= {"KUBECACHEDIR": str(root / "cache")}
    (folder := root / "shop").mkdir()
    (folder / "compose.yaml").write_text(PROJECT)
    (folder / "Dockerfile").write_text(f"FROM {IMAGE}\nWORKDIR /app\n")
    compose = [*SEXTANT, "compose", "--no-install", "--progress=quiet", f"--project-directory={folder}"]
    output_of("ip", "link", "set", "lo", "up")
    output_of(sys.executable, CHECKOUT / "examples/01-hello/build", root / "hello.tar")
    try:
        output_of(*SEXTANT, "up", "--detach")
        output_of(*SEXTANT, "image", "load", root / "hello.tar")
        output_of(*compose, "up", "-d")
        kubectl = ["kubectl", "--namespace=dev-shop"]
        pod = output_of(*kubectl, "get", "pods", "-l", "app.kubernetes.io/name=web", "-o", "name").strip()
        ours = {name: [*compose, *line.split()] for name, line in VERBS.items()}
        return time_in_turns({"kubectl": [*kubectl, "exec", pod, "--", "true"], **ours})
    finally:
        output_of(*SEXTANT, "down")


def run() -> Iterator[Result]:
    if os.geteuid() != 0 or not all(map(shutil.which, ("buildah", "busybox", "kubectl"))):
        sys.exit("error: compose.verbs needs root, buildah, busybox and kubectl")
    with scratch() as root:
        seconds = json.loads(output_of("unshare", "--net", sys.executable, "-m", "bench.tools.compose", root))
    for name, line in VERBS.items():
        how = f"three running services, the median of {ROUNDS}; the peer is 'kubectl exec POD -- true'"
        yield Result(f"compose.{name}", seconds[name], "s", how, seconds["kubectl"], label=f"`compose {line}`")


def scenarios() -> list[Scenario]:
    kubectl = program("kubectl", find_program("kubectl"), "version", "--client")
    return [Scenario("verbs", "exec, run --rm and an up -d that changes nothing", run, (kubectl,))]


if __name__ == "__main__":
    print(json.dumps(measure(Path(sys.argv[1]))))
