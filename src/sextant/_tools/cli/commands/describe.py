"""``sextant describe``: resources in detail."""

import click

from sextant._tools.cli.options import Connection, ResourceCommand, connection_options


@click.command(cls=ResourceCommand)
@click.argument("words", nargs=-1, metavar="TYPE [NAME_PREFIX...] | TYPE/NAME...")
@click.option("-A", "--all-namespaces", is_flag=True, help="Search all namespaces.")
@click.option("-l", "--selector", default="", help="Label selector.")
@click.option("--show-events/--no-show-events", default=True, show_default=True, help="Show the object's events.")
@connection_options
def describe(
    words: tuple[str, ...], connection: Connection, all_namespaces: bool, selector: str, show_events: bool
) -> int:
    """Show resources in detail, with their events.

    \b
    Examples:
      sextant describe pod hello-5d9c7-x2x9z
      sextant describe deploy/hello
      sextant describe pods -l app=hello
      sextant describe nodes
    """
    from sextant._shared.kube.client.rest import Selection
    from sextant._tools.cli.kubectl import session
    from sextant._tools.cli.kubectl.describer import describe_words

    selection = Selection(labels=selector)
    return session.run(
        connection,
        lambda opened: describe_words(opened, words, selection, all_namespaces=all_namespaces, show_events=show_events),
    )
