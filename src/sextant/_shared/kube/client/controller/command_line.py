"""The command line of an operator: ``run``, ``crds``, ``manifests`` and ``migrate``."""

import argparse
import asyncio
import difflib
import logging
import platform
import signal
import sys
import threading
import uuid
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import urlsplit

from sextant._shared.foundation import logs
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.platform import signals
from sextant._shared.kube.client.controller.deployment import Blueprint
from sextant._shared.kube.client.controller.health import Health
from sextant._shared.kube.client.controller.stored_versions import migrate
from sextant._shared.kube.client.controller.webhooks.server import DRAIN_SECONDS, WebhookOptions
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import ClientConfig, load_client_config
from sextant._shared.kube.client.leaderelection import LeaseSettings
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.client.shipping import command as shipping
from sextant._shared.wire.http.messages import TransportError
from sextant._shared.wire.http.proxies import is_loopback
from sextant._shared.wire.http.server import HttpServer, TCPListener

_COMMANDS = ("run", "crds", "manifests", "migrate")


class Runnable(Protocol):
    """The part of an ``Operator`` that the command ``run`` uses."""

    name: str
    namespace: str

    async def run(
        self, client: RestClient, *, lease: LeaseSettings | None, installs: bool, webhooks: WebhookOptions | None
    ) -> None: ...


def main(operator: Runnable, blueprint: Blueprint, health: Health, arguments: Sequence[str] | None) -> None:
    """Carry out the command in ``arguments``, or else the one that the process was started with."""
    options = parse(operator.name, sys.argv[1:] if arguments is None else arguments)
    if options.command == "manifests":
        shipping.write_manifests(options, blueprint.program)
        return
    if options.command == "crds":
        sys.stdout.write(yamlio.dump_all(blueprint.converting_at(blueprint.webhooks.in_cluster(options.namespace))))
        return
    if options.command == "migrate":
        _run_to_end(_migrate(blueprint, options))
        return
    if not options.webhook_namespace and (options.staged or options.webhook_cert_dir):
        sys.exit("error: --staged and --webhook-cert-dir are for a deployed operator: give --webhook-namespace")
    logs.configure(unfolds_tracebacks=True)
    logging.getLogger("sextant.operator").setLevel(logging.DEBUG if options.verbose else logging.NOTSET)
    operator.namespace = options.namespace or operator.namespace
    with suppress(KeyboardInterrupt, asyncio.CancelledError):
        _run_to_end(_run(operator, blueprint, health, options))


def _run_to_end(command: Coroutine[Any, Any, None]) -> None:
    try:
        asyncio.run(command)
    except (SextantError, TransportError, TimeoutError) as error:
        sys.exit(f"error: {error}")


def _client_config(options: argparse.Namespace) -> ClientConfig:
    paths = [options.kubeconfig] if options.kubeconfig else None
    return load_client_config(paths, options.context, allow_exec=True)


async def _migrate(blueprint: Blueprint, options: argparse.Namespace) -> None:
    async with connect(_client_config(options), user_agent=blueprint.name) as client:
        for definition in blueprint.definitions():
            sys.stdout.write(f"{await migrate(client, definition)}\n")


async def _run(operator: Runnable, blueprint: Blueprint, health: Health, options: argparse.Namespace) -> None:
    config = _client_config(options)
    webhooks = WebhookOptions(
        options.webhook_host,
        options.webhook_port,
        options.webhook_namespace,
        expires=options.expire_webhooks,
        certificate_directory=options.webhook_cert_dir,
        revision=options.staged,
        drain_seconds=DRAIN_SECONDS,
    )
    if blueprint.webhooks and is_loopback(webhooks.host) and not is_loopback(urlsplit(config.server).hostname or ""):
        raise SextantError(f"{config.server} cannot reach webhooks at {webhooks.host}: give --webhook-host")
    client = connect(config, user_agent=operator.name)
    identity = f"{platform.node()}_{uuid.uuid4()}"
    lease = LeaseSettings(config.namespace or "default", operator.name, identity) if options.leader_elect else None
    if threading.current_thread() is threading.main_thread() and (task := asyncio.current_task()):
        signals.add_handler(signal.SIGTERM, task.cancel)  # releases the lease
    listener = TCPListener(options.health_host, options.health_port)
    servers = {"health": HttpServer(health, [listener], clock=client.clock)} if options.health_port else {}
    try:
        async with running(servers, clock=client.clock):
            await operator.run(client, lease=lease, installs=not options.no_install_crds, webhooks=webhooks)
    finally:
        await client.close()


def _port(text: str) -> int:
    if not text.isdecimal() or int(text) > 65535:
        raise argparse.ArgumentTypeError(f"{text!r} is not a port number")
    return int(text)


def _add_cluster_arguments(command: argparse.ArgumentParser) -> None:
    command.add_argument("--kubeconfig", type=Path, help="default: $KUBECONFIG, ~/.kube/config, or the pod's account")
    command.add_argument("--context", default="", help="the kubeconfig's context")


def parse(name: str, arguments: Sequence[str]) -> argparse.Namespace:
    """Parse the command line of the operator ``name``. The default command is ``run``.

    The process exits for ``--help`` and for a usage error.
    """
    parser = argparse.ArgumentParser(description=f"The Kubernetes operator {name}.", allow_abbrev=False)
    commands = parser.add_subparsers(dest="command")
    run = commands.add_parser("run", help="reconcile until interrupted (the default)", allow_abbrev=False)
    _add_cluster_arguments(run)
    run.add_argument("-n", "--namespace", default="", help="watch only this namespace")
    run.add_argument("--leader-elect", action="store_true", help=f"reconcile only while holding the Lease {name}")
    run.add_argument("--no-install-crds", action="store_true", help="do not apply the CustomResourceDefinitions")
    run.add_argument("--webhook-host", default="127.0.0.1", help="this machine's address, as the API server reaches it")
    run.add_argument("--webhook-port", type=_port, default=0, help="default: a free one")
    run.add_argument("--webhook-namespace", default="", help="serve behind the Service that 'manifests' puts there")
    run.add_argument("--webhook-cert-dir", type=Path, help="serve the tls.crt and tls.key of this folder")
    run.add_argument("--staged", default="", metavar="HASH", help="publish CRDs and webhooks once all pods have it")
    run.add_argument("--expire-webhooks", action="store_true", help="have webhooks skipped a minute after a kill")
    run.add_argument("--health-port", type=_port, default=0, help="serve /healthz, /readyz and /metrics on this port")
    run.add_argument("--health-host", default="127.0.0.1", help="the address for --health-port; default: %(default)s")
    run.add_argument("-v", "--verbose", action="store_true", help="log every reconcile")
    crds = commands.add_parser("crds", help="print the CustomResourceDefinitions")
    crds.add_argument("-n", "--namespace", default="default", help="where the conversion webhook runs")
    shipping.add_arguments(commands.add_parser("manifests", help="write what deploys it: YAML or a Helm chart"))
    _add_cluster_arguments(commands.add_parser("migrate", help="store all objects in their storage version"))
    first = arguments[0] if arguments else ""
    if first in ("-h", "--help") or difflib.get_close_matches(first, _COMMANDS, cutoff=0.7):
        return parser.parse_args(arguments)
    # Without a command the program may have arguments of its own, which it has parsed before calling main().
    options, unknown = parser.parse_known_args(["run", *arguments])
    if unknown:
        sys.stderr.write(f"warning: the operator framework ignores these arguments: {' '.join(unknown)}\n")
    return options
