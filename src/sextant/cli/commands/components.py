"""``sextant components``: list the registered factories."""

import click

from sextant.cli.tables import format_table
from sextant.foundation import exit_codes


@click.command()
def components() -> int:
    """List the installed components, including those of third-party packages.

    \b
    Example:
      sextant components
    """
    from sextant.cluster.installed import installed

    registry = installed()
    rows = []
    for kind in registry.kinds():
        for type_ in registry.types(kind):
            factory = registry.get(kind, type_)
            rows.append([kind, type_, factory.stability.value, ",".join(factory.requires) or "-"])
    click.echo(format_table(["KIND", "TYPE", "STABILITY", "REQUIRES"], rows))
    return exit_codes.OK
