"""Helpers for tests of the Collector's components."""

from sextant._tools.testkit.telemetry import GivenExtensions, Sink, counted, keep, settings_for, spans

__all__ = ["GivenExtensions", "Sink", "counted", "keep", "settings_for", "spans"]
