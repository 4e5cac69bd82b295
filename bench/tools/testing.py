"""The start of ``sextant test``, and of envtest on Sextant and on the real etcd and kube-apiserver.

The envtest scenario needs Go and ``make peers``. Each figure is a median of rounds that follow one to warm up.
"""

import json
import os
import shlex
import statistics
import subprocess
import sys
from collections.abc import Iterator

from bench import Result, Scenario
from bench._machine import CLOCK, SCALE, cpu_of, peak_megabytes, scratch
from bench._peers import program
from bench.sweep._inputs import workload
from tests.support import explored
from tests.support.go_programs import built
from tests.support.peers import PEERS

ROUNDS = 5
WORKLOADS = int(2000 * SCALE)
SEXTANT_TEST = (sys.executable, "-m", "sextant", "test")
_ENVTEST_LABELS = {
    "command": "The whole of `sextant test --api-only -- true`, beside the originals' start by envtest",
    "api-only-start": "Start of envtest, with `--api-only`",
    "api-only-total": "A program that starts and stops envtest, with `--api-only`",
    "start": "Start of envtest, with controllers and a node",
    "total": "A program that starts and stops envtest, with controllers and a node",
}
_MODULE = "module start\n\ngo 1.27.0\n\nrequire sigs.k8s.io/controller-runtime v0.25.3\n"
_PROGRAM = """package main

import (
    "fmt"
    "time"

    "sigs.k8s.io/controller-runtime/pkg/envtest"
)

func main() {
    env, began := &envtest.Environment{}, time.Now()
    if _, err := env.Start(); err != nil {
        panic(err)
    }
    fmt.Println(time.Since(began).Seconds())
    if err := env.Stop(); err != nil {
        panic(err)
    }
}
"""


def scenarios() -> list[Scenario]:
    peers = tuple(program(name, str(PEERS / "bin" / name)) for name in ("kube-apiserver", "etcd"))
    return [
        Scenario("command", "seconds of 'sextant test -- true' with 1 and 100 nodes", command),
        Scenario("envtest", "seconds of envtest's start, against etcd and kube-apiserver", envtest, peers),
        Scenario("workloads", "memory and CPU time for thousands of Deployments with Services", workloads),
        Scenario("explore", "seconds to explore a scenario in which the controller makes 20 writes", explore),
    ]


def _timed(*argv: str, **variables: str) -> tuple[float, str]:
    """Return a command's wall time and output."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("TEST_ASSET", "USE_EXIST"))}
    began = CLOCK.monotonic()
    done = subprocess.run(argv, env=inherited | variables, check=True, stdout=subprocess.PIPE, text=True)
    return CLOCK.monotonic() - began, done.stdout


def command() -> Iterator[Result]:
    for nodes in (1, 100):
        prefix = (*SEXTANT_TEST, "--nodes", str(nodes), "--")
        if (ready := _timed(*prefix, "sextant", "get", "nodes")[1].split().count("Ready")) != nodes:
            raise RuntimeError(f"{ready} of {nodes} nodes were Ready")
        seconds = statistics.median(_timed(*prefix, "true")[0] for _ in range(ROUNDS))
        label = f"The whole of `sextant test --nodes {nodes} -- true`"
        yield Result(f"testing.nodes-{nodes}", seconds, "s", f"median of {ROUNDS}", label=label)


def workloads() -> Iterator[Result]:
    script = "sextant apply -f $0 >/dev/null; sextant test settle >&2; sextant get pods | grep -c Running; cat"
    items = [item for number in range(WORKLOADS) for item in workload(f"app-{number}")]
    with scratch() as directory:
        manifest = directory / "workloads.json"
        manifest.write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
        argv = (*SEXTANT_TEST, "--nodes", "30", "--", "sh", "-c", script, str(manifest))
        with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as cluster:
            assert cluster.stdout is not None
            running = int(cluster.stdout.readline())
            peak = peak_megabytes(cluster.pid)
            seconds = cpu_of(cluster.pid)
    if running != WORKLOADS:
        raise RuntimeError(f"{running} of {WORKLOADS} pods were running")
    subject = f"{WORKLOADS:,} Deployments with a Service each"
    how = "the cluster's process, with 30 nodes, until all pods run"
    yield Result("testing.workloads-memory", peak, "MB", how, label=f"Peak memory for {subject}")
    yield Result("testing.workloads-cpu", seconds, "CPU s", how, label=f"CPU time for {subject}")


def explore() -> Iterator[Result]:
    script = (sys.executable, "-I", explored.__file__)
    flags = ("--explore", "--controller", shlex.join([*script, "controller"]))
    # the controller makes four writes for each new object
    seconds, report = _timed(*SEXTANT_TEST, *flags, "--", *script, "scenario", "+a", "+b", "+c", "+d", "+e")
    how = f"one round, a small Python controller. {report.splitlines()[-1]}"
    yield Result("testing.explore", seconds, "s", how, label="Exploring the faults of a scenario with 20 writes")


def envtest() -> Iterator[Result]:
    if not all((PEERS / "bin" / name).exists() for name in ("etcd", "kube-apiserver")):
        sys.exit("error: this scenario needs etcd and kube-apiserver: make peers")
    with scratch() as directory:
        starter = str(built(_MODULE, _PROGRAM, directory))
    rounds = [_envtest_round(starter) for _ in range(ROUNDS + 1)][1:]
    for name, label in _ENVTEST_LABELS.items():
        own, peer = (statistics.median(seconds[name][side] for seconds in rounds) for side in (0, 1))
        yield Result(f"testing.envtest-{name}", own, "s", f"median of {ROUNDS}", peer, label=label)


def _envtest_round(starter: str) -> dict[str, tuple[float, float]]:
    """Return Sextant's and the originals' seconds for each figure."""
    peer_total, peer_start = _timed(starter, KUBEBUILDER_ASSETS=str(PEERS / "bin"))
    command_total, _ = _timed(*SEXTANT_TEST, "--api-only", "--", "true")
    seconds = {"command": (command_total, float(peer_start))}
    for prefix, flags in (("api-only-", ["--api-only"]), ("", [])):
        total, start = _timed(*SEXTANT_TEST, "--envtest", *flags, "--", starter)
        seconds[f"{prefix}start"] = float(start), float(peer_start)
        seconds[f"{prefix}total"] = total, peer_total
    return seconds
