"""The command line of an operator: ``run``, ``crds`` and ``manifests``."""

import argparse
import difflib
import sys
from collections.abc import Sequence
from pathlib import Path

_COMMANDS = ("run", "crds", "manifests")


def _port(text: str) -> int:
    if not text.isdecimal() or int(text) > 65535:
        raise argparse.ArgumentTypeError(f"{text!r} is not a port number")
    return int(text)


def parse(name: str, arguments: Sequence[str]) -> argparse.Namespace:
    """Parse the command line of the operator ``name``. The default command is ``run``.

    The process exits for ``--help`` and for a usage error.
    """
    parser = argparse.ArgumentParser(description=f"The Kubernetes operator {name}.", allow_abbrev=False)
    commands = parser.add_subparsers(dest="command")
    run = commands.add_parser("run", help="reconcile until interrupted (the default)", allow_abbrev=False)
    run.add_argument("--kubeconfig", type=Path, help="default: $KUBECONFIG, ~/.kube/config, or the pod's account")
    run.add_argument("--context", default="", help="the kubeconfig's context")
    run.add_argument("-n", "--namespace", default="", help="watch only this namespace")
    run.add_argument("--leader-elect", action="store_true", help=f"reconcile only while holding the Lease {name}")
    run.add_argument("--no-install-crds", action="store_true", help="do not apply the CustomResourceDefinitions")
    run.add_argument("--webhook-host", default="127.0.0.1", help="this machine's address, as the API server reaches it")
    run.add_argument("--webhook-port", type=_port, default=0, help="default: a free one")
    run.add_argument("--webhook-namespace", default="", help="serve behind the Service that 'manifests' puts there")
    run.add_argument("--expire-webhooks", action="store_true", help="have webhooks skipped a minute after a kill")
    run.add_argument("--health-port", type=_port, default=0, help="serve /healthz, /readyz and /metrics on this port")
    run.add_argument("--health-host", default="127.0.0.1", help="the address for --health-port; default: %(default)s")
    run.add_argument("-v", "--verbose", action="store_true", help="log every reconcile")
    crds = commands.add_parser("crds", help="print the CustomResourceDefinitions")
    crds.add_argument("-n", "--namespace", default="default", help="where the conversion webhook runs")
    manifests = commands.add_parser("manifests", help="print the definitions, RBAC rules and a Deployment")
    manifests.add_argument("--image", required=True, help="an image whose entry point is this program")
    manifests.add_argument("-n", "--namespace", default="default", help="where the operator runs")
    first = arguments[0] if arguments else ""
    if first in ("-h", "--help") or difflib.get_close_matches(first, _COMMANDS, cutoff=0.7):
        return parser.parse_args(arguments)
    # Without a command the program may have arguments of its own, which it has parsed before calling main().
    options, unknown = parser.parse_known_args(["run", *arguments])
    if unknown:
        sys.stderr.write(f"warning: the operator framework ignores these arguments: {' '.join(unknown)}\n")
    return options
