"""``sextant logs``: print the logs of containers."""

from typing import Any

import click

from sextant._tools.cli.durations import DURATION
from sextant._tools.cli.options import Connection, ResourceCommand, connection_options


@click.command(cls=ResourceCommand)
@click.argument("words", nargs=-1, metavar="POD | TYPE/NAME [CONTAINER]")
@click.option("-f", "--follow", is_flag=True, help="Stream new log lines.")
@click.option("-p", "--previous", is_flag=True, help="Print the log of the previous container instance.")
@click.option(
    "-c", "--container", default="", help="The container.  [default: the pod's default-container, else its first]"
)
@click.option("--all-containers", is_flag=True, help="Every container of the pod.")
@click.option("-l", "--selector", default="", help="Label selector; prints ten lines per log unless --tail is given.")
@click.option("--tail", type=int, metavar="LINES", help="The number of most recent lines to print; -1 for all.")
@click.option(
    "--since", type=DURATION, default=0.0, metavar="TIME", help="Only lines newer than this duration (5s, 2m, 3h)."
)
@click.option("--since-time", default="", metavar="RFC3339", help="Only lines written after this time.")
@click.option("--timestamps", is_flag=True, help="Begin each line with its time.")
@click.option("--prefix", is_flag=True, help="Begin each line with its pod and container.")
@click.option("--limit-bytes", default=0, help="The maximum number of bytes of each log. [default: no limit]")
@click.option(
    "--max-log-requests", default=5, show_default=True, help="The maximum number of logs to follow concurrently."
)
@connection_options
def logs(words: tuple[str, ...], connection: Connection, **options: Any) -> int:
    """Print the logs of containers.

    For a deleted pod, or a Deployment without pods, it prints what a Sextant cluster has stored.

    \b
    Examples:
      sextant logs hello-5d9c7-x2x9z
      sextant logs -f deploy/hello --tail=20
      sextant logs -l app=hello --prefix
      sextant logs hello-5d9c7-x2x9z -c web --previous
    """
    from sextant._tools.cli.kubectl import session
    from sextant._tools.cli.kubectl.podlogs import LogRequest, print_logs

    if bool(words) == bool(options["selector"]):
        raise click.UsageError("name a pod (POD or TYPE/NAME), or give a selector with -l")
    if options["since"] and options["since_time"]:
        raise click.UsageError("at most one of --since-time and --since may be used")
    request = LogRequest(**options)
    return session.run(connection, lambda opened: print_logs(opened, words, request))
