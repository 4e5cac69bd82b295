"""``sextant help``, which every group shares."""

from sextant._tools.cli.conventions.help_command import help_command

__all__ = ["help_command"]
