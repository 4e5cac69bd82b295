"""The OTTL environment of processors: the clock and random bytes."""

import os
from typing import Final

from sextant._shared.foundation.clock import Clock
from sextant._systems.collector.ottl.signature import Environment

TIMELESS: Final = Environment(now=lambda: 0, random=bytes)
"""A dummy environment, for compiling statements only to validate them."""


def environment(clock: Clock) -> Environment:
    return Environment(now=lambda: int(clock.now() * 1e9), random=os.urandom)
