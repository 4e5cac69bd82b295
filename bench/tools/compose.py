"""``sextant compose`` beside Docker Compose on Docker. The two take turns, so that both meet the same machine."""

import asyncio
import json
import os
import re
import shlex
import statistics
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from bench import Result, Scenario
from bench._machine import CLOCK, scratch
from bench._peers import program
from bench.prometheus._servers import find_program
from sextant._cluster.systems import SYSTEMS
from tests.support.clusters import Result as Output
from tests.support.clusters import why_no_node
from tests.support.docker.buildkit import CLIENT, PLUGINS, PROGRAMS, docker
from tests.support.docker.compose.comparison import sextant_compose
from tests.support.docker.engines import DOCKERD, Engine, real_engine, running, sextant_on
from tests.support.docker.images import IMAGE

ROUNDS = 5
# A shell as PID 1 ignores SIGTERM without the trap, and both would wait for ten seconds.
SERVER = ["sh", "-c", "trap exit TERM; echo ready; httpd -p 8080 -h /opt; sleep 9999 & wait"]
PROJECT: dict[str, object] = {
    "services": {
        "web": {"build": ".", "command": SERVER, "ports": ["8101:8080"], "depends_on": ["db", "cache"]},
        "worker": {"image": IMAGE, "command": SERVER, "depends_on": ["db"]},
        "db": {"image": IMAGE, "command": SERVER, "volumes": ["data:/data"]},
        "cache": {"image": IMAGE, "command": SERVER},
    },
    "volumes": {"data": {}},
}
REBUILD = "up -d --build"
BUILDKIT_STEP = re.compile(r"#\d+ \[.*\] COPY version")
CLASSIC_STEP = re.compile(r"Step \d+/\d+ : COPY version")
# One round, in its order: the name of the result, the command, and its label.
STEPS = (
    ("up", "up -d", "`up -d`"),
    ("unchanged", "up -d", "`up -d`, unchanged"),
    ("ps", "ps", "`ps`"),
    ("logs", "logs", "`logs`"),
    ("exec", "exec -T web true", "`exec`"),
    ("run", "run --rm -T web true", "`run --rm`"),
    ("restart", "restart", "`restart`"),
    ("rebuild", REBUILD, "`up -d --build` after an edit"),
    ("down", "down", "`down`"),
)
IDLE_SERVICES = 20
CHECK_SECONDS = 5
SETTLING_SECONDS, IDLE_SECONDS = 20, 60

Compose = Callable[..., Output]


def whole_cluster() -> AbstractContextManager[Engine]:
    """Return Sextant's engine with the systems that ``sextant compose`` starts by itself."""
    systems = ",".join(system.name for system in SYSTEMS if not system.is_optional)
    return running(partial(sextant_on, systems=systems, more_programs=PROGRAMS))


def docker_compose(engine: Engine, folder: Path, *words: str, **variables: str) -> Output:
    """Run Docker's Compose as a plug-in of the current client, so that it can build with dockerd's BuildKit."""
    return docker(engine, shlex.join(["compose", *words]), folder, **variables)


@dataclass
class Project:
    """A folder with a Compose file, and the engine that runs it."""

    engine: Engine
    compose: Compose
    folder: Path

    def write(self, definition: dict[str, object]) -> None:
        self.folder.mkdir(parents=True)
        (self.folder / "compose.yaml").write_text(json.dumps(definition))
        (self.folder / "Dockerfile").write_text(f"FROM {IMAGE}\nCOPY version /version\n")
        self.edit(0)

    def edit(self, version: int) -> None:
        (self.folder / "version").write_text(str(version))

    def run(self, line: str) -> str:
        done = self.compose(self.engine, self.folder, *line.split())
        if done.code:
            raise RuntimeError(f"compose {line} failed: {done.err}")
        return done.out

    def milliseconds(self, line: str) -> float:
        began = CLOCK.monotonic()
        self.run(line)
        return (CLOCK.monotonic() - began) * 1000

    def time_rebuild(self, version: int, step: re.Pattern[str] = BUILDKIT_STEP, **variables: str) -> float:
        """Return the milliseconds of a rebuild, whose output shows by a ``step`` that the right builder has run."""
        self.edit(version)
        began = CLOCK.monotonic()
        done = self.compose(self.engine, self.folder, *REBUILD.split(), **variables)
        elapsed = (CLOCK.monotonic() - began) * 1000
        if done.code or not step.search(done.out + done.err):
            raise RuntimeError(f"the expected builder has not built the image: {done.out}{done.err}")
        if self.run("exec -T web cat /version") != str(version):
            raise RuntimeError("the edit has not reached the container")
        return elapsed


def require_engines() -> None:
    if reason := why_no_node():
        sys.exit(f"error: this scenario runs containers: {reason}")
    if not all(map(Path.exists, (DOCKERD, CLIENT, *PLUGINS, PROGRAMS / "buildkitd"))):
        sys.exit("error: this scenario needs Docker, Compose and BuildKit: make peers")


def verbs() -> Iterator[Result]:
    require_engines()
    times: dict[str, list[list[float]]] = defaultdict(list)
    with scratch() as root, whole_cluster() as ours, real_engine() as theirs:
        both = [Project(ours, sextant_compose, root / "a/shop"), Project(theirs, docker_compose, root / "b/shop")]
        for project in both:
            project.write(PROJECT)
        for version in range(1, ROUNDS + 2):
            for name, line, _ in STEPS:
                if line == REBUILD:
                    times[name].append([project.time_rebuild(version) for project in both])
                    times[name][-1].append(both[1].time_rebuild(-version, CLASSIC_STEP, DOCKER_BUILDKIT="0"))
                else:
                    times[name].append([project.milliseconds(line) for project in both])
    how = f"four BusyBox services, one of them built; median of {ROUNDS} after one more"
    for name, line, label in STEPS:
        own, *peers = map(statistics.median, zip(*times[name][1:], strict=True))
        builders = "; the quicker of Docker's BuildKit ({:.0f} ms) and its classic builder ({:.0f} ms)"
        details = builders.format(*peers) if line == REBUILD else ""
        yield Result(f"compose.{name}", own, "ms", how + details, min(peers), label=label)


def busy_seconds() -> float:
    """Return the whole machine's CPU time so far, which includes that of short-lived processes."""
    user, nice, system, _idle, _waiting, interrupts, soft_interrupts = Path("/proc/stat").read_text().split()[1:8]
    return sum(map(int, (user, nice, system, interrupts, soft_interrupts))) / os.sysconf("SC_CLK_TCK")


def idle_percent(start_engine: Callable[[], AbstractContextManager[Engine]], compose: Compose) -> float:
    check = {"test": "wget -q -O /dev/null http://127.0.0.1:8080/name", "interval": f"{CHECK_SECONDS}s"}
    service = {"image": IMAGE, "command": SERVER, "healthcheck": check}
    with scratch() as root, start_engine() as engine:
        project = Project(engine, compose, root / "idle")
        project.write({"services": {f"s{number}": service for number in range(IDLE_SERVICES)}})
        project.run("up -d --wait")
        asyncio.run(CLOCK.sleep(SETTLING_SECONDS))
        before = busy_seconds()
        asyncio.run(CLOCK.sleep(IDLE_SECONDS))
        percent = 100 * (busy_seconds() - before) / IDLE_SECONDS
        project.run("down")
    return percent


def idle() -> Iterator[Result]:
    require_engines()
    ours, peer = idle_percent(whole_cluster, sextant_compose), idle_percent(real_engine, docker_compose)
    label = f"CPU time of {IDLE_SERVICES} idle services, each with a health check every {CHECK_SECONDS} s"
    how = f"the whole machine's over {IDLE_SECONDS} s, with one engine at a time"
    yield Result("compose.idle", ours, "% of a core", how, peer, label=label)


def scenarios() -> list[Scenario]:
    peers = (program("Docker", str(DOCKERD)), program("Docker Compose", find_program("docker-compose"), "version"))
    return [
        Scenario("verbs", "the everyday commands on a project of four services", verbs, peers),
        Scenario("idle", "the CPU time of idle services with health checks", idle, peers),
    ]
