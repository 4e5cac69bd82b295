"""Tells an operator's own status and finalizer writes from other changes, so that they trigger no reconcile."""

import logging
from collections.abc import Awaitable, Callable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.meta import key_of

logger = logging.getLogger("sextant.operator")

_BOOKKEEPING = frozenset({"resourceVersion", "managedFields", "finalizers", "generation"})


class OwnWrites:
    """Tracks the writes to the objects of one kind. Writes to one object must not overlap.

    A watch event may arrive before the response to the write that caused it. Such an event is held back, and passed to
    the subscribers if it turns out to be somebody else's.
    """

    def __init__(self) -> None:
        self._unseen: dict[str, list[str]] = {}
        self._held: dict[str, list[tuple[JSONObject, JSONObject]]] = {}
        self._subscribers: list[Callable[[JSONObject, JSONObject], None]] = []

    def subscribe(self, on_change: Callable[[JSONObject, JSONObject], None]) -> None:
        """Have ``on_change(old, new)`` called for each update that is not the operator's own."""
        self._subscribers.append(on_change)

    def last_unseen(self, key: str) -> str:
        """Return the resourceVersion of the latest write whose event has not arrived, or an empty string."""
        return self._unseen.get(key, [""])[-1]

    async def track(self, before: JSONObject, write: Awaitable[JSONObject | None]) -> JSONObject:
        """Await a write to the object ``before``, record it as the operator's own, and return the updated object.

        If ``write`` returns None, nothing was sent and ``before`` is returned.
        """
        key, version = key_of(before), ""
        self._held[key] = []
        try:
            written = await write or before
            version = _version(written) if _version(written) != _version(before) else ""
        finally:
            held = self._held.pop(key)
            if version:
                self._unseen.setdefault(key, []).append(version)
            for old, new in held:
                self.on_update(old, new)
        return written

    def on_update(self, old: JSONObject, new: JSONObject) -> None:
        key = key_of(new)
        if key in self._held:
            self._held[key].append((old, new))
            return
        unseen = self._unseen.pop(key, [])
        if later := [version for version in unseen if int(version) > int(_version(new))]:
            self._unseen[key] = later
        # After a relist, one event may stand for our write and for other changes before it.
        if _version(new) not in unseen or _user_content(old) != _user_content(new):
            for on_change in self._subscribers:
                try:
                    on_change(old, new)
                except Exception:  # a user's predicate, which must not hide the change from the other subscribers
                    logger.exception("a predicate or filter failed", extra={"key": key})

    def forget(self, key: str) -> None:
        self._unseen.pop(key, None)


def _version(obj: JSONObject) -> str:
    version: str = obj["metadata"]["resourceVersion"]
    return version


def _user_content(obj: JSONObject) -> JSONObject:
    metadata = {key: value for key, value in obj["metadata"].items() if key not in _BOOKKEEPING}
    return {**obj, "metadata": metadata, "status": None}
