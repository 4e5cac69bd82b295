"""An event on its way through a trigger, and the reasons for which it creates nothing."""

import math
import uuid
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

import orjson

from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.go.floats import format_json
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.wire.http.messages import Headers


class TriggerError(SextantError):
    """A trigger is invalid, or cannot be applied to an event."""


class FilteredError(TriggerError):
    """An interceptor has found that the event is not meant for this trigger."""


class UnauthenticatedError(TriggerError):
    """The event's signature or token is missing or wrong."""


@dataclass(frozen=True)
class Event:
    """A webhook request, or a change that a poller has seen. ``body`` is the parsed form of ``payload``."""

    payload: bytes
    body: JSONObject
    headers: Headers = field(default_factory=Headers)
    url: str = ""
    id: str = field(default_factory=lambda: str(uuid.uuid4()))

    @cached_property
    def body_with_doubles(self) -> JSONObject:
        """The body as Go decodes it, where every number is a float."""
        return dict(with_numbers(self.body, float))

    @property
    def header_lists(self) -> dict[str, list[str]]:
        """The headers as Go has them: lists of values, by canonical name."""
        found: dict[str, list[str]] = {}
        for name, value in self.headers:
            found.setdefault(canonical(name), []).append(value)
        return found


def with_numbers(value: Any, convert: Callable[[float], object]) -> Any:
    """Return a copy of a JSON value with each number converted."""
    if isinstance(value, dict):
        return {key: with_numbers(item, convert) for key, item in value.items()}
    if isinstance(value, list):
        return [with_numbers(item, convert) for item in value]
    return convert(value) if type(value) in (int, float) else value


def marshal_json(value: Any) -> str:
    """Return a value in JSON as Go writes it: with sorted keys, and ``2`` for 2.0."""

    def number(one: float) -> object:
        return orjson.Fragment(format_json(one)) if type(one) is float and math.isfinite(one) else one

    return orjson.dumps(with_numbers(value, number), option=orjson.OPT_SORT_KEYS).decode()


def canonical(header: str) -> str:
    """Return a header's name in Go's canonical form, such as ``X-Github-Event``."""
    return "-".join(map(str.capitalize, header.split("-")))
