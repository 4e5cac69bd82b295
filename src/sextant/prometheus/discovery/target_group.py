"""What discovery finds, and what a kind of discovery must be."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, Protocol

from sextant.foundation.clock import Clock

KIND: Final = "discovery"
"""The kind of the factories in the registry."""
ADDRESS: Final = "__address__"
META: Final = "__meta_"


@dataclass(frozen=True, slots=True)
class TargetGroup:
    """Targets with labels in common. A later group of the same source takes the place of an earlier one."""

    source: str
    targets: Sequence[Mapping[str, str]] = ()
    labels: Mapping[str, str] = field(default_factory=dict)


Publish = Callable[[Sequence[TargetGroup]], None]
"""Takes the groups that have changed; one without targets is gone."""


class Discoverer(Protocol):
    """Finds targets until it is cancelled. What passes by itself it logs and tries again; what it raises ends it."""

    async def run(self, publish: Publish, clock: Clock) -> None: ...
