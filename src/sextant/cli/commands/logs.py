"""``sextant logs``: print the logs of containers."""

from typing import Any

import click

from sextant.cli.durations import DURATION
from sextant.cli.options import Connection, ResourceCommand, connection_options


@click.command(cls=ResourceCommand)
@click.argument("words", nargs=-1, metavar="POD | TYPE/NAME [CONTAINER]")
@click.option("-f", "--follow", is_flag=True, help="Go on and print what is written.")
@click.option("-p", "--previous", is_flag=True, help="The run before the present one.")
@click.option("-c", "--container", default="", help="The container.  [default: the pod's first]")
@click.option("--all-containers", is_flag=True, help="Every container of the pod.")
@click.option(
    "-l", "--selector", default="", help="Every pod with these labels, ten lines each unless --tail says more."
)
@click.option("--tail", default=-1, metavar="LINES", help="Only the last lines; -1 for all.")
@click.option(
    "--since", type=DURATION, default=0.0, metavar="TIME", help="Only what is younger than this (5s, 2m, 3h)."
)
@click.option("--since-time", default="", metavar="RFC3339", help="Only what was written after this date.")
@click.option("--timestamps", is_flag=True, help="Begin each line with its time.")
@click.option("--prefix", is_flag=True, help="Begin each line with its pod and container.")
@click.option("--limit-bytes", default=0, help="At most so many bytes.  [default: no limit]")
@click.option("--max-log-requests", default=5, show_default=True, help="How many logs to follow at once at most.")
@connection_options
def logs(words: tuple[str, ...], connection: Connection, **options: Any) -> int:
    """Print the logs of containers.

    \b
    Examples:
      sextant logs hello-5d9c7-x2x9z
      sextant logs -f deploy/hello --tail=20
      sextant logs -l app=hello --prefix
      sextant logs hello-5d9c7-x2x9z -c web --previous
    """
    from sextant.cli.kubectl import session
    from sextant.cli.kubectl.podlogs import LogRequest, print_logs

    if bool(words) == bool(options["selector"]):
        raise click.UsageError("name a pod (POD or TYPE/NAME), or give a selector with -l")
    if options["since"] and options["since_time"]:
        raise click.UsageError("at most one of --since-time and --since may be used")
    request = LogRequest(**options)
    return session.run(connection, lambda opened: print_logs(opened, words, request))
