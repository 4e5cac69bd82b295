"""What compiling costs when Sextant is installed, and what ``test`` and ``plan`` gain from it.

``first-test`` needs uv, a C compiler and the registries. It takes the manylinux wheel that ``make dist`` has left for
this Python. Every installation starts with empty caches, so the figures include downloads.
"""

import asyncio
import os
import shutil
import statistics
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import sextant
from bench import CHECKOUT, NotRecordedError, Peer, Result, Scenario
from bench._machine import CLOCK, scratch
from bench.tools.plan import fill, measured
from sextant._shared.foundation.native import code_form
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.wheels import copy_build_inputs

ROUNDS = 3
NODES = 100
_PURE = {"SEXTANT_NATIVE": "0", "SEXTANT_WEB_LIBRARIES": "0"}
_COMPILING = {"SEXTANT_NATIVE": "1", "SEXTANT_WEB_LIBRARIES": "1"}


def scenarios() -> list[Scenario]:
    compiling, pure = (Peer(name, lambda: sextant.__version__) for name in ("compiling Sextant", "pure Sextant"))
    return [
        Scenario("first-test", "from 'uv tool install' to the end of 'sextant test -- true'", first_test, (compiling,)),
        Scenario("forms", "seconds of 'test' and 'plan', compiled beside pure", forms, (pure,)),
    ]


def _environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith(("PYTHON", "SEXTANT_"))}


def _seconds_to_first_test(package: Path, settings: dict[str, str]) -> float:
    with scratch() as home:
        variables = _environment() | settings
        variables |= {name: str(home / name) for name in ("UV_TOOL_DIR", "UV_CACHE_DIR", "XDG_CACHE_HOME")}
        variables["UV_TOOL_BIN_DIR"] = str(home / "bin")
        began = CLOCK.monotonic()
        subprocess.run(["uv", "tool", "install", "-q", "--python", sys.executable, package], env=variables, check=True)
        subprocess.run([home / "bin/sextant", "test", "--", "true"], env=variables, check=True)
        return CLOCK.monotonic() - began


def _seconds_from_source(settings: dict[str, str]) -> float:
    with scratch() as source:
        copy_build_inputs(source)
        return _seconds_to_first_test(source, settings)


def first_test() -> Iterator[Result]:
    wheel = next(CHECKOUT.glob(f"dist/*-cp3{sys.version_info.minor}-manylinux*.whl"), None)
    if wheel is None:
        raise NotRecordedError(f"there is no wheel: run `SEXTANT_PYTHONS=3.{sys.version_info.minor} make dist`")
    compiling = _seconds_from_source(_COMPILING)
    how = f"empty caches; median of {ROUNDS}, beside one installation that compiles"
    seconds = statistics.median(_seconds_to_first_test(wheel, {}) for _ in range(ROUNDS))
    yield Result("install.wheel", seconds, "s", how, compiling, label="Installing the wheel, and a first test")
    seconds = statistics.median(_seconds_from_source(_PURE) for _ in range(ROUNDS))
    yield Result("install.pure", seconds, "s", how, compiling, label="Installing the pure form, and a first test")


def forms() -> list[Result]:
    if code_form() != "compiled":
        raise NotRecordedError("this scenario needs the compiled form: run `make bench NAME=install.forms`")
    package = Path(sextant.__file__).parent
    with scratch() as pure:
        shutil.copytree(package, pure / "sextant", ignore=shutil.ignore_patterns("*.so"))
        return asyncio.run(_compare_forms(package.parent, pure))


async def _compare_forms(compiled: Path, pure: Path) -> list[Result]:
    def compare(name: str, label: str, arguments: list[str], expected: str) -> Result:
        command = [sys.executable, "-m", "sextant", *arguments]
        commands = [["env", f"PYTHONPATH={form}", *command] for form in (compiled, pure)]
        _warm_up, *rounds = ([measured(one, expected) for one in commands] for _ in range(ROUNDS + 1))
        own, own_cpu, _ = statistics.median_low(figures for figures, _ in rounds)
        peer, peer_cpu, _ = statistics.median_low(figures for _, figures in rounds)
        return Result(f"install.{name}", own, "s", f"median of {ROUNDS}", peer, own_cpu, peer_cpu, label=label)

    async with Cluster(ClusterOptions((), scheduler=False, listen=True)) as cluster:
        await fill(cluster, NODES)
        rollout = f"kubectl create deployment web --image=web:1 --replicas={NODES * 3}"
        rollout += " && kubectl rollout status deployment/web --timeout=5m"
        test = ["test", f"--nodes={NODES}", "--", "sh", "-c", rollout]
        plan = ["plan", f"--kubeconfig={cluster.kubeconfig}", "--drain", "node-0"]
        cases = (
            ("test-empty", "`sextant test -- true`", ["test", "--", "true"], ""),
            ("test-rollout", f"A test that rolls out {NODES * 3} pods", test, "successfully rolled out"),
            ("plan-drain", f"The plan of a drain, {NODES} nodes", plan, "app-0"),
        )
        return [await asyncio.to_thread(compare, *case) for case in cases]
