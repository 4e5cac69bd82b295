"""Says how old a finding's log lines are: a running container may have got over them without logging so."""

import re
from collections.abc import Iterator

from sextant._tools.diagnosis.findings import Evidence
from sextant._tools.diagnosis.pods import containers
from sextant._tools.diagnosis.snapshot import LogAnalysis, LogTail, Snapshot
from sextant._tools.diagnosis.wording import ago, shorten

_STATED_AGE = re.compile(r", last \d+ \w+ ago$")


def with_age(snapshot: Snapshot, evidence: tuple[Evidence, ...]) -> tuple[Evidence, ...]:
    """Return the evidence with the age of the first line quoted from a running container, unless it states one."""
    if any(one.source == "status" and _STATED_AGE.search(one.text) for one in evidence):
        return evidence
    for end, quote in enumerate(evidence, 1):
        if quote.source == "log" and (times := list(_times_of(snapshot, quote))):
            age = Evidence("status", f"last logged {ago(snapshot.now - max(times))}")
            return (*evidence[:end], age, *evidence[end:])
    return evidence


def _times_of(snapshot: Snapshot, quote: Evidence) -> Iterator[float]:
    pod = next(iter(snapshot.pods_among([quote.object])), None)
    if not pod or not any(one.running for one in containers(pod) if one.name == quote.container):
        return
    wanted = shorten(quote.text)
    for tail in snapshot.logs_of(pod):
        if tail.container == quote.container:
            yield from (time for time, text in _timed_texts(tail) if shorten(text) == wanted)


def _timed_texts(tail: LogTail) -> Iterator[tuple[float, str]]:
    analysis = tail.analysis or LogAnalysis()
    routes = (*analysis.failing_routes, *analysis.refused_routes)
    yield from zip(tail.times, tail.lines, strict=False)
    yield from ((error.last, error.message) for error in analysis.errors)
    yield from ((route.last, route.line) for route in routes if route.last is not None)
