"""Options of every ``sextant run`` command."""

from pathlib import Path

import click

log_format_option = click.option(
    "--log-format",
    type=click.Choice(["text", "json"]),
    default="text",
    show_default=True,
    help="The log format.",
)
log_level_option = click.option(
    "--log-level",
    type=click.Choice(["debug", "info", "warning", "error"]),
    default="info",
    show_default=True,
    help="The minimum log level.",
)
kubeconfig_option = click.option(
    "--kubeconfig",
    type=click.Path(path_type=Path, dir_okay=False),
    help="The kubeconfig to use. [default: the one in the data directory]",
)
config_option = click.option(
    "--config",
    "config_file",
    type=click.Path(path_type=Path, dir_okay=False),
    help="A YAML file with the configuration.",
)


def socket_path(context: click.Context, option: click.Parameter, text: str | None) -> Path | None:
    del context, option
    return Path(text.removeprefix("unix://")).absolute() if text else None


address_option = click.option(
    "--address",
    "-a",
    metavar="SOCKET",
    callback=socket_path,
    help="The runtime's socket.  [default: run/cri.sock in the data directory]",
)


def checked_store(context: click.Context, option: click.Parameter, url: str | None) -> str | None:
    del context
    if not url:
        return url
    from sextant._systems.etcd.factory import cluster_at

    try:
        cluster_at(url)
    except ValueError as error:
        raise click.BadParameter(str(error), param=option) from None
    return url
