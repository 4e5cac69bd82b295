"""The choice between the two engines of telemetry, which give equal results: on encoded OTLP, or on decoded messages.

Reading the bytes is faster only where mypyc has compiled the reader. Components ask here when they are created, and
tests choose each engine in turn.
"""

from enum import Enum

from sextant._systems.collector.pdata.wire_reader import is_compiled  # noqa: TID251 - the one place that asks


class Engine(Enum):
    """What components work on."""

    ENCODED = "encoded"
    DECODED = "decoded"


preferred = Engine.ENCODED if is_compiled() else Engine.DECODED


def prefers_encoded() -> bool:
    return preferred is Engine.ENCODED
