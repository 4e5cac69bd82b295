"""A command's API session: kubeconfig, discovery and namespace.

The kubeconfig is the first of ``--kubeconfig``, ``$KUBECONFIG``, ``~/.kube/config``, the local cluster's, and the
in-cluster service account.
"""

import asyncio
import os
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from pathlib import Path

import click

from sextant._cluster.layout import Layout, default_data_dir
from sextant._shared.foundation.clock import Clock, SystemClock
from sextant._shared.foundation.files import presence
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import (
    ClientConfig,
    Kubeconfig,
    KubeconfigError,
    default_paths,
    in_cluster,
    load,
)
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.cli.kubectl.server_warnings import WarningTransport
from sextant._tools.cli.linux_only import is_linux
from sextant._tools.cli.options import Connection

USER_AGENT = "sextant-cli"


@dataclass(slots=True)
class Session:
    """The API client and context of one resource command."""

    client: RestClient
    discovery: Discovery
    namespace: str
    is_namespace_given: bool = False
    server: str = ""
    clock: Clock = field(default_factory=SystemClock)
    kubeconfigs: tuple[Path, ...] = ()


def kubeconfig_paths(connection: Connection) -> list[Path]:
    """Return the kubeconfig files to load, in merge order.

    Raises:
        KubeconfigError: the file given with ``--kubeconfig`` does not exist.

    """
    if connection.kubeconfig is not None:
        if not presence.is_file(connection.kubeconfig):
            raise KubeconfigError(f"stat {connection.kubeconfig}: no such file or directory")
        return [connection.kubeconfig]
    paths = default_paths()
    if os.environ.get("KUBECONFIG") or any(presence.is_file(path) for path in paths):
        return paths
    return [Layout(default_data_dir()).kubeconfig]


def client_config(connection: Connection, *, allow_exec: bool = True) -> ClientConfig:
    """Return the kubeconfig's current context with the command line's overrides.

    Only a file that kubectl would read may name a credential plug-in: a data directory can be another user's.
    """
    paths = kubeconfig_paths(connection)
    is_chosen = connection.kubeconfig is not None or paths == default_paths()
    config = _base_config(load(paths), connection, allow_exec=allow_exec and is_chosen)
    if connection.server:
        config = replace(config, server=connection.server)
    if connection.user:
        config = replace(config, impersonate=connection.user, impersonate_groups=connection.groups)
    elif connection.groups:
        if not config.impersonate:
            raise click.ClickException("--as-group needs --as")
        config = replace(config, impersonate_groups=connection.groups)
    return config


def _base_config(merged: Kubeconfig, connection: Connection, *, allow_exec: bool) -> ClientConfig:
    if merged.clusters or connection.context:
        return merged.client_config(connection.context, allow_exec=allow_exec)
    if connection.server:
        return ClientConfig(connection.server)
    if os.environ.get("KUBERNETES_SERVICE_HOST"):
        return in_cluster()
    from sextant._cluster.invocation import to_type

    start = to_type("up") if is_linux() else "sextant test -- COMMAND"
    causes = [
        f"{path} {'names no cluster' if path.exists() else 'is not there'}" for path in kubeconfig_paths(connection)
    ]
    raise KubeconfigError(
        f"no kubeconfig: {', '.join(causes)}; start a cluster with '{start}' or name one with --kubeconfig"
    )


def open_session(connection: Connection, *, shows_warnings: bool = True) -> Session:
    config = client_config(connection)
    client = connect(config, user_agent=USER_AGENT)
    if shows_warnings:
        client.transport = WarningTransport(client.transport)
    if connection.request_timeout and (seconds := _timeout(connection.request_timeout)):
        client.timeout_seconds = seconds
    namespace = connection.namespace or config.namespace
    paths = tuple(kubeconfig_paths(connection))
    return Session(client, Discovery(client), namespace, bool(connection.namespace), config.server, kubeconfigs=paths)


def _timeout(text: str) -> float:
    from sextant._tools.cli.durations import parse_duration

    try:
        return parse_duration(text)
    except ValueError as error:
        raise KubeconfigError(f"invalid argument for --request-timeout: {error}") from error


def run(connection: Connection, work: Callable[[Session], Awaitable[int]]) -> int:
    """Open an API session with the ``connection`` flags, run ``work`` on it, close it, and return the exit code."""

    async def main() -> int:
        session = open_session(connection)
        try:
            return await work(session)
        except TransportError as error:
            from sextant._tools.cli.conventions.no_cluster import note_if_stopped

            note_if_stopped(error, Layout(default_data_dir()), session.server)
            raise
        finally:
            await session.client.close()

    return asyncio.run(main())
