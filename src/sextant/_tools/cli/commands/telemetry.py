"""``sextant telemetry``: scaffolding for custom Collector components."""

import shlex
from pathlib import Path

import click

from sextant._shared.foundation import exit_codes
from sextant._tools.cli.conventions.groups import Group


@click.group(cls=Group)
def telemetry() -> None:
    """Scaffold components for the telemetry collector.

    \b
    Example:
      sextant telemetry new processor scrub
    """


@telemetry.command()
@click.argument("kind", type=click.Choice(["receiver", "processor", "exporter", "connector", "extension"]))
@click.argument("name")
@click.option(
    "--directory",
    type=click.Path(path_type=Path, file_okay=False),
    default=".",
    help="Where to create the project's directory, NAME.",
)
def new(kind: str, name: str, directory: Path) -> int:
    """Write a Python project with a working component and its test.

    \b
    Examples:
      sextant telemetry new processor redact
    """
    from sextant._shared.foundation.installer import install_command, module_command
    from sextant._systems.collector.scaffold import new_component

    for path in new_component(kind, name, directory):
        click.echo(f"created {path}")
    install = install_command(["pytest", "pytest-asyncio"], editable=".")
    click.echo(f"next: cd {shlex.quote(str(directory / name))} && {install} && {module_command('pytest')}", err=True)
    return exit_codes.OK
