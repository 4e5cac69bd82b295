"""``sextant ctr``: list the container runtime's plug-ins."""

from pathlib import Path
from typing import Any

import click

from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._shared.foundation import exit_codes
from sextant._tools.cli.conventions.formats import DOCUMENT_FORMATS, output_option, print_document
from sextant._tools.cli.conventions.groups import Group
from sextant._tools.cli.data_dir import data_dir_option
from sextant._tools.cli.runoptions import address_option
from sextant._tools.cli.tables import format_table

_FIELDS = ("type", "id", "status")


@click.group(cls=Group)
@address_option
@click.pass_context
def ctr(context: click.Context, address: Path | None) -> None:
    """List the plug-ins of Sextant's container runtime, like containerd's ctr.

    \b
    Examples:
      sextant ctr plugins ls
      sextant ctr --address /run/containerd/containerd.sock plugins ls -d id==crun
    """
    context.meta["address"] = address


@ctr.group()
def plugins() -> None:
    """Inspect the runtime's plug-ins.

    \b
    Examples:
      sextant ctr plugins ls
    """


@plugins.command("ls")
@click.argument("filters", nargs=-1)
@click.option("--quiet", "-q", is_flag=True, help="Print only the ids.")
@click.option("--detailed", "-d", is_flag=True, help="Also print each plug-in's dependencies and errors.")
@data_dir_option
@output_option()
@click.pass_context
def list_plugins(
    context: click.Context, filters: tuple[str, ...], quiet: bool, detailed: bool, data_dir: Path, output: str = "text"
) -> int:
    """List the plug-ins in start order. A filter is type==VALUE, id==VALUE or status==VALUE.

    \b
    Examples:
      sextant ctr plugins ls -d id==crun
    """
    if output in DOCUMENT_FORMATS and (quiet or detailed):
        raise click.UsageError(f"-o {output} prints all fields, so it takes neither --quiet nor --detailed")
    found = _ask(context.meta["address"] or Layout(data_dir.absolute()).cri_socket)
    chosen = [entry for entry in found if not filters or any(_matches(entry, text) for text in filters)]
    if output in DOCUMENT_FORMATS:
        print_document(output, {"items": chosen})
    elif quiet or detailed:
        for plugin in chosen:
            click.echo(plugin["id"] if quiet else _details(plugin))
    else:
        click.echo(
            format_table(
                ["TYPE", "ID", "PLATFORMS", "STATUS"],
                [[entry["type"], entry["id"], "-", entry["status"]] for entry in chosen],
            )
        )
    return exit_codes.OK


def _matches(plugin: dict[str, Any], text: str) -> bool:
    terms = [term.partition("==") for term in text.split(",")]
    if any(name not in _FIELDS for name, _, _ in terms):
        raise click.UsageError(f"filter {text!r} is not FIELD==VALUE (valid fields: {', '.join(_FIELDS)})")
    return all(plugin[name] == value.strip('"') for name, _, value in terms)


def _details(plugin: dict[str, Any]) -> str:
    rows = {
        "Type:": plugin["type"],
        "ID:": plugin["id"],
        "Requires:": ", ".join(plugin["requires"]),
        "Status:": plugin["status"],
        "Message:": plugin["reason"],
    }
    return "".join(f"{name:<11}{value}\n" for name, value in rows.items() if value)


def _ask(socket: Path) -> list[dict[str, Any]]:
    import asyncio

    from sextant._shared.wire.http.client import HttpClient
    from sextant._systems.kubernetes.node.cri import RUNTIME, CRIClient, CRIError

    async def ask() -> list[dict[str, Any]]:
        transport = HttpClient(f"unix://{socket}")
        try:
            return list((await CRIClient(transport).call(RUNTIME, "ListPlugins", {}))["plugins"])
        finally:
            await transport.close()

    try:
        return asyncio.run(ask())
    except CRIError as error:
        cause = error if socket.exists() else "there is no such socket"
        raise click.ClickException(
            f"no runtime of Sextant answers at {socket}: {cause}; start one with '{to_type('up')}', or give --address"
        ) from error
