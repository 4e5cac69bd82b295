"""``sextant exec``: run a command in a container."""

from typing import Any

import click

from sextant._tools.cli.options import Connection, ResourceCommand, connection_options


@click.command("exec", cls=ResourceCommand)
@click.argument("words", nargs=-1, metavar="POD | TYPE/NAME -- COMMAND [ARG...]")
@click.option(
    "-c", "--container", default="", help="The container.  [default: the pod's default-container, else its first]"
)
@click.option("-i", "--stdin", is_flag=True, help="Pass standard input to the container.")
@click.option("-t", "--tty", is_flag=True, help="With -i, at a terminal: allocate a TTY.")
@click.option("--debug", is_flag=True, help="Run it in a debug container with BusyBox, for an image without a shell.")
@click.option("--image", default="", help="With --debug: the debug container's image.  [default: BusyBox]")
@connection_options
def exec_command(words: tuple[str, ...], connection: Connection, **options: Any) -> int:
    """Run a command in a container; the exit code is the command's.

    \b
    Examples:
      sextant exec hello-5d9c7-x2x9z -- ls /www
      sextant exec -it deploy/hello -- sh
      sextant exec -it --debug deploy/shop -- sh
      tar cf - . | sextant exec -i hello-5d9c7-x2x9z -- tar xf - -C /tmp
    """
    from sextant._tools.cli.kubectl import session
    from sextant._tools.cli.kubectl.remote_command import ExecRequest, run_command

    if len(words) < 2:
        raise click.UsageError("name a pod and, after --, the command to run in it")
    if options["image"] and not options["debug"]:
        raise click.UsageError("--image goes with --debug")
    request = ExecRequest(words[0], list(words[1:]), **options)
    return session.run(connection, lambda opened: run_command(opened, request))
