"""Asks the cluster that the command line names. One that is absent, slow or refusing has no names.

No credential plug-in runs, since it could prompt or open a browser.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import NamedTuple

import click

from sextant._shared.kube.client import kubeconfig
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.rest import Selection
from sextant._tools.cli.completion.deadline import result_within
from sextant._tools.cli.kubectl.session import USER_AGENT, Session, client_config, kubeconfig_paths
from sextant._tools.cli.options import NAMES, Connection

_CLUSTER_SECONDS = 2.0


class Kind(NamedTuple):
    """The words for a resource type that can be listed."""

    plural: str
    other_names: tuple[str, ...]


def kinds(context: click.Context) -> list[Kind]:
    """Return the kinds that the cluster serves, or else Kubernetes' built-in ones."""
    if mapper := _ask(context, lambda session: session.discovery.mapper()):
        served = [one for one in mapper if "list" in one.verbs]
        return [Kind(one.type.plural, (*one.short_names, *one.categories)) for one in served]
    from sextant._shared.kube.kinds.kinds import catalog

    built_in = [one for one in catalog().resources() if "list" in one.verbs]
    return [Kind(one.plural, (*one.short_names, *one.categories)) for one in built_in]


def object_names(context: click.Context, kind: str) -> list[str]:
    async def read(session: Session) -> list[str]:
        resource = (await session.discovery.mapper()).find(kind)
        listed = await session.client.list(resource.type, session.namespace, selection=Selection(metadata_only=True))
        return [item["metadata"]["name"] for item in listed["items"]]

    return _ask(context, read) or []


def containers_of(context: click.Context, word: str) -> list[str]:
    """Return the containers of the pod that ``logs`` or ``exec`` would take for ``POD`` or ``TYPE/NAME``."""
    from sextant._tools.cli.kubectl.pods import container_names, named_pods

    pods = _ask(context, lambda session: named_pods(session, word))
    return container_names(pods[0]) if pods else []


def context_names(context: click.Context) -> list[str]:
    return list(kubeconfig.load(kubeconfig_paths(_connection(context))).contexts)


def _ask[Result](context: click.Context, question: Callable[[Session], Awaitable[Result]]) -> Result | None:
    async def ask() -> Result | None:
        connection = _connection(context)
        config = client_config(connection, allow_exec=False)
        if b"ENCRYPTED" in (config.key_data or b""):  # OpenSSL would ask for the pass phrase at the terminal
            return None
        client = connect(config, user_agent=USER_AGENT)
        namespace = connection.namespace or config.namespace
        try:
            return await question(Session(client, Discovery(client), namespace, bool(connection.namespace)))
        finally:
            await client.close()

    return result_within(_CLUSTER_SECONDS, lambda: asyncio.run(ask()))


def _connection(context: click.Context) -> Connection:
    before = context.find_root().params
    chosen = {name: context.params.get(name) or before.get(name) for name in NAMES}
    return Connection(**{name: value for name, value in chosen.items() if value})
