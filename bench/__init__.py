"""Measured scenarios, in a package for each system.

A package's public module with a ``scenarios()`` function is a group: ``python -m bench critest``.
A scenario yields results; each says how it was measured. Rates of this machine mean little elsewhere, ratios more.
"""

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[1]


@dataclass(frozen=True, slots=True)
class Result:
    """One figure of ours and, where a peer could be run, of the peer; CPU seconds belong to the whole run.

    ``label`` names its row in the manual. A detail has none: it is printed and recorded, and not published.
    ``failure`` says why a row is not valid. Such a row is recorded too, and the run ends with an error.
    """

    scenario: str
    ours: float
    unit: str
    how: str
    peer: float | None = None
    cpu_seconds_ours: float | None = None
    cpu_seconds_peer: float | None = None
    second_peer: float | None = None
    label: str = ""
    failure: str = ""

    @property
    def ratio(self) -> float | None:
        return self.ours / self.peer if self.peer else None

    @property
    def is_more_better(self) -> bool:
        """Whether it is a rate or a count of passed tests. Everything else is a cost."""
        return self.unit.endswith(("/s", "/CPU s", "passed"))


@dataclass(frozen=True, slots=True)
class Peer:
    """What a scenario compares with. ``version`` asks it, and gives None if it is not installed."""

    name: str
    version: Callable[[], str | None]


@dataclass(frozen=True, slots=True)
class Scenario:
    """Something to measure, by a name that is unique in its group. Its first labelled result is its headline.

    One that measures no time, not even CPU time, sets ``is_timed`` to False, and is recorded on a busy machine too.
    One whose rows can run alone has ``run_rows``, which takes ``patterns`` of their names.
    """

    name: str
    summary: str
    run: Callable[[], Iterable[Result]]
    peers: tuple[Peer, ...] = ()
    second_peer: Peer | None = None
    is_timed: bool = True
    run_rows: Callable[[Sequence[str]], Iterable[Result]] | None = None
    patterns: tuple[str, ...] = ()

    def results(self) -> Iterable[Result]:
        return self.run_rows(self.patterns) if self.run_rows and self.patterns else self.run()


class NotRecordedError(Exception):
    """Figures would not be fit to publish. The message says why."""
