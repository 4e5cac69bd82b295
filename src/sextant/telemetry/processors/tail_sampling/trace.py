"""The trace and decision types of tail sampling policies."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from enum import Enum
from typing import Any


class Decision(Enum):
    """A policy's sampling decision."""

    SAMPLED = "sampled"
    NOT_SAMPLED = "not_sampled"
    DROPPED = "dropped"


@dataclass(slots=True)
class Trace:
    """A trace as policies see it: the spans received so far, as a ``TracesData``. ``size`` is in bytes."""

    id: bytes
    message: Any
    span_count: int
    size: int
    _spans: list[Any] | None = field(default=None, init=False, repr=False, compare=False)

    def spans(self) -> Iterator[Any]:
        if self._spans is None:
            self._spans = []
            for holder in self.message.resource_spans[:]:  # a slice is read faster than the field is iterated
                for scope in holder.scope_spans[:]:
                    self._spans += scope.spans[:]
        return iter(self._spans)


Policy = Callable[[Trace], Decision]
"""A sampling policy: returns its decision for a trace, or raises ``OttlError`` if evaluation fails."""


def decision_if(is_sampled: bool) -> Decision:
    return Decision.SAMPLED if is_sampled else Decision.NOT_SAMPLED
