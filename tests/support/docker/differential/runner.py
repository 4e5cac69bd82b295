"""Plays sequences on both engines in step, and keeps an example of each kind of difference."""

import itertools
import secrets
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from http.client import HTTPException

from tests.support.docker.differential.comparison import Difference, differences
from tests.support.docker.differential.generator import Generator, Step
from tests.support.docker.differential.session import PRUNING, Session
from tests.support.docker.engines import Engine

STEPS = 60


@dataclass(frozen=True)
class Finding:
    difference: Difference
    seed: int
    step: int
    variant: str = ""

    def __str__(self) -> str:
        return f"[seed {self.seed}, step {self.step}, {self.variant or 'plain'}] {str(self.difference)[:600]}"


@dataclass
class Play:
    """One sequence's statuses on Docker, and its first finding of each kind."""

    statuses: Counter = field(default_factory=Counter)
    findings: dict[str, Finding] = field(default_factory=dict)
    transcript: list[str] = field(default_factory=list)


def compare(step: Step, theirs: dict, ours: dict) -> Iterator[Difference]:
    if theirs["status"] == ours["status"]:
        yield from differences(step.operation, theirs, ours)
    else:
        messages = (seen.get(f"message of {seen['status']}") for seen in (theirs, ours))
        yield Difference(f"{step.operation}({step.variant}) {theirs['status']} is {ours['status']}", *messages)


def have_diverged(step: Step, theirs: dict, ours: dict) -> bool:
    """Whether later differences could be mere consequences of this step's."""
    successes = {seen["status"] in range(300) for seen in (theirs, ours)}
    if "non-empty request body" in theirs.get("message of 400", ""):  # Sextant has tried that start
        return True
    if step.operation == "container_update" and theirs["status"] == 500:  # Docker has applied a part of it
        return True
    if "changing" in theirs.get("state", {}).get("containers", {}).values():  # each later step would wait in vain
        return True
    return theirs.get("state") != ours.get("state") or (len(successes) == 2 and step.method not in ("GET", "HEAD"))


def is_stuck(engine: Engine) -> bool:
    """Whether a prune of nothing fails. Docker can hang in a prune, and then refuses each later one."""
    nothing = {"label": ["sequence=none"]}
    for kind in ("containers", "images", "networks", "volumes"):
        try:
            with PRUNING:
                reply = engine.request("POST", f"/{kind}/prune", filters=nothing)
        except TimeoutError:
            return True
        if reply.status == 409:
            return True
    return False


class Runner:
    """A new kind of difference is one of the ``findings`` if a replay shows it again, and else of the ``races``.

    Docker does not always agree with itself: of two missing networks, for one, it names either.
    """

    def __init__(
        self,
        theirs: Engine,
        ours: Engine,
        trace: Callable[[str], None] = lambda _line: None,
        *,
        generator: type[Generator] = Generator,
    ) -> None:
        self.generator = generator
        self.engines = (theirs, ours)
        self.trace = trace
        self.statuses: Counter = Counter()
        self.sequences_by_kind: Counter[str] = Counter()
        self.findings: dict[str, Finding] = {}
        self.races: dict[str, Finding] = {}
        self.void_seeds: list[int] = []
        self.is_docker_stuck = False
        self._numbers = itertools.cycle(range(100, 250))
        self._lock = threading.Lock()

    def check_all(self, seeds: Iterable[int], jobs: int = 4) -> None:
        """Play several sequences at once: much of a container's start is waiting."""
        with ThreadPoolExecutor(jobs) as threads:
            list(threads.map(self.check, seeds))

    def replace_docker(self, theirs: Engine) -> None:
        self.engines = (theirs, self.engines[1])
        self.is_docker_stuck = False

    def _is_void(self, seed: int) -> bool:
        """Whether Docker hangs, and so is to blame for what went wrong in a sequence."""
        if not self.is_docker_stuck and is_stuck(self.engines[0]):
            self.is_docker_stuck = True
        if self.is_docker_stuck:  # another thread may have found that meanwhile
            self.void_seeds.append(seed)
        return self.is_docker_stuck

    def check(self, seed: int) -> None:
        if self.is_docker_stuck:
            self.void_seeds.append(seed)
            return
        try:
            first = self.play(seed)
            new = first.findings.keys() - self.findings.keys()
            repeated = self.play(seed).findings if new else {}
        except HTTPException, OSError:
            if self._is_void(seed):
                return
            raise
        if first.findings and self._is_void(seed):
            return
        with self._lock:
            self.trace("\n".join(first.transcript))
            self.statuses += first.statuses
            self.sequences_by_kind.update(first.findings.keys())
            for kind in new - self.findings.keys():
                self.races.pop(kind, None)
                (self.findings if kind in repeated else self.races)[kind] = first.findings[kind]

    def play(self, seed: int) -> Play:
        def note(found: Iterator[Difference], variant: str = "") -> None:
            for difference in found:
                play.transcript.append(f"      {'accepted' if difference.is_accepted else 'DIFFERENT'} {difference}")
                if not difference.is_accepted:
                    finding = Finding(difference, seed, play.statuses.total(), variant)
                    play.findings.setdefault(difference.kind, finding)

        play, generator = Play(), self.generator(seed)
        play.transcript.append(f"seed {seed}")
        own_number = next(self._numbers)
        prefix = f"seq{secrets.token_hex(3)}"
        theirs, ours = (Session(engine, prefix, own_number) for engine in self.engines)
        with theirs.opened(), ours.opened(), ThreadPoolExecutor(1) as thread:
            for number in range(1, STEPS + 1):
                step = generator.draw(theirs.state)
                playing = thread.submit(ours.play, step)
                expected, actual = theirs.play(step), playing.result()
                play.transcript.append(f"{number:2} {expected['status']} {step}")
                play.statuses[expected["status"]] += 1
                note(compare(step, expected, actual), step.variant)
                if have_diverged(step, expected, actual):
                    return play
        for action in sorted(theirs.events.keys() | ours.events.keys()):
            note(differences(f"events.{action}", theirs.events.get(action, []), ours.events.get(action, [])))
        return play

    def report(self) -> str:
        lines = [f"{self.statuses.total()} requests; Docker's statuses: {dict(self.statuses.most_common())}"]
        if self.void_seeds:
            lines.append(f"void, because Docker hung: seeds {sorted(self.void_seeds)}")
        for title, found in (("kinds of difference", self.findings), ("more that a replay did not show", self.races)):
            lines.append(f"{len(found)} {title}")
            lines += [f"{self.sequences_by_kind[kind]:3}x {found[kind]}" for kind in sorted(found)]
        return "\n".join(lines)
