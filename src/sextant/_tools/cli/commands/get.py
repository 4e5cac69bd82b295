"""``sextant get``: print resources as server-side tables or in an output format."""

from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

import click

from sextant._tools.cli.conventions.formats import FormatOption
from sextant._tools.cli.options import Connection, ResourceCommand, connection_options

if TYPE_CHECKING:
    from sextant._tools.cli.kubectl.session import Session


@click.command(cls=ResourceCommand)
@click.argument("words", nargs=-1, metavar="TYPE[,TYPE...] [NAME...] | TYPE/NAME...")
@click.option("-A", "--all-namespaces", is_flag=True, help="List across all namespaces.")
@click.option(
    "-o",
    "--output",
    cls=FormatOption,
    default="",
    metavar="FORMAT",
    help=(
        "wide, yaml, json, name, jsonpath=TEMPLATE, jsonpath-as-json=, jsonpath-file=, custom-columns=SPEC, "
        "custom-columns-file=."
    ),
)
@click.option("-l", "--selector", default="", help="Label selector (app=hello,tier!=db).")
@click.option("--field-selector", default="", help="Field selector (status.phase=Running).")
@click.option("-w", "--watch", is_flag=True, help="After listing, watch for changes.")
@click.option("--watch-only", is_flag=True, help="Watch for changes without listing first.")
@click.option("--output-watch-events", is_flag=True, help="With -w, also print the event type.")
@click.option("--show-labels", is_flag=True, help="Add a column with all labels.")
@click.option("-L", "--label-columns", multiple=True, metavar="LABEL", help="Add a column with this label; repeatable.")
@click.option("--no-headers", is_flag=True, help="Do not print headers.")
@click.option(
    "--sort-by", default="", metavar="PATH", help="Sort by this JSONPath ({.metadata.name}); ignored with -w."
)
@click.option("--show-kind", is_flag=True, help="Write the kind before each name.")
@click.option("--show-managed-fields", is_flag=True, help="Keep managedFields in json and yaml.")
@click.option("--ignore-not-found", is_flag=True, help="Exit with 0 when a name does not exist.")
@click.option("--chunk-size", default=500, show_default=True, help="The page size of list requests; 0 disables paging.")
@click.option("--raw", default="", metavar="PATH", help="GET this API path and print the response.")
@connection_options
def get(words: tuple[str, ...], connection: Connection, raw: str, **options: Any) -> int:
    """Show one or many resources.

    \b
    Examples:
      sextant get pods -A -o wide
      sextant get deploy,svc -l app=hello
      sextant get deployment/hello -o yaml
      sextant get nodes -o jsonpath='{.items[*].metadata.name}'
      sextant get pods -o custom-columns=NAME:.metadata.name,IP:.status.podIP
      sextant get pods -w
    """
    from sextant._tools.cli.kubectl import session
    from sextant._tools.cli.kubectl.get import GetOptions, Getter

    if raw:
        return session.run(connection, _raw(raw))
    if options["label_columns"]:
        options["label_columns"] = tuple(part for text in options["label_columns"] for part in text.split(","))
    getter = Getter(GetOptions(**options))
    return session.run(connection, lambda opened: getter.run(opened, words))


def _raw(path: str) -> Callable[[Session], Awaitable[int]]:
    async def work(session: Session) -> int:
        path_only, _, query = path.partition("?")
        from urllib.parse import parse_qsl

        response = await session.client.request("GET", path_only, parse_qsl(query), accept="application/json, */*")
        click.echo(response.body, nl=False)
        return 0

    return work
