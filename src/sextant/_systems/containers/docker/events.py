"""The engine's events. As in Docker, only the latest are kept, and only in memory."""

from collections import deque
from collections.abc import Callable, Mapping

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.containers.docker.filters import Filters
from sextant._systems.containers.docker.times import SECOND, nanoseconds_now

_KEPT_EVENTS = 256
_ACTIONS_WITH_DETAIL = {"health_status", "exec_create", "exec_start"}
"""These are followed by a colon and a status or command, which a filter may leave out."""
_FILTERS_BY_ACTOR = ("container", "volume", "network", "daemon", "plugin", "node", "service", "secret", "config")


class Events:
    """Passes each event to the ``listeners``."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self.recent: deque[JSONObject] = deque(maxlen=_KEPT_EVENTS)
        self.listeners: set[Callable[[JSONObject], None]] = set()

    def publish(self, kind: str, action: str, actor: str, attributes: Mapping[str, str]) -> None:
        """Report that ``action`` happened to the container, image, network or volume with the ID ``actor``."""
        now = nanoseconds_now(self._clock)
        event: JSONObject = {"status": action, "id": actor} if kind in ("container", "image") else {}
        if kind == "container":
            event["from"] = attributes.get("image", "")
        event |= {"Type": kind, "Action": action, "Actor": {"ID": actor, "Attributes": dict(attributes)}}
        event |= {"scope": "local", "time": now // SECOND, "timeNano": now}
        self.recent.append(event)
        for listener in list(self.listeners):
            listener(event)


def is_selected(event: JSONObject, filters: Filters) -> bool:
    actor, attributes = event["Actor"]["ID"], event["Actor"]["Attributes"]
    name = attributes.get("name", "")
    image = name if event["Type"] == "image" else attributes.get("image", "")
    has_detail = not _ACTIONS_WITH_DETAIL.isdisjoint(filters.get("event"))
    matches_action = filters.matches_prefix if has_detail else filters.matches_exactly
    return (
        matches_action("event", event["Action"])
        and filters.matches_exactly("type", event["Type"])
        and filters.matches_exactly("scope", event["scope"])
        and all(filters.matches_prefix(key, actor) or filters.matches_prefix(key, name) for key in _FILTERS_BY_ACTOR)
        and any(filters.matches_exactly("image", text) for text in (actor, image, _untagged(actor), _untagged(image)))
        and filters.matches_labels(attributes)
    )


def _untagged(reference: str) -> str:
    folder, slash, last = reference.partition("@")[0].rpartition("/")
    return folder + slash + last.partition(":")[0]
