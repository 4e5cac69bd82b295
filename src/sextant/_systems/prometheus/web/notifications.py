"""Notifications about the server's own state: the ``notifications`` endpoint and its server-sent event stream."""

from collections.abc import Collection

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.http.messages import BodyStream, Reply, Request, Response, StreamingResponse
from sextant._systems.prometheus.web.form import Form
from sextant._systems.prometheus.web.responses import Answer
from sextant._systems.prometheus.web.state import moment


class Notifications:
    """The active notifications and their subscribers."""

    def __init__(self, max_subscribers: int) -> None:
        self._max_subscribers = max_subscribers
        self._active: dict[str, JSONObject] = {}
        self._subscribers: list[BodyStream] = []

    def update(self, texts: Collection[str], now: float) -> None:
        """Make ``texts`` the active notifications and send subscribers what changed."""
        for text in sorted(self._active.keys() ^ set(texts)):
            notification = {"text": text, "date": moment(now), "active": text in texts}
            if self._active.pop(text, None) is None:
                self._active[text] = notification
            for stream in list(self._subscribers):
                stream.write(_event(notification))

    def close(self) -> None:
        for stream in list(self._subscribers):
            stream.close()

    async def active(self, _form: Form) -> Answer:
        return Answer(list(self._active.values()))

    async def live(self, _request: Request) -> Reply:
        if len(self._subscribers) >= self._max_subscribers:
            return Response(204)
        return StreamingResponse(
            self._subscribe, 200, [("content-type", "text/event-stream"), ("cache-control", "no-cache")]
        )

    def _subscribe(self, stream: BodyStream) -> None:
        self._subscribers.append(stream)
        stream.on_closed(lambda: self._subscribers.remove(stream))
        for notification in self._active.values():
            stream.write(_event(notification))


def _event(notification: JSONObject) -> bytes:
    return b"data: %s\n\n" % orjson.dumps(notification)
