"""Docker's own client on Sextant's engine and on Docker's. The two take turns, so that both meet the same machine."""

import shlex
import statistics
import subprocess
import sys
from collections.abc import Iterator, Sequence

from bench import Result, Scenario
from bench._machine import CLOCK
from bench._peers import program
from tests.support.clusters import why_no_node
from tests.support.docker.engines import DOCKER, DOCKERD, Engine, our_engine, real_engine
from tests.support.docker.images import IMAGE

ROUNDS = 15
LISTED_CONTAINERS = 100


def _milliseconds(engine: Engine, line: str, lines_of_output: int) -> float:
    started = CLOCK.monotonic()
    output = subprocess.check_output([DOCKER, *shlex.split(line)], env=engine.variables)
    elapsed = CLOCK.monotonic() - started
    if len(output.splitlines()) != lines_of_output:
        raise RuntimeError(f"docker {line} printed {output!r}")
    return elapsed * 1000


def _compared(engines: Sequence[Engine], line: str, label: str, lines_of_output: int = 0) -> Result:
    rounds = [[_milliseconds(engine, line, lines_of_output) for engine in engines] for _ in range(ROUNDS + 1)]
    ours, peer = map(statistics.median, zip(*rounds[1:], strict=True))
    how = f"median of {ROUNDS} after one more, BusyBox on the default bridge"
    return Result(f"docker.{line.split(maxsplit=1)[0]}", ours, "ms", how, peer, label=label)


def _start_sleepers(engines: Sequence[Engine], numbers: range) -> None:
    for engine in engines:
        for number in numbers:
            engine.start("exec sleep 3600", f"sleeper-{number}", StopSignal="SIGKILL")


def run() -> Iterator[Result]:
    if reason := why_no_node():
        sys.exit(f"error: this scenario runs containers: {reason}")
    if not DOCKERD.exists():
        sys.exit("error: this scenario needs Docker: make peers")
    with our_engine() as ours, real_engine() as theirs:
        engines = (ours, theirs)
        yield _compared(engines, f"run --rm {IMAGE} true", "`docker run --rm` of `true`")
        _start_sleepers(engines, range(1))
        yield _compared(engines, "exec sleeper-0 true", "`docker exec` of `true`")
        _start_sleepers(engines, range(1, LISTED_CONTAINERS))
        yield _compared(engines, "ps", f"`docker ps` of {LISTED_CONTAINERS} running containers", LISTED_CONTAINERS + 1)


def scenarios() -> list[Scenario]:
    return [Scenario("client", "run --rm, exec and ps with Docker's client", run, (program("Docker", str(DOCKERD)),))]
