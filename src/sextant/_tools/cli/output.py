"""Printing: with control characters escaped for people, and exactly for programs."""

from sextant._shared.foundation.reporting import show, show_exactly

__all__ = ["show", "show_exactly"]
