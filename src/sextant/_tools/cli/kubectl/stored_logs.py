"""``logs`` for a pod that no longer exists: prints the output that the cluster has stored."""

import math
import re
from collections import deque
from collections.abc import AsyncIterator, Callable
from datetime import UTC, datetime

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import parse_rfc3339
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.stored_telemetry import search
from sextant._tools.cli.kubectl.log_request import LogRequest
from sextant._tools.cli.kubectl.pods import PodChoiceError
from sextant._tools.cli.kubectl.session import Session
from sextant._tools.cli.kubectl.targets import resolve
from sextant._tools.cli.output import show


async def stored_runs(session: Session, word: str) -> list[JSONObject]:
    """Return the stored container runs of ``POD``, or of the latest pod of ``TYPE/NAME``, the latest first."""
    kind, name = "pod", word
    if "/" in word:
        target = (await resolve(session, [word]))[0]
        kind, name = target.type.kind.lower(), target.names[0]
    pods = re.escape(name) if kind == "pod" else f"{re.escape(name[:50])}.*"  # a generated name may be cut short
    try:
        streams = (await search(session.client, "streams", namespace=session.namespace, pods=pods))["streams"]
    except StatusError as error:
        if error.code not in (403, 404):
            show(f"warning: the stored logs cannot be searched: {error}", err=True)
        return []
    keys = [f"k8s.{kind}.name"]
    if kind in ("deployment", "job"):  # these also stand for a Compose service that runs as containers
        keys.append("sextant.compose.service")
    own = [stream for stream in streams if name in map(stream["resource"].get, keys)]
    return [stream for stream in own if stream["uid"] == own[0]["uid"]]


async def print_stored(
    session: Session, runs: list[JSONObject], container: str, request: LogRequest, write: Callable[[bytes], None]
) -> None:
    """Print the chosen ones of a pod's ``runs``. The lines of a traceback all have the time of its first."""
    chosen = [_chosen_run(runs, name, previous=request.previous) for name in _containers(runs, container, request)]
    show(f"pod/{runs[0]['pod']} no longer exists; this is its stored output", err=True)
    for run in chosen:
        prefix = f"[pod/{run['pod']}/{run['container']}] " if request.prefix else ""
        pages = _pages(session, run, request, prefix)
        if request.tail is not None and request.tail >= 0:
            pages = _last(pages, request.tail)
        left = request.limit_bytes or None
        async for lines in pages:
            data = b"".join(lines)[:left]
            write(data)
            if left is not None and not (left := left - len(data)):
                break


def _containers(runs: list[JSONObject], wanted: str, request: LogRequest) -> list[str]:
    names = list(dict.fromkeys(run["container"] for run in reversed(runs)))
    if request.all_containers:
        return names
    if wanted and wanted not in names:
        raise PodChoiceError(
            f"container {wanted} of pod {runs[0]['pod']} has no stored output ({', '.join(names)} has)"
        )
    default = next((run for run in runs if "k8s.container.default" in run["resource"]), runs[0])["container"]
    if not wanted and len(names) > 1:
        show(f'Defaulted container "{default}" out of: {", ".join(names)}', err=True)
    return [wanted or default]


def _chosen_run(runs: list[JSONObject], container: str, *, previous: bool) -> JSONObject:
    own = sorted((run for run in runs if run["container"] == container), key=lambda run: -run["restart"])
    if previous and len(own) < 2:
        raise PodChoiceError(f'previous terminated container "{container}" in pod "{own[0]["pod"]}" not found')
    return own[previous]


async def _pages(session: Session, run: JSONObject, request: LogRequest, prefix: str) -> AsyncIterator[list[bytes]]:
    try:
        after = f"{max(math.floor(parse_rfc3339(request.since_time) * 1e9), 0)}-0" if request.since_time else "0-0"
    except ValueError as error:
        raise PodChoiceError(f"--since-time: {request.since_time!r} is not an RFC 3339 time") from error
    lookback = f"{request.since:f}s" if request.since else ""
    while after:
        parameters = {"namespace": run["namespace"], "stream": run["id"], "after": after, "lookback": lookback}
        page = await search(session.client, "output", limit=1000, **parameters)
        after = page["next"]
        yield [
            f"{prefix}{_stamp(time) if request.timestamps else ''}{line}\n".encode()
            for time, body in page["lines"]
            for line in body.split("\n")
        ]


async def _last(pages: AsyncIterator[list[bytes]], count: int) -> AsyncIterator[list[bytes]]:
    lines: deque[bytes] = deque(maxlen=count)
    async for page in pages:
        lines.extend(page)
    yield list(lines)


def _stamp(time: int) -> str:
    seconds, nanoseconds = divmod(time, 10**9)
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%S}.{nanoseconds:09d}Z "
