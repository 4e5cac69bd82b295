"""The command line of a one-file extension API server."""

import argparse
import asyncio
import logging
import signal
from collections.abc import Sequence
from contextlib import AsyncExitStack
from pathlib import Path

from sextant._shared.foundation import logs
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.platform import signals
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_client_config
from sextant._systems.kubernetes.extension.group import ApiGroup
from sextant._systems.kubernetes.extension.secure import SecureServingOptions
from sextant._systems.kubernetes.extension.server import ExtensionServer, ServerOptions


def main(group: ApiGroup, arguments: Sequence[str] | None = None) -> None:
    """Run ``group`` as a standalone extension API server until SIGINT or SIGTERM.

    ``arguments`` are the command-line flags, by default those of the process.
    """
    parser = argparse.ArgumentParser(description=f"Serves the API group {group.name}/{group.version}.")
    parser.add_argument("--kubeconfig", type=Path, help="default: $KUBECONFIG, ~/.kube/config, the pod's account")
    parser.add_argument("--bind-address", default="127.0.0.1", help="default: %(default)s")
    parser.add_argument("--secure-port", type=int, default=0, help="default: a free one")
    parser.add_argument("--tls-cert-file", default="", help="default: a self-signed certificate")
    parser.add_argument("--tls-private-key-file", default="")
    parser.add_argument("--external-name", default="localhost", help="this host as the API server reaches it")
    parser.add_argument("--no-register", action="store_true", help="leave Service and APIService to your manifests")
    flags = parser.parse_args(arguments)
    if bool(flags.tls_cert_file) != bool(flags.tls_private_key_file):
        parser.error("--tls-cert-file and --tls-private-key-file go together")
    logs.configure()
    try:
        asyncio.run(_serve(group, flags))
    except (SextantError, OSError) as error:
        parser.exit(1, f"error: {one_sentence(error)}\n")


async def _serve(group: ApiGroup, flags: argparse.Namespace) -> None:
    stop = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signals.add_handler(number, stop.set)
    config = load_client_config([flags.kubeconfig] if flags.kubeconfig else None, allow_exec=True)
    listening = SecureServingOptions(
        flags.bind_address, flags.secure_port, flags.tls_cert_file, flags.tls_private_key_file
    )
    options = ServerOptions(listening, not flags.no_register, flags.external_name, config.namespace)
    async with AsyncExitStack() as stack:
        client = connect(config, user_agent=group.name)
        stack.push_async_callback(client.close)
        server = ExtensionServer(group, client, options)
        await stack.enter_async_context(running({"extension": server}))
        logging.getLogger("sextant.extension").info("serving %s/%s on port %d", group.name, group.version, server.port)
        await stop.wait()
