"""``sextant version``: print the client and server versions."""

import platform

import click

from sextant import __version__
from sextant.cli.options import Connection, ResourceCommand, connection_options
from sextant.foundation import exit_codes


@click.command(cls=ResourceCommand)
@click.option("--client", is_flag=True, help="Print only the client version, without contacting the server.")
@connection_options
def version(client: bool, connection: Connection) -> int:
    """Print the client and server versions.

    \b
    Examples:
      sextant version
      sextant version --client
    """
    click.echo(f"Client Version: v{__version__} (Python {platform.python_version()})")
    if client:
        return exit_codes.OK
    from sextant.cli.kubectl import session

    async def ask(opened: session.Session) -> int:
        answer = await opened.client.call("GET", "/version")
        click.echo(f"Server Version: {answer['gitVersion']}")
        return exit_codes.OK

    return session.run(connection, ask)
