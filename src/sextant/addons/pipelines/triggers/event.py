"""An event on its way through a trigger, and the reasons for which it creates nothing."""

import uuid
from dataclasses import dataclass, field

from sextant.foundation.errors import SextantError
from sextant.foundation.jsonio import JSONObject
from sextant.wire.http.messages import Headers


class TriggerError(SextantError):
    """A trigger is invalid, or cannot be applied to an event."""


class FilteredError(TriggerError):
    """An interceptor has found that the event is not meant for this trigger."""


class UnauthenticatedError(TriggerError):
    """The event's signature or token is missing or wrong."""


@dataclass(frozen=True, slots=True)
class Event:
    """A webhook request, or a change that a poller has seen. ``body`` is the parsed form of ``payload``."""

    payload: bytes
    body: JSONObject
    headers: Headers = field(default_factory=Headers)
    url: str = ""
    id: str = field(default_factory=lambda: str(uuid.uuid4()))

    @property
    def header_lists(self) -> dict[str, list[str]]:
        """The headers as Go has them: lists of values, by canonical name."""
        found: dict[str, list[str]] = {}
        for name, value in self.headers:
            found.setdefault(canonical(name), []).append(value)
        return found


def canonical(header: str) -> str:
    """Return a header's name in Go's canonical form, such as ``X-Github-Event``."""
    return "-".join(map(str.capitalize, header.split("-")))
