"""``sextant token``: kubeadm-style bootstrap tokens and their supporting API objects."""

import base64
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import click

from sextant._cluster.layout import Layout
from sextant._cluster.settings import load_settings
from sextant._shared.foundation import exit_codes
from sextant._tools.cli.conventions.formats import output_option, print_report
from sextant._tools.cli.conventions.groups import Group
from sextant._tools.cli.conventions.no_cluster import note_if_stopped, require_kubeconfig
from sextant._tools.cli.data_dir import data_dir_option
from sextant._tools.cli.durations import Duration
from sextant._tools.cli.tables import format_table

_HOUR, _DAY = 3600.0, 86400.0


@click.group(cls=Group)
def token() -> None:
    """Manage the bootstrap tokens that let nodes join.

    \b
    Examples:
      sextant token create --print-join-command
      sextant token create --control-plane --print-join-command
      sextant token delete abcdef
    """


@token.command()
@click.option(
    "--ttl", type=Duration(), help="The token's lifetime; 0 never expires.  [default: 24h; 1h with --control-plane]"
)
@click.option("--control-plane", is_flag=True, help="Make a token for 'join --control-plane', for at most 24 hours.")
@click.option("--print-join-command", is_flag=True, help="Print the whole command for the other machine.")
@data_dir_option
def create(ttl: float | None, print_join_command: bool, data_dir: Path, control_plane: bool = False) -> int:
    """Create a bootstrap token. Anyone who has it can add nodes; with --control-plane, they own the cluster.

    \b
    Examples:
      sextant token create --ttl 2h --print-join-command
    """
    from sextant._cluster.bootstrap_tokens import create_token, join_command

    layout = Layout(data_dir.absolute())
    settings = load_settings(layout)
    if ttl is None:
        ttl = _HOUR if control_plane else _DAY
    if control_plane and not (settings and settings.ha):
        raise click.ClickException("control planes join a cluster that was started with 'sextant up --ha'")
    if control_plane and not 0 < ttl <= _DAY:
        raise click.BadParameter("a control-plane token must expire within 24h", param_hint="--ttl")
    if settings is None or settings.joined or not (settings.advertise_address and (settings.node or control_plane)):
        raise click.ClickException(
            "machines join a cluster that was started here with a node and 'sextant up --advertise-address ADDRESS'"
        )
    text = _as_admin(data_dir, lambda client: create_token(client, layout, settings, ttl, control_plane=control_plane))
    click.echo(join_command(layout, settings, text, control_plane=control_plane) if print_join_command else text)
    return exit_codes.OK


@token.command("list")
@data_dir_option
@output_option()
def list_tokens(data_dir: Path, output: str = "text") -> int:
    """List the tokens, without their secret parts.

    \b
    Examples:
      sextant token list -o json
    """
    from sextant._cluster.bootstrap_tokens import SECRET_TYPE
    from sextant._shared.kube.client.resources import SECRETS

    found = [
        item
        for item in _as_admin(data_dir, lambda client: client.list(SECRETS, "kube-system"))["items"]
        if item["type"] == SECRET_TYPE
    ]
    items = [{"id": _field(secret, "token-id"), "expires": _field(secret, "expiration")} for secret in found]
    rows = [[item["id"] or "<none>", item["expires"] or "<none>"] for item in items]
    print_report(output, {"items": items}, format_table(["ID", "EXPIRES"], rows))
    return exit_codes.OK


@token.command()
@click.argument("name", metavar="TOKEN")
@data_dir_option
def delete(name: str, data_dir: Path) -> int:
    """Revoke a token, given whole or by its id. Nodes that have joined stay.

    \b
    Examples:
      sextant token delete abcdef
    """
    from sextant._shared.kube.client.resources import SECRETS

    name = name.partition(".")[0]
    _as_admin(data_dir, lambda client: client.delete(SECRETS, f"bootstrap-token-{name}", "kube-system"))
    click.echo(f'bootstrap token "{name}" deleted')
    return exit_codes.OK


def _field(secret: dict[str, Any], key: str) -> str | None:
    return base64.b64decode(secret.get("data", {}).get(key, "")).decode() or None


def _as_admin(data_dir: Path, work: Callable[[Any], Awaitable[Any]]) -> Any:
    import asyncio

    from sextant._shared.kube.client.endpoint import connect
    from sextant._shared.kube.client.kubeconfig import load_file
    from sextant._shared.wire.http.messages import TransportError

    layout = Layout(data_dir.absolute())
    config = load_file(require_kubeconfig(layout)).client_config()

    async def run() -> Any:
        client = connect(config, user_agent="sextant-cli")
        try:
            return await work(client)
        except TransportError as error:
            note_if_stopped(error, layout, config.server)
            raise
        finally:
            await client.close()

    return asyncio.run(run())
