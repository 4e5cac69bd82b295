"""Tests of recording and alerting rules."""

from sextant._tools.testkit.rules import Rules

__all__ = ["Rules"]
