"""Reads and analyzes containers' logs through ``pods/log``."""

import asyncio
import re
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime

from sextant._shared.foundation.secrets import mask_continuations
from sextant._shared.foundation.terminal import without_sequences
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.diagnosis.calls import command_line, environment
from sextant._tools.diagnosis.deadlines import SHORT_SECONDS
from sextant._tools.diagnosis.deciding_lines import deciding_lines, repeating
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.log_analysis import Run, analyze
from sextant._tools.diagnosis.log_records import parse_records
from sextant._tools.diagnosis.pods import Container, failed_exit
from sextant._tools.diagnosis.signatures import is_error
from sextant._tools.diagnosis.snapshot import LOG_SECONDS, LogTail, Snapshot, UnusualLine
from sextant._tools.diagnosis.timeline.log_lines import unusual_lines

_ANALYZED_LINES = 1000
_QUOTED_LINES = 40
_MAX_BYTES = 2 << 20
_LOGIN_OPTION = re.compile(r""" --?(username|dbname|U|d)[ =]?["']?([\w.-]+)""")
_HEAD_BYTES = 64 << 10
_MAX_LINE = 16 << 10
_SHORT_RUN_SECONDS = 30
_FILTERS = (("stream", "Stderr"), ("onlyNew", "true"))
"""Sextant's nodes tell standard error, and the lines that the last good run lacked."""


class LogCache:
    """Keeps log tails between snapshots, so that each snapshot reads only ``budget`` logs however many there are.

    Those that were never read come first, then those that were read longest ago. A restart or a change of readiness
    makes a log count as never read.
    """

    def __init__(self, budget: int) -> None:
        self._budget = budget
        self._entries: dict[Hashable, tuple[float, LogTail | None]] = {}

    def due(self, containers: Sequence[Container], now: float) -> list[Container]:
        """Return the containers whose logs to read now. Forget all other containers, and tails that are outdated."""
        entries = ((key, self._entries.get(key)) for key in map(_key, containers))
        self._entries = {key: entry for key, entry in entries if entry and now - entry[0] < LOG_SECONDS}
        return sorted(containers, key=lambda container: self._entries.get(_key(container), [0])[0])[: self._budget]

    def put(self, container: Container, tail: LogTail | None, now: float) -> None:
        self._entries[_key(container)] = (now, tail)

    def tails(self) -> list[LogTail]:
        return [tail for _, tail in self._entries.values() if tail]


def _key(container: Container) -> Hashable:
    status = container.status
    return meta.uid(container.pod), container.name, status.get("restartCount"), status.get("ready")


async def read_log(
    client: RestClient, snapshot: Snapshot, container: Container, seconds: float = SHORT_SECONDS
) -> LogTail | None:
    """Return the log of a container's failed run if it has one, else of its current run; None if there is none.

    Of a ready container only the last five minutes are read, which may give a tail without lines.
    """
    pod = ObjectRef.of(container.pod)
    has_failed = bool(failed_exit(snapshot, container))
    is_well = bool(container.status.get("ready")) and not has_failed
    # The container may be restarted at any moment, which makes its failed run the previous one.
    orders = (True, False) if container.running else (False, True)
    for previous in orders if has_failed else (False,):
        log = _RunLog(client, pod, container.name, previous, seconds)
        for count in (_ANALYZED_LINES, _QUOTED_LINES):
            window = [("tailLines", str(count))]
            if is_well:
                window.append(("sinceSeconds", str(LOG_SECONDS)))
            body = await log.read(window)
            if len(body) < _MAX_BYTES:  # else the limit has cut off the newest lines
                break
        if b"unable to retrieve container logs" not in body[:200] and (body.strip() or not has_failed):
            return await _examine(snapshot, container, log, window, body, is_well=is_well)
    return None if has_failed else LogTail(pod, container.name, ())


@dataclass(frozen=True, slots=True)
class _RunLog:
    """The log of one run of a container."""

    client: RestClient
    pod: ObjectRef
    container: str
    previous: bool
    seconds: float

    async def read(self, options: Sequence[tuple[str, str]], limit: int = _MAX_BYTES) -> bytes:
        path = PODS.path(self.pod.namespace, self.pod.name, "log")
        query = [("container", self.container), ("timestamps", "true"), ("limitBytes", str(limit)), *options]
        query.append(("previous", str(self.previous).lower()))
        try:
            return (await self.client.request("GET", path, query, accept="*/*", timeout_seconds=self.seconds)).body
        except StatusError as error:
            if error.code == 400:  # this run has not started, or there was none, or no good one, before it
                return b""
            raise

    async def read_if_quick(self, options: Sequence[tuple[str, str]], limit: int = _MAX_BYTES) -> bytes:
        """Read an optional part of the log with a short timeout. Return nothing if that fails."""
        try:
            return await replace(self, seconds=min(self.seconds, SHORT_SECONDS)).read(options, limit)
        except TimeoutError, StatusError, TransportError:
            return b""


async def _examine(
    snapshot: Snapshot, container: Container, log: _RunLog, window: list[tuple[str, str]], body: bytes, *, is_well: bool
) -> LogTail:
    """Analyze a log. Unless it shows only work, read also how the run began, and which lines are new."""
    run = run_of(snapshot, container)
    if is_well and body.strip():
        tail = await asyncio.to_thread(_tail, body, container, run, previous=log.previous)
        if not tail.analysis or not (tail.analysis.shows_harm or tail.analysis.client_errors):
            return tail
    filters = _FILTERS if snapshot.flows and body.strip() else ()
    parts = [await log.read_if_quick([*window, option]) for option in filters]
    is_cut = (is_well and run.now - run.started > LOG_SECONDS) or body.count(b"\n") >= _ANALYZED_LINES
    head = await log.read_if_quick((), _HEAD_BYTES) if is_cut else b""
    return await asyncio.to_thread(_tail, body, container, run, parts, previous=log.previous, head=head)


def run_of(snapshot: Snapshot, container: Container) -> Run:
    started = (container.running or container.last_exit).get("startedAt")
    probes = [container.probe(kind) for kind in ("readiness", "liveness")]
    periods = tuple(probe.get("periodSeconds") or 10 for probe in probes if "exec" in probe or "tcpSocket" in probe)
    passing = periods if container.status.get("ready") else ()
    may_log_in = any("exec" in probe for probe in probes)
    paths = tuple(path for probe in probes if (path := (probe.get("httpGet") or {}).get("path", "/")) != "/")
    tests = (" ".join((probe.get("exec") or {}).get("command") or ()) for probe in probes if passing)
    refusals = tuple(text for test in tests for text in _refusals_of(snapshot, container, test))
    is_unready = bool(container.running and container.probe("readiness")) and not container.status.get("ready")
    return Run(snapshot.time_of(started), snapshot.now, passing, may_log_in, paths, refusals, is_unready)


def _refusals_of(snapshot: Snapshot, container: Container, test: str) -> Iterator[str]:
    """Yield PostgreSQL's complaints about a ``pg_isready`` whose user or database its variables do not create."""
    if "pg_isready" not in test:
        return
    values = environment(snapshot, container)
    expanded = re.sub(r"\$+\{?(\w+)\}?", lambda match: values.get(match[1], ""), test)
    options = dict(_LOGIN_OPTION.findall(expanded))
    user = options.get("U") or options.get("username") or values.get("PGUSER", "root")
    database = options.get("d") or options.get("dbname") or values.get("PGDATABASE", user)
    owner = values.get("POSTGRES_USER", "postgres")
    if user != owner:
        yield f'FATAL:  role "{user}" does not exist'
    if database != values.get("POSTGRES_DB", owner):
        yield f'FATAL:  database "{database}" does not exist'


def _tail(
    body: bytes, container: Container, run: Run, parts: Sequence[bytes] = (), *, previous: bool, head: bytes = b""
) -> LogTail:
    """Analyze the end of a log. ``parts`` are its lines that pass each filter, and ``head`` is its beginning."""
    lines = list(_timed_lines(body, run.now))
    masked = list(mask_continuations(line[:1000] for _, line in lines))  # a quote may begin below a secret's name
    quoted = tuple(masked[-_QUOTED_LINES:])
    times = tuple(time for time, _ in lines[-_QUOTED_LINES:])
    records = parse_records(lines)
    analysis = analyze(records, run)
    tail = LogTail(ObjectRef.of(container.pod), container.name, quoted, previous, analysis if lines else None, times)
    marked = [{line[:1000] for _, line in _timed_lines(part, run.now)} for part in parts]
    first = _lines_before(head, lines[0][0] if lines else run.now)
    hidden = {line[:1000] for (_, line), shown in zip(lines, masked, strict=True) if line[:1000] != shown}
    records = [*parse_records(first), *(one for one in records if one.excerpt[0][:1000] not in hidden)]
    last = [*(first if len(head) < _HEAD_BYTES else ()), *zip(times, quoted, strict=True)][-1:]
    unusual = unusual_lines(records, analysis, marked[1] if marked[1:] else ())
    tail = replace(tail, unusual=unusual, last_line=UnusualLine(*last[0]) if last else None)
    if not lines or (container.running and container.status.get("ready") and not previous):
        return tail
    seconds = lines[-1][0] - lines[0][0]
    definition = [command_line(container), *(one["mountPath"] for one in container.mounts)]
    definition += (f"{one['name']} {one.get('value', '')}" for one in container.spec.get("env") or ())
    deciding = deciding_lines(masked, definition, marked, is_short=seconds < _SHORT_RUN_SECONDS)
    options = re.findall(r"(?<!\S)--?([\w.-]+)", command_line(container))
    is_help = seconds < 1 and len(lines) > 10 and (previous or not container.running) and not analysis.exception
    complaints = filter(is_error, repeating(masked[:3], options) if is_help else ())
    return replace(tail, deciding=deciding, complaint=next(complaints, ""))


def _lines_before(head: bytes, end: float) -> list[tuple[float, str]]:
    """Return the whole lines of a log's beginning that are older than a Unix time, without the secrets among them."""
    lines = [(time, line) for time, line in _timed_lines(head.rpartition(b"\n")[0], end) if time < end]
    masked = mask_continuations(line[:1000] for _, line in lines)
    return [(time, line) for (time, _), line in zip(lines, masked, strict=True)]


def _timed_lines(body: bytes, now: float) -> Iterator[tuple[float, str]]:
    for line in body.decode(errors="replace").split("\n"):
        stamp, _, text = line.partition(" ")
        try:
            time = datetime.fromisoformat(stamp).timestamp()
        except ValueError:
            time = now
            text = line
        if text := without_sequences(text).rstrip()[:_MAX_LINE]:
            yield time, text
