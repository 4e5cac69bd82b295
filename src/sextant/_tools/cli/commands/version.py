"""``sextant version``: print the client and server versions."""

import platform

import click

from sextant import __version__
from sextant._shared.foundation import exit_codes
from sextant._tools.cli.conventions.formats import DOCUMENT_FORMATS, output_option, print_document
from sextant._tools.cli.options import Connection, ResourceCommand, connection_options


@click.command(cls=ResourceCommand)
@click.option("--client", is_flag=True, help="Print only the client version, without contacting the server.")
@output_option()
@connection_options
def version(client: bool, connection: Connection, output: str = "text") -> int:
    """Print the client and server versions.

    \b
    Examples:
      sextant version
      sextant version --client -o json
    """
    own = {"gitVersion": f"v{__version__}", "pythonVersion": platform.python_version()}
    if output not in DOCUMENT_FORMATS:
        click.echo(f"Client Version: {own['gitVersion']} (Python {own['pythonVersion']})")
        if not client:
            click.echo(f"Server Version: {_server_version(connection)['gitVersion']}")
        return exit_codes.OK
    document = {"clientVersion": own}
    try:
        if not client:
            document["serverVersion"] = _server_version(connection)
    finally:  # like kubectl, print the client's version also if no server answers
        print_document(output, document)
    return exit_codes.OK


def _server_version(connection: Connection) -> dict[str, str]:
    from sextant._tools.cli.kubectl import session

    answer: dict[str, str] = {}

    async def ask(opened: session.Session) -> int:
        answer.update(await opened.client.call("GET", "/version"))
        return exit_codes.OK

    session.run(connection, ask)
    return answer
