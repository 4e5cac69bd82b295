"""Target groups and the ``Discoverer`` interface."""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, Protocol

from sextant._shared.wire.egress import EgressPolicy

if TYPE_CHECKING:  # it imports asyncio, which reading a configuration does not need
    from sextant._shared.foundation.clock import Clock

KIND: Final = "discovery"
"""The registry kind of service discovery factories."""
ADDRESS: Final = "__address__"
META: Final = "__meta_"


@dataclass(frozen=True, slots=True)
class TargetGroup:
    """Targets that share labels. A later group with the same source replaces the earlier one."""

    source: str
    targets: Sequence[Mapping[str, str]] = ()
    labels: Mapping[str, str] = field(default_factory=dict)
    egress: EgressPolicy | None = field(default=None, compare=False, repr=False)
    """Restricts the addresses that may be scraped. Set if the targets were discovered from a namespaced object."""


def meta_labels(prefix: str, values: Mapping[str, object] | None) -> dict[str, str]:
    """Return a ``__meta_`` label for each value that is not None. Invalid characters in names become underscores."""
    return {
        META + prefix + re.sub(r"[^a-zA-Z0-9_]", "_", name): str(value)
        for name, value in (values or {}).items()
        if value is not None
    }


type Publish = Callable[[Sequence[TargetGroup]], None]
"""Callback for changed target groups. A group without targets means that it was deleted."""


class Discoverer(Protocol):
    """Discovers targets until cancelled. It logs and retries transient errors; an exception ends the run."""

    async def run(self, publish: Publish, clock: Clock) -> None: ...
