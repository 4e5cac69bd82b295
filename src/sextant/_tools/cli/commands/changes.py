"""``sextant changes``: show who changed which object, and how."""

from typing import Any

import click

from sextant._shared.foundation.consent import require_consent
from sextant._tools.cli.conventions.consent import yes_option
from sextant._tools.cli.conventions.formats import output_option
from sextant._tools.cli.durations import AGE
from sextant._tools.cli.options import Connection, ResourceCommand, connection_options


@click.command(cls=ResourceCommand)
@click.argument("words", nargs=-1, metavar="[TYPE | TYPE/NAME]")
@click.option("-A", "--all-namespaces", is_flag=True, help="Every namespace, and objects that belong to none.")
@click.option("--since", type=AGE, default=0.0, metavar="TIME", help="Only changes newer than this (30m, 2d).")
@click.option("--events", is_flag=True, help="Show events too.")
@click.option("--automatic", is_flag=True, help="Show the control plane's own writes too; the default with a TYPE.")
@click.option(
    "--limit", type=click.IntRange(1, 5000), default=100, show_default=True, help="Show only this many, the newest."
)
@output_option()
@click.option("--purge", is_flag=True, help="Erase the recorded values, such as a password. Who changed what stays.")
@yes_option
@connection_options
def changes(words: tuple[str, ...], connection: Connection, yes: bool = False, **options: Any) -> int:
    """Show who changed which object and how, oldest first.

    By default the history keeps up to a week and 64 MiB, also of deleted objects. It has no values of Secrets,
    and leaves out Leases and changes of status.

    \b
    Examples:
      sextant changes --since 1h
      sextant changes -n shop deploy/web
      sextant changes -A --events -o json
    """
    from sextant._tools.cli.kubectl import session
    from sextant._tools.cli.kubectl.changes import ChangesRequest, print_changes

    kind, slash, name = "/".join(words).partition("/")
    if "/" in name or (slash and not (kind and name)):
        raise click.UsageError("name one TYPE, or one object as TYPE/NAME")
    request = ChangesRequest(kind, name, **options)
    if request.purge and (request.since, request.limit, request.output) != (0, 100, "text"):
        raise click.UsageError("--purge covers all records of the objects, and takes no --since, --limit or --output")
    if yes and not request.purge:
        raise click.UsageError("--yes needs --purge")
    if request.purge:
        question = f"Erase the recorded values of {'/'.join(words) or 'all objects'}?"
        require_consent(question, yes=yes, subject="the recorded values may be erased")
    return session.run(connection, lambda opened: print_changes(opened, request))
