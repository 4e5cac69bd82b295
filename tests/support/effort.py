"""How much the tests do.

``SEXTANT_LONG=1`` selects all tiers, and a test that takes a sample takes everything. ``SEXTANT_EFFORT=N`` multiplies
repetitions.
"""

import os

import pytest

LONG = os.environ.get("SEXTANT_LONG", "") not in ("", "0")
EFFORT = int(os.environ.get("SEXTANT_EFFORT") or 1)
if EFFORT < 1:
    raise pytest.UsageError(f"SEXTANT_EFFORT must be 1 or more, not {EFFORT}")

long_test = pytest.mark.long


def scaled(default: int) -> int:
    """Return a number of rounds, seeds, examples or seconds: the default, multiplied by ``SEXTANT_EFFORT``."""
    return default * EFFORT
