"""Remembers how the logs of good runs began, for the log option ``onlyNew``.

A run is good once it has been ready at two rounds of the housekeeping. Its log is read once, and only hashes of the
lines are kept, in memory. So an earlier pod's text never reaches the reader of a later pod's log.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Iterable
from pathlib import Path
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.formats.lines import LineSplitter
from sextant._shared.kube.kinds.containers import state_of
from sextant._shared.kube.kinds.flows import peer_of
from sextant._systems.kubernetes.node.pod.spec import log_directory

MAX_CONTAINERS = 256
_MAX_LINES = 300
_MAX_BYTES = 64 << 10
_WORD_WITHOUT_DIGITS = re.compile(rb"\b[A-Za-z_]+\b")


class _Run(NamedTuple):
    id: str
    lines: tuple[int, ...]


class GoodRuns:
    """The last two good runs of each workload's containers: the newer may be the one that is asked about."""

    def __init__(self) -> None:
        self._runs: dict[tuple[str, ...], list[_Run]] = {}
        self._ready_rounds: dict[str, int] = {}

    async def observe(self, pods: Iterable[JSONObject], log_root: Path) -> None:
        rounds = {}
        for pod in pods:
            for status in (pod.get("status") or {}).get("containerStatuses") or ():
                if not _is_well(pod, status):
                    continue
                run = status.get("containerID", "").rpartition("/")[2]
                rounds[run] = self._ready_rounds.get(run, 0) + 1
                if rounds[run] == 2:
                    path = log_directory(pod, log_root) / status["name"] / f"{status.get('restartCount', 0)}.log"
                    self._add(_key(pod, status["name"]), _Run(run, await asyncio.to_thread(_first_lines, path)))
        self._ready_rounds = rounds

    def lines_before(self, pod: JSONObject, container: str, run: str) -> frozenset[int] | None:
        """Return the hashes of the last good run other than ``run``, or None if none is known."""
        others = [one for one in self._runs.get(_key(pod, container), ()) if one.id != run]
        return frozenset(others[-1].lines) if others else None

    def _add(self, key: tuple[str, ...], run: _Run) -> None:
        others = [one for one in self._runs.pop(key, ()) if one.id != run.id]
        self._runs[key] = [*others[-1:], run]
        if len(self._runs) > MAX_CONTAINERS:
            del self._runs[next(iter(self._runs))]


async def without_lines(pieces: AsyncIterator[bytes], known: frozenset[int]) -> AsyncIterator[bytes]:
    """Yield a log without the ``known`` lines. An overlong line counts as new, so that it need not be held."""
    splitter = LineSplitter()
    is_overlong = False
    async for piece in pieces:
        new = bytearray()
        for line in splitter.feed(piece):
            if is_overlong or _hash(line) not in known:
                new += line + b"\n"
            is_overlong = False
        if is_overlong or len(splitter.rest) > _MAX_BYTES:
            is_overlong = True
            new += splitter.rest
            splitter.rest.clear()
        if new:
            yield bytes(new)
    if (last := bytes(splitter.rest)) and _hash(last) not in known:
        yield last


def _is_well(pod: JSONObject, status: JSONObject) -> bool:
    if not status.get("ready") or "running" not in status.get("state", ()):
        return False
    state = state_of(pod)
    return state is None or state.health in ("", "healthy")


def _key(pod: JSONObject, container: str) -> tuple[str, ...]:
    return *peer_of(pod).workload_key, container


def _first_lines(path: Path) -> tuple[int, ...]:
    try:
        with path.open("rb") as file:
            entries = file.read(_MAX_BYTES).splitlines()[:_MAX_LINES]
    except OSError:  # as when the pod has just ended; all lines of a later run then count as new
        return ()
    return tuple({_hash(entry.split(b" ", 3)[-1]) for entry in entries})


def _hash(line: bytes) -> int:
    """Hash a line without its times, numbers and identifiers."""
    return hash(tuple(_WORD_WITHOUT_DIGITS.findall(line[:1000])))
