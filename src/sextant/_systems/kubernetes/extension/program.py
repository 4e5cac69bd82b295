"""The command line of a one-file extension API server."""

import argparse
import asyncio
import logging
import signal
from collections.abc import Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path

from sextant._shared.foundation import logs
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.files.scratch import scratch_directory
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.platform import signals
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_client_config
from sextant._shared.kube.client.shipping import command
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.kubernetes.extension.deployment import ServingCertificate, describe
from sextant._systems.kubernetes.extension.group import ApiGroup
from sextant._systems.kubernetes.extension.secure import SecureServingOptions
from sextant._systems.kubernetes.extension.server import ExtensionServer, ServerOptions


def main(group: ApiGroup, arguments: Sequence[str] | None = None, *, rules: Sequence[JSONObject] = ()) -> None:
    """Run ``group`` as a standalone extension API server until SIGINT or SIGTERM, or print its ``manifests``.

    ``arguments`` are the command line, by default that of the process. ``rules`` are further RBAC rules for the
    manifests, for what the group's functions and the cluster's admission policies read.
    """
    parser = _parser(group)
    flags = parser.parse_args(arguments)
    if flags.command == "manifests":
        command.write_manifests(flags, partial(describe, group, rules))
        return
    if bool(flags.tls_cert_file) != bool(flags.tls_private_key_file):
        parser.error("--tls-cert-file and --tls-private-key-file go together")
    if flags.service_namespace and flags.tls_cert_file:
        parser.error("--service-namespace makes its own certificate: with --tls-cert-file, give --no-register instead")
    logs.configure()
    try:
        asyncio.run(_serve(group, flags))
    except (SextantError, TransportError, OSError) as error:
        parser.exit(1, f"error: {one_sentence(error)}\n")


def _parser(group: ApiGroup) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=f"Serves the API group {group.name}/{group.version}.")
    parser.add_argument("--kubeconfig", type=Path, help="default: $KUBECONFIG, ~/.kube/config, the pod's account")
    parser.add_argument("--bind-address", default="127.0.0.1", help="default: %(default)s")
    parser.add_argument("--secure-port", type=int, default=0, help="default: a free one")
    parser.add_argument("--tls-cert-file", default="", help="default: a self-signed certificate")
    parser.add_argument("--tls-private-key-file", default="")
    parser.add_argument("--external-name", default="localhost", help="this host as the API server reaches it")
    parser.add_argument("--no-register", action="store_true", help="leave Service and APIService to your manifests")
    parser.add_argument("--service-namespace", default="", help="serve behind the Service that 'manifests' puts there")
    commands = parser.add_subparsers(dest="command")
    manifests = commands.add_parser("manifests", help="print the APIService, RBAC rules and a Deployment")
    command.add_arguments(manifests)
    manifests.set_defaults(replicas=1)  # each process counts its own resource versions
    return parser


async def _serve(group: ApiGroup, flags: argparse.Namespace) -> None:
    stop = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signals.add_handler(number, stop.set)
    config = load_client_config([flags.kubeconfig] if flags.kubeconfig else None, allow_exec=True)
    async with AsyncExitStack() as stack:
        client = connect(config, user_agent=group.name)
        stack.push_async_callback(client.close)
        certificate_file, key_file = flags.tls_cert_file, flags.tls_private_key_file
        if flags.service_namespace:
            file = Path(stack.enter_context(scratch_directory("extension-")), "tls.pem")
            certificate = ServingCertificate(group, client, flags.service_namespace, file)
            await stack.enter_async_context(running({"certificate": certificate}))
            certificate_file = key_file = str(file)
        listening = SecureServingOptions(flags.bind_address, flags.secure_port, certificate_file, key_file)
        registers = not (flags.no_register or flags.service_namespace)
        server = ExtensionServer(
            group, client, ServerOptions(listening, registers, flags.external_name, config.namespace)
        )
        await stack.enter_async_context(running({"extension": server}))
        logging.getLogger("sextant.extension").info("serving %s/%s on port %d", group.name, group.version, server.port)
        await stop.wait()
