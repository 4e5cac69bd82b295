"""The cases that every component of the Collector must pass."""

from sextant._tools.testkit.telemetry_conformance import Case, cases

__all__ = ["Case", "cases"]
