"""``sextant wait``: wait for a condition on resources."""

from typing import Any

import click

from sextant._tools.cli.durations import DURATION
from sextant._tools.cli.options import Connection, ResourceCommand, connection_options


@click.command(cls=ResourceCommand)
@click.argument("words", nargs=-1, metavar="TYPE NAME... | TYPE/NAME...")
@click.option(
    "--for",
    "wish",
    required=True,
    metavar="WISH",
    help="delete, create, condition=NAME[=VALUE] or jsonpath='{PATH}'[=VALUE].",
)
@click.option("--timeout", type=DURATION, default=30.0, metavar="TIME", help="How long to wait.  [default: 30s]")
@click.option("-l", "--selector", default="", help="Label selector.")
@click.option("--field-selector", default="", help="Field selector.")
@click.option("--all", is_flag=True, help="Every object of the type.")
@click.option("-A", "--all-namespaces", is_flag=True, help="With a selector or --all: in every namespace.")
@connection_options
def wait(words: tuple[str, ...], connection: Connection, wish: str, **options: Any) -> int:
    """Wait for a condition on one or more resources.

    \b
    Examples:
      sextant wait --for=condition=Available deploy/hello --timeout=1m
      sextant wait --for=condition=Ready pods -l app=hello
      sextant wait --for=jsonpath='{.status.phase}'=Running pod/hello
      sextant wait --for=delete pod/hello
    """
    from sextant._tools.cli.kubectl import session
    from sextant._tools.cli.kubectl.wait import WaitRequest, parse_wish, wait_for

    request = WaitRequest(parse_wish(wish), **options)
    return session.run(connection, lambda opened: wait_for(opened, words, request))
