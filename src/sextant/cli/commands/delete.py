"""``sextant delete``: delete resources and wait until they are gone."""

from typing import Any

import click

from sextant.cli.durations import DURATION
from sextant.cli.options import Connection, ResourceCommand, connection_options


@click.command(cls=ResourceCommand)
@click.argument("words", nargs=-1, metavar="TYPE NAME... | TYPE/NAME...")
@click.option(
    "-f",
    "--filename",
    "files",
    multiple=True,
    metavar="FILE",
    help="What the manifests name, in place of words; - is standard input.",
)
@click.option("-R", "--recursive", is_flag=True, help="Take the folders inside a folder too.")
@click.option("-l", "--selector", default="", help="Every object with these labels.")
@click.option("--field-selector", default="", help="Every object with these fields.")
@click.option("--all", is_flag=True, help="Every object of the type.")
@click.option("-A", "--all-namespaces", is_flag=True, help="With -l or --all: in every namespace.")
@click.option(
    "--cascade",
    type=click.Choice(["background", "foreground", "orphan"]),
    default="background",
    show_default=True,
    help="What happens to what the object owns.",
)
@click.option("--grace-period", default=-1, metavar="SECONDS", help="Time to end in; negative: as the object says.")
@click.option("--now", is_flag=True, help="The same as --grace-period=1.")
@click.option("--force", is_flag=True, help="Remove the object at once, whatever still runs.")
@click.option("--wait/--no-wait", default=True, show_default=True, help="Return when the objects are gone.")
@click.option(
    "--timeout", type=DURATION, default=0.0, metavar="TIME", help="How long to wait (5s, 1m).  [default: no limit]"
)
@click.option("--ignore-not-found", is_flag=True, help="What does not exist is no failure.")
@click.option(
    "--dry-run",
    type=click.Choice(["none", "client", "server"]),
    default="none",
    show_default=True,
    help="Delete nothing.",
)
@click.option("-o", "--output", type=click.Choice(["", "name"]), default="", help="Print only names.")
@connection_options
def delete(words: tuple[str, ...], connection: Connection, **options: Any) -> int:
    """Delete resources.

    \b
    Examples:
      sextant delete -f app.yaml
      sextant delete pod hello-1 hello-2 --no-wait
      sextant delete deploy,svc -l app=hello
      sextant delete deploy/hello --cascade=foreground --timeout=1m
    """
    from sextant.cli.kubectl import session
    from sextant.cli.kubectl.delete import Deleter, DeletionRequest

    deleter = Deleter(DeletionRequest(**options))
    return session.run(connection, lambda opened: deleter.run(opened, words))
