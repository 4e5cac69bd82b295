"""etcd's health endpoints: ``/health``, ``/livez`` and ``/readyz``.

``/livez`` fails when a restart may help, ``/readyz`` when clients should use another member. Each check also has its
own path, such as ``/readyz/data_corruption``.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence

import orjson

from sextant._shared.wire.http.messages import Request, Response
from sextant._shared.wire.http.pages import text_page
from sextant._systems.etcd.embedded import EmbeddedEngine
from sextant._systems.etcd.engine import Alarm, RangeRequest, StoreError
from sextant._systems.etcd.errors import Reason, RefusedError
from sextant._systems.etcd.ranges import TO_THE_END

Check = Callable[[], Awaitable[None]]

_ANY_KEY = RangeRequest(b"\0", TO_THE_END, limit=1, keys_only=True)


class Health:
    def __init__(self, engine: EmbeddedEngine) -> None:
        self._engine = engine
        corruption, read = {"data_corruption": self._check_alarm}, {"serializable_read": self._read}
        ready = {**corruption, "linearizable_read": self._read, "non_learner": self._vote, **read}
        self.pages: dict[str, Callable[[Request], Awaitable[Response]]] = {"/health": self._health}
        for path, checks in {"/livez": read, "/readyz": ready}.items():
            self.pages[path] = _page(checks)
            self.pages |= {f"{path}/{name}": _page({name: check}) for name, check in checks.items()}

    async def _health(self, request: Request) -> Response:
        """Serve ``/health``: 503 with the active alarms, if any, ignoring those named by the ``exclude`` parameter."""
        try:
            status = await self._engine.status()
        except StoreError as exc:
            return _verdict(str(exc))
        excluded = request.query().get("exclude", [])
        names = [f"ALARM {alarm.name}" for alarm in status.alarms if alarm.name not in excluded]
        return _verdict(", ".join(names))

    async def _read(self) -> None:
        await self._engine.range(_ANY_KEY)

    async def _check_alarm(self) -> None:
        if Alarm.CORRUPT in self._engine.alarms:
            raise RefusedError(Reason.CORRUPT)

    async def _vote(self) -> None:
        """The non-learner readiness check. It always passes, since the only member is never a learner."""


def _verdict(reason: str) -> Response:
    body = orjson.dumps({"health": "false" if reason else "true", "reason": reason})
    return Response(503 if reason else 200, [("Content-Type", "application/json")], body)


def _page(checks: Mapping[str, Check]) -> Callable[[Request], Awaitable[Response]]:
    async def page(request: Request) -> Response:
        query = request.query()
        excluded = query.get("exclude", [])
        failed, lines = await _run({name: check for name, check in checks.items() if name not in excluded})
        if not failed:
            lines = [*(lines if "verbose" in query else []), "ok"]
        return text_page(503 if failed else 200, "".join(f"{text}\n" for text in lines))

    return page


async def _run(checks: Mapping[str, Check]) -> tuple[bool, Sequence[str]]:
    """Run the health checks. Returns whether any failed, and one report line per check."""
    failed, lines = False, []
    for name, check in checks.items():
        try:
            await check()
            lines.append(f"[+]{name} ok")
        except StoreError as exc:
            failed = True
            lines.append(f"[-]{name} failed: {exc}")
    return failed, lines
