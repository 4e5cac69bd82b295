"""``sextant compose``."""

from sextant._tools.cli.compose.syntax import compose

__all__ = ["compose"]
