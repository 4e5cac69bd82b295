"""``sextant console``, which opens the web console, and ``sextant run console``, which serves it."""

import os
import sys
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, NoReturn
from urllib.parse import urlsplit

import click

from sextant._cluster.layout import Layout, default_data_dir
from sextant._cluster.ports import CONSOLE_PORT
from sextant._cluster.systems import chosen, console_directory, console_sources
from sextant._tools.cli.conventions.no_cluster import require_kubeconfig
from sextant._tools.cli.linux_only import is_linux
from sextant._tools.cli.local_cluster import running_settings
from sextant._tools.cli.options import Connection, ResourceCommand, connection_options
from sextant._tools.cli.output import show
from sextant._tools.cli.runoptions import log_format_option, log_level_option
from sextant._tools.console.web.config import ConsoleConfig

if TYPE_CHECKING:
    from sextant._shared.kube.client.debug_container import Toolbox
    from sextant._shared.kube.client.kubeconfig import ClientConfig

_DESCRIPTOR_VARIABLE = "SEXTANT_CONSOLE_DESCRIPTOR"
_SOURCES = {
    "prometheus": "A Prometheus-compatible server, for charts, alerts and dashboards.",
    "traces": "The Collector's explorer, for traces and their logs.",
    "mesh": "The mesh's monitoring port. No view reads it; /data/mesh/debug/traffic and syncz are forwarded to it.",
    "models": "The inference server's HTTP port.",
}


def _checked_url(_context: click.Context, _option: click.Parameter, url: str) -> str:
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        is_valid = False
    if url and not is_valid:
        raise click.BadParameter(f"{url!r} is not a URL such as http://127.0.0.1:9090")
    return url.rstrip("/")


def _source_options(command: Callable[..., Any]) -> Callable[..., Any]:
    for name, text in reversed(_SOURCES.items()):
        command = click.option(f"--{name}", default="", metavar="URL", callback=_checked_url, help=text)(command)
    return command


@click.command(cls=ResourceCommand)
@click.option("--print-url", is_flag=True, help="Print the sign-in link instead of opening a browser.")
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, file_okay=False),
    help="The data directory of the cluster whose console to open.  [default: that of 'sextant up']",
)
@click.option("--port", type=click.IntRange(1, 65535), help="Serve a console on this port of 127.0.0.1.")
@_source_options
@connection_options
def console(print_url: bool, data_dir: Path | None, port: int | None, connection: Connection, **sources: str) -> int:
    """Open the web console, signed in as the kubeconfig's user.

    The link works once, within five minutes. If the cluster is that of 'sextant up' and runs a console, the command
    returns at once. Otherwise, or with --port, a URL or a credential plug-in, it serves one until it is interrupted.

    \b
    Examples:
      sextant console
      sextant console --print-url                  a link for another browser, or through an SSH tunnel
      sextant console --as jane                    what the user jane may see and do
      sextant console --kubeconfig ~/.kube/prod --prometheus http://127.0.0.1:9090
    """
    from dataclasses import replace

    from sextant._cluster.serve import run_loop
    from sextant._tools.cli.kubectl.session import client_config
    from sextant._tools.console.web.links import request_link

    if sources["mesh"]:
        show("warning: --mesh changes no view: the service graph comes from --prometheus and --traces", err=True)
    layout = Layout((data_dir or default_data_dir()).absolute())
    if data_dir and not connection.kubeconfig:
        config = client_config(replace(connection, kubeconfig=require_kubeconfig(layout)), allow_exec=False)
    else:
        config = client_config(connection)
    config = replace(config, namespace=connection.namespace or config.namespace)
    known, has_console = _local_sources(layout, config)
    has_plugin = config.exec_plugin or config.oidc_user  # it runs as the user
    if port or any(sources.values()) or not has_console or has_plugin:
        given = known | {name: url for name, url in sources.items() if url}
        return _serve_for(config, _configuration(port or 0, given), layout, print_url=print_url)

    async def ask() -> int:
        toolbox = await _toolbox(layout, config)
        _show(await request_link(console_directory(layout), CONSOLE_PORT, config, toolbox), print_url=print_url)
        return 0

    return run_loop(ask())


def _local_sources(layout: Layout, config: ClientConfig) -> tuple[dict[str, str], bool]:
    """Return the data sources of the running local cluster, and whether it has a console, if ``config`` leads to it."""
    if not (settings := running_settings(layout, config.server)):
        return {}, False
    return console_sources(settings), any(system.name == "console" for system in chosen(settings))


async def _toolbox(layout: Layout, config: ClientConfig) -> Toolbox | None:
    """Give the local node the image of debug shells, which the console's server has no right to do."""
    if not is_linux():
        return None
    from sextant._shared.foundation.errors import SextantError, one_sentence
    from sextant._tools.project.builds.toolbox import load_toolbox

    try:
        return await load_toolbox(layout, config.server, lambda line: show(line, err=True), may_install=False)
    except (SextantError, OSError) as error:
        show(f"warning: debug shells will pull their image: {one_sentence(error)}", err=True)
        return None


def _configuration(port: int, sources: Mapping[str, str], directory: str = "", descriptor: int = -1) -> ConsoleConfig:
    import msgspec

    return msgspec.structs.replace(ConsoleConfig(port, directory, descriptor=descriptor), **sources)


def _serve_for(config: ClientConfig, settings: ConsoleConfig, layout: Layout, *, print_url: bool) -> int:
    """Serve a console in the foreground, and show one link to it."""
    import asyncio
    import signal

    from sextant._cluster.serve import run_loop
    from sextant._shared.foundation.lifecycle import running
    from sextant._shared.foundation.platform import signals
    from sextant._tools.console.web.server import ConsoleServer

    async def serve() -> int:
        server, stop = ConsoleServer(settings), asyncio.Event()
        for number in (signal.SIGINT, signal.SIGTERM):
            signals.add_handler(number, stop.set)
        async with running({"console": server}):
            _show(await server.link(config, await _toolbox(layout, config)), print_url=print_url)
            click.echo(f"serving the console of {config.server} at {server.url}; Ctrl-C stops it", err=True)
            await stop.wait()
        return 0

    return run_loop(serve())


def _show(link: str, *, print_url: bool) -> None:
    """Open the link in a graphical browser. Print it if asked to, or if there is none."""
    has_desktop = sys.platform in ("darwin", "win32") and not os.environ.get("SSH_CONNECTION")
    has_browser = has_desktop or any(os.environ.get(name) for name in ("DISPLAY", "WAYLAND_DISPLAY", "BROWSER"))
    if not print_url:
        import threading
        import webbrowser

        from sextant._tools.cli.sign_in_page import write_sign_in_page

        if has_browser:  # in a thread, because some browsers do not return until they are closed
            threading.Thread(target=webbrowser.open, args=[write_sign_in_page(link).as_uri()]).start()
        advice = "if the console does not open, use" if has_browser else "open"
        click.echo(f"{advice} this link, which works once and for five minutes:", err=True)
    click.echo(link)


@click.command("console")
@click.option("--port", type=click.IntRange(1, 65535), default=CONSOLE_PORT, show_default=True, help="On 127.0.0.1.")
@click.option(
    "--directory",
    type=click.Path(path_type=Path, file_okay=False),
    help="Where to put the socket for sign-in links.  [default: console in the data directory]",
)
@click.option("--on-demand", is_flag=True, help="Load the server only when the first connection arrives.")
@_source_options
@log_format_option
@log_level_option
def run_console(
    port: int, directory: Path | None, on_demand: bool, log_format: str, log_level: str, **sources: str
) -> int:
    """Run the web console of 'sextant up'. 'sextant console' signs in to it.

    \b
    Examples:
      sextant run console --directory ./console --port 8080
    """
    descriptor = int(os.environ.pop(_DESCRIPTOR_VARIABLE, "-1"))
    if on_demand and descriptor < 0:
        _stand_by(port)
    from sextant._cluster.serve import serve

    if directory is None:
        directory = console_directory(layout := Layout(default_data_dir()))
        for parent in (layout.root, layout.run):  # mkdir gives its mode to no parent
            parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    config = _configuration(port, sources, str(directory.absolute()), descriptor)
    return serve([lambda: {"console": config}], log_format=log_format, level=log_level)


def _stand_by(port: int) -> NoReturn:
    """Listen, report readiness, and become the standby process, which runs this command again when a client comes."""
    import socket

    from sextant._cluster.sdnotify import Notifier
    from sextant._tools.console import web

    listening = socket.create_server(("127.0.0.1", port))
    listening.set_inheritable(True)
    descriptor = os.environ[_DESCRIPTOR_VARIABLE] = str(listening.fileno())
    Notifier(os.environ.get("NOTIFY_SOCKET", "")).send("READY=1")
    standby = [sys.executable, "-I", "-S", str(Path(web.__file__).with_name("standby.py")), descriptor]
    os.execv(sys.executable, [*standby, sys.executable, *sys.orig_argv[1:]])  # noqa: S606 - our own command
