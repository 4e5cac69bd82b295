"""``sextant flows``: show who calls whom, and which calls fail."""

from typing import Any

import click

from sextant._tools.cli.conventions.formats import output_option
from sextant._tools.cli.options import Connection, ResourceCommand, connection_options


@click.command(cls=ResourceCommand)
@click.argument("name", default="")
@click.option("-A", "--all-namespaces", is_flag=True, help="The calls from every namespace whose pods you may list.")
@click.option("--failing", is_flag=True, help="Only failures that no success has followed.")
@output_option(
    "text",
    "wide",
    text="The output format. All but text have each pod and address, and successful calls to DNS and localhost.",
)
@connection_options
def flows(connection: Connection, **options: Any) -> int:
    """Show whom the pods have called in the last hour, and which calls and lookups failed.

    NAME selects the calls from or to a workload, Compose service, pod or Service.

    \b
    Examples:
      sextant flows -n shop
      sextant flows web -o wide
      sextant flows -A --failing -o json
    """
    from sextant._tools.cli.kubectl import session
    from sextant._tools.cli.kubectl.flows import print_flows

    if "/" in options["name"]:
        raise click.UsageError("give a NAME without its type, such as web")
    return session.run(connection, lambda opened: print_flows(opened, **options))
