"""Checks that placed pods break no scheduling rule."""

from sextant._tools.testkit.scheduling.invariants import Placed, violations

__all__ = ["Placed", "violations"]
