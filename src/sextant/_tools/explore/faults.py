"""Faults, and the identifiers by which they are replayed.

A *step* is a write of the scenario and everything until its next one. Step 0 is the controller's start.
"""

import re
from dataclasses import dataclass
from enum import StrEnum
from urllib.parse import quote, unquote

from sextant._shared.foundation.errors import SextantError


class ExploreError(SextantError):
    """The exploration cannot be carried out."""


class Kind(StrEnum):
    CRASH = "crash"
    STALE = "stale"
    SKEWED = "skewed"
    MISSED = "missed"
    LOST_REPLY = "lost-reply"
    CONFLICT = "conflict"
    THROTTLE = "throttle"


STALE_VIEWS = frozenset({Kind.STALE, Kind.SKEWED})
"""A restart with old caches: of all resources, or only of the one that the scenario wrote."""


@dataclass(frozen=True, slots=True)
class WriteKey:
    """Identifies a write across runs: the nth of its sort in a step. An empty ``name`` counts writes to any object."""

    verb: str
    resource: str
    name: str
    nth: int


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault at the controller's ``write`` in ``step``, or at the scenario's own write if that is None.

    A broken watch lasts from there to the end of ``last_step``. A stale view shows that moment to a controller that
    restarts at the end of ``last_step``.
    """

    kind: Kind
    step: int
    last_step: int
    write: WriteKey | None = None

    def __str__(self) -> str:
        text = f"{self.kind}:{self.step}" + (f"-{self.last_step}" if self.last_step != self.step else "")
        if write := self.write:
            text += f":{write.verb}:{write.resource}:{quote(write.name)}:{write.nth}"
        return text


_IDENTIFIER = re.compile(
    rf"({'|'.join(Kind)}):(\d{{1,6}})(?:-(\d{{1,6}}))?(?::([a-z]+):([^:]+):([^:]*):([1-9]\d{{0,5}}))?"
)


def parse_fault(text: str) -> Fault:
    """Parse what ``str(fault)`` returns."""
    if match := _IDENTIFIER.fullmatch(text.strip()):
        kind, step, last_step, verb, resource, name, nth = match.groups()
        write = WriteKey(verb, resource, unquote(name), int(nth)) if verb else None
        fault = Fault(Kind(kind), int(step), int(last_step or step), write)
        if fault.step <= fault.last_step and (write or fault.kind in {*STALE_VIEWS, Kind.MISSED}):
            return fault
    raise ExploreError(f"{text!r} is not a fault; copy one from a report, such as crash:1:create:pods:default/web:1")
