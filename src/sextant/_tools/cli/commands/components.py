"""``sextant components``: list the registered factories."""

import click

from sextant._shared.foundation import exit_codes
from sextant._tools.cli.conventions.formats import output_option, print_report
from sextant._tools.cli.tables import format_table


@click.command()
@output_option()
def components(output: str = "text") -> int:
    """List the installed components, including those of third-party packages.

    \b
    Example:
      sextant components
    """
    from sextant._cluster.installed import installed

    registry = installed()
    items, rows = [], []
    for kind in registry.kinds():
        for type_ in registry.types(kind):
            factory = registry.get(kind, type_)
            stability = factory.stability.value
            items.append({"kind": kind, "type": type_, "stability": stability, "requires": list(factory.requires)})
            rows.append([kind, type_, stability, ",".join(factory.requires) or "-"])
    print_report(output, {"items": items}, format_table(["KIND", "TYPE", "STABILITY", "REQUIRES"], rows))
    return exit_codes.OK
