"""The flag that answers the questions of ``foundation.consent``."""

import click

from sextant._tools.cli.conventions.spellings import RespelledOption

_HELP = "Do not ask for confirmation."

yes_option = click.option("-y", "--yes", is_flag=True, help=_HELP)
yes_or_force_option = click.option(
    "-y", "--yes", cls=RespelledOption, unlisted=("-f", "--force"), is_flag=True, help=_HELP
)
"""For a command whose namesake in Docker skips its question with ``--force``."""
