"""Eviction signals and thresholds, and the node conditions that follow from them. No I/O."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from sextant._shared.foundation.formats.go.durations import parse_seconds
from sextant._shared.kube.apimachinery.quantity import Quantity

MEMORY_PRESSURE, DISK_PRESSURE, PID_PRESSURE = "MemoryPressure", "DiskPressure", "PIDPressure"
MEMORY, STORAGE, INODES, PIDS = "memory", "ephemeral-storage", "inodes", "pids"
SIGNALS = {
    "memory.available": MEMORY,
    "allocatableMemory.available": MEMORY,
    "nodefs.available": STORAGE,
    "nodefs.inodesFree": INODES,
    "imagefs.available": STORAGE,
    "imagefs.inodesFree": INODES,
    "pid.available": PIDS,
}
"""The resource that each signal measures."""
CONDITIONS = {MEMORY: MEMORY_PRESSURE, STORAGE: DISK_PRESSURE, INODES: DISK_PRESSURE, PIDS: PID_PRESSURE}
DEFAULT_DISK_CEILING = 5 << 30
"""The cap, in bytes, on the kubelet's default percentage thresholds for disks.

On a large disk, 10% is far more than needed.
"""


class Observation(NamedTuple):
    """One reading of an eviction signal: the available amount and the capacity."""

    available: int
    capacity: int


@dataclass(frozen=True, slots=True)
class Amount:
    """An eviction threshold's value: an absolute quantity, or a fraction of capacity capped at ``ceiling`` if set."""

    quantity: int = 0
    fraction: float = 0.0
    ceiling: int = 0

    @classmethod
    def parse(cls, text: str) -> Amount:
        """Parse a quantity such as ``500Mi`` or a percentage such as ``10%``.

        Raises:
            ValueError: it is neither, or out of range.

        """
        if not text.endswith("%"):
            if (quantity := Quantity.parse(text).value()) < 0:
                raise ValueError(f"{text} is negative")
            return cls(quantity)
        if not 0 <= (percent := float(text[:-1])) <= 100:
            raise ValueError(f"{text} is not between 0% and 100%")
        return cls(fraction=percent / 100)

    def of(self, capacity: int) -> int:
        amount = self.quantity or int(self.fraction * capacity)
        return min(amount, self.ceiling or amount)


@dataclass(frozen=True, slots=True)
class Threshold:
    """An eviction threshold, met while less than ``value`` is available. Without a grace period it is a hard one."""

    signal: str
    value: Amount
    grace_seconds: float = 0.0
    minimum_reclaim: Amount = Amount()
    shares_disk: bool = field(default=False, compare=False)
    """Whether other programs may be what fills the disk; see ``eviction.shared_disk``."""

    @property
    def resource(self) -> str:
        return SIGNALS[self.signal]

    def is_met(self, observations: Mapping[str, Observation], *, with_reclaim: bool = False) -> bool:
        if (seen := observations.get(self.signal)) is None:
            return False
        reclaim = self.minimum_reclaim.of(seen.capacity) if with_reclaim else 0
        return seen.available < self.value.of(seen.capacity) + reclaim


DEFAULT_HARD = (
    Threshold("memory.available", Amount(100 << 20)),
    Threshold("nodefs.available", Amount(fraction=0.10, ceiling=DEFAULT_DISK_CEILING), shares_disk=True),
    Threshold("nodefs.inodesFree", Amount(fraction=0.05), shares_disk=True),
    Threshold("imagefs.available", Amount(fraction=0.15, ceiling=DEFAULT_DISK_CEILING), shares_disk=True),
    Threshold("imagefs.inodesFree", Amount(fraction=0.05), shares_disk=True),
)


def parse_thresholds(
    hard: Mapping[str, str] | None,
    soft: Mapping[str, str],
    grace_periods: Mapping[str, str],
    minimum_reclaims: Mapping[str, str],
    *,
    merges_defaults: bool = False,
) -> tuple[Threshold, ...]:
    """Parse the kubelet's eviction settings, each a map by signal name, into thresholds.

    ``grace_periods`` belong to the ``soft`` thresholds. ``hard`` replaces all the default thresholds unless
    ``merges_defaults`` is set.

    Raises:
        ValueError: a signal is unknown or a value invalid.

    """
    for signal in (*(hard or ()), *soft, *grace_periods, *minimum_reclaims):
        if signal not in SIGNALS:
            raise ValueError(f"unsupported eviction signal {signal} (valid values: {', '.join(SIGNALS)})")
    found = [default for default in DEFAULT_HARD if hard is None or (merges_defaults and default.signal not in hard)]
    found += _statements(hard or {})
    for threshold in _statements(soft):
        if threshold.signal not in grace_periods:
            raise ValueError(f"grace period must be specified for the soft eviction threshold {threshold.signal}")
        if (seconds := parse_seconds(grace_periods[threshold.signal])) < 0:
            raise ValueError(f"the eviction grace period of {threshold.signal} is negative")
        found.append(replace(threshold, grace_seconds=seconds))
    reclaims = {signal: Amount.parse(text) for signal, text in minimum_reclaims.items()}
    return tuple(replace(threshold, minimum_reclaim=reclaims.get(threshold.signal, Amount())) for threshold in found)


def _statements(values: Mapping[str, str]) -> list[Threshold]:
    """Parse a map of eviction thresholds. ``0%`` and ``100%`` disable a signal."""
    found = [Threshold(signal, Amount.parse(text)) for signal, text in values.items() if text not in ("0%", "100%")]
    for threshold in found:
        if threshold.value == Amount():
            raise ValueError(f"eviction threshold {threshold.signal} must be positive")
    return found


def with_allocatable(thresholds: Iterable[Threshold]) -> tuple[Threshold, ...]:
    """Return the thresholds plus a copy of the hard memory threshold for ``allocatableMemory.available``.

    That signal measures the cgroup of all pods, so eviction precedes the OOM killer there too.
    """
    given = tuple(thresholds)
    hard = [threshold for threshold in given if threshold.signal == "memory.available" and not threshold.grace_seconds]
    return (*given, *(replace(threshold, signal="allocatableMemory.available") for threshold in hard))


class PressureTracker:
    """Tracks eviction thresholds over time: grace periods, minimum reclaim and the pressure transition period."""

    def __init__(self, thresholds: Iterable[Threshold], transition_seconds: float) -> None:
        self.thresholds = tuple(thresholds)
        self.conditions: frozenset[str] = frozenset()
        self._transition_seconds = transition_seconds
        self._first_met: dict[Threshold, float] = {}
        self._last_pressure: dict[str, float] = {}
        self._due: list[Threshold] = []

    def update(
        self, observations: Mapping[str, Observation], now: float, waived: Collection[Threshold] = ()
    ) -> list[Threshold]:
        """Update the pressure ``conditions`` and return the eviction thresholds to act on, memory first.

        The ``waived`` thresholds count as not met.
        """
        met = [
            threshold
            for threshold in self.thresholds
            if threshold not in waived and threshold.is_met(observations, with_reclaim=threshold in self._due)
        ]
        self._first_met = {threshold: self._first_met.get(threshold, now) for threshold in met}
        current = {CONDITIONS[threshold.resource] for threshold in met}
        self._last_pressure |= dict.fromkeys(current, now)
        recent = {kind for kind, at in self._last_pressure.items() if now - at < self._transition_seconds}
        self.conditions = frozenset(current | recent)
        self._due = [threshold for threshold in met if now - self._first_met[threshold] >= threshold.grace_seconds]
        return sorted(self._due, key=lambda threshold: threshold.resource != MEMORY)
