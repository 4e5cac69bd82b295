"""``sextant apply``: apply manifests to the cluster."""

from typing import Any

import click

from sextant._tools.cli.conventions.formats import FormatOption
from sextant._tools.cli.options import Connection, ResourceCommand, connection_options


@click.command(cls=ResourceCommand)
@click.option(
    "-f",
    "--filename",
    "files",
    multiple=True,
    required=True,
    metavar="FILE",
    help="A file, a folder, a URL, or - for standard input; repeatable.",
)
@click.option("-R", "--recursive", is_flag=True, help="Process directories recursively.")
@click.option(
    "--dry-run",
    type=click.Choice(["none", "client", "server"]),
    default="none",
    show_default=True,
    help="Change nothing: only print (client), or validate on the server (server).",
)
@click.option("--force-conflicts", is_flag=True, help="Take over fields that other managers own.")
@click.option("--field-manager", default="sextant", show_default=True, help="The name of the field manager.")
@click.option(
    "--validate",
    type=click.Choice(["strict", "warn", "ignore", "true", "false"]),
    default="strict",
    show_default=True,
    help="How to handle unknown fields.",
)
@click.option(
    "-o",
    "--output",
    cls=FormatOption,
    default="",
    metavar="FORMAT",
    help="Print the result as json, yaml, name or jsonpath=.",
)
@click.option(
    "--server-side", is_flag=True, hidden=True, help="Accepted for kubectl compatibility; apply is always server-side."
)
@connection_options
def apply(files: tuple[str, ...], recursive: bool, connection: Connection, server_side: bool, **options: Any) -> int:
    """Apply manifests with server-side apply.

    \b
    Examples:
      sextant apply -f app.yaml
      sextant apply -R -f manifests/
      cat app.yaml | sextant apply -f - --dry-run=server
    """
    del server_side
    from sextant._tools.cli.kubectl import session
    from sextant._tools.cli.kubectl.apply import ApplyOptions, apply_files

    options["validate"] = {"true": "strict", "false": "ignore"}.get(options["validate"], options["validate"])
    chosen = ApplyOptions(**options)
    return session.run(connection, lambda opened: apply_files(opened, files, chosen, recursive=recursive))
