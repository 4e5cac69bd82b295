"""``sextant delete``: delete resources and wait until they are gone."""

from typing import Any

import click

from sextant._tools.cli.durations import DURATION
from sextant._tools.cli.options import Connection, ResourceCommand, connection_options


@click.command(cls=ResourceCommand)
@click.argument("words", nargs=-1, metavar="TYPE NAME... | TYPE/NAME...")
@click.option(
    "-f",
    "--filename",
    "files",
    multiple=True,
    metavar="FILE",
    help="Delete the objects in these manifests; - is standard input.",
)
@click.option("-R", "--recursive", is_flag=True, help="Process directories recursively.")
@click.option("-l", "--selector", default="", help="Label selector; with -f, for the labels in the manifests.")
@click.option("--field-selector", default="", help="Field selector; ignored with -f.")
@click.option("--all", is_flag=True, help="Every object of the type.")
@click.option("-A", "--all-namespaces", is_flag=True, help="With a selector or --all: in every namespace.")
@click.option(
    "--cascade",
    type=click.Choice(["background", "foreground", "orphan"]),
    default="background",
    show_default=True,
    help="The deletion policy for dependent objects.",
)
@click.option(
    "--grace-period",
    default=-1,
    metavar="SECONDS",
    help="Seconds allowed for graceful termination; negative uses the object's default, and 0 is 1 without --force.",
)
@click.option("--now", is_flag=True, help="The same as --grace-period=1.")
@click.option(
    "--force", is_flag=True, help="Do not wait, and default to no grace period, although containers may still run."
)
@click.option("--wait/--no-wait", default=True, show_default=True, help="Wait until the objects are gone.")
@click.option(
    "--timeout", type=DURATION, default=0.0, metavar="TIME", help="How long to wait (5s, 1m).  [default: no limit]"
)
@click.option("--ignore-not-found", is_flag=True, help="Treat a missing object as success.")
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
    from sextant._tools.cli.kubectl import session
    from sextant._tools.cli.kubectl.delete import Deleter, DeletionRequest

    deleter = Deleter(DeletionRequest(**options))
    return session.run(connection, lambda opened: deleter.run(opened, words))
