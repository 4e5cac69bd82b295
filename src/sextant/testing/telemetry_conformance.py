"""The cases that every component of the Collector must pass."""

from sextant._tools.testkit.telemetry_conformance import Case, SinkOutlets, cases

__all__ = ["Case", "SinkOutlets", "cases"]
