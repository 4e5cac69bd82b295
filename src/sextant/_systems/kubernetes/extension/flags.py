"""The flags that kube-scheduler and kube-controller-manager share: API access, leader election, serving and logging."""

import argparse
from dataclasses import replace
from pathlib import Path
from typing import NoReturn

from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.reasons import by_name
from sextant._shared.kube.client.kubeconfig import ClientConfig, in_cluster, load_file
from sextant._shared.kube.kinds.versions.history import ON_IN_SEXTANT, gate_state
from sextant._shared.kube.kinds.versions.release import NEWEST
from sextant._systems.kubernetes.extension.secure import SecureServingOptions

VERSION = f"Kubernetes v{NEWEST}.0+sextant"
DEBUG_FROM = 4
_TRUE, _FALSE = ("1", "t", "true"), ("0", "f", "false")
_ELECTION = ("lease-duration", "renew-deadline", "retry-period", "resource-lock", "resource-name", "resource-namespace")
_WITHOUT_EFFECT = by_name(
    {
        "the API client's rate and encoding are not tunable": "kube-api-qps kube-api-burst kube-api-content-type",
        "there is no Go profiler or klog": "profiling contention-profiling vmodule log-flush-frequency",
        "the secure port has fixed limits": "http2-max-streams-per-connection",
    }
)


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        raise ConfigError(message.replace("unrecognized arguments", "unknown flag"))


def switch(text: str) -> bool:
    """Parse a boolean flag's value."""
    if text.lower() not in _TRUE + _FALSE:
        raise argparse.ArgumentTypeError(f"{text!r} is neither true nor false")
    return text.lower() in _TRUE


def require_default_gates(flags: argparse.Namespace) -> None:
    """Raise ``ConfigError`` for an entry of ``--feature-gates`` that asks for what this component does not do."""
    entries = [entry.strip() for text in flags.feature_gates or () for entry in text.split(",") if entry.strip()]
    for entry in entries:
        name, _, value = entry.removeprefix("kube:").partition("=")
        state = gate_state(name, NEWEST)
        is_on = state.default or name in ON_IN_SEXTANT
        if not state.stage:
            raise ConfigError(f"--feature-gates {entry}: Kubernetes {NEWEST} has no such gate")
        if value.lower() not in (_TRUE if is_on else _FALSE):
            raise ConfigError(f"--feature-gates {entry} cannot be done: this gate is always {'on' if is_on else 'off'}")


def component_parser(name: str, *, secure_port: int) -> argparse.ArgumentParser:
    """Return a parser with the shared flags. It raises ConfigError instead of exiting."""
    parser = _Parser(name, f"{name} [flags]", allow_abbrev=False, add_help=False)
    flag = parser.add_argument
    flag("--kubeconfig", default="", metavar="FILE", help="default: the pod's service account")
    flag("--master", default="", metavar="URL", help="the API server, in place of the kubeconfig's")
    flag("--leader-elect", type=switch, nargs="?", const=True, metavar="BOOL", help="default: true")
    for setting in _ELECTION:
        flag(f"--leader-elect-{setting}", dest=setting.replace("-", "_"), metavar="VALUE")
    flag("--bind-address", default="127.0.0.1", metavar="IP", help="default: %(default)s")
    flag("--secure-port", type=int, default=secure_port, metavar="PORT", help="0 serves nothing; default: %(default)s")
    flag("--tls-cert-file", default="", metavar="FILE", help="default: a self-signed certificate")
    flag("--tls-private-key-file", default="", metavar="FILE")
    flag(
        "--authentication-kubeconfig",
        "--authorization-kubeconfig",
        dest="reviewer",
        metavar="FILE",
        help="the cluster that authenticates and authorizes callers; default: that of --kubeconfig",
    )
    flag("--feature-gates", action="append", metavar="GATES", help="only the defaults are accepted")
    flag("--logging-format", choices=("text", "json"), default="text")
    flag("-v", "--v", type=int, default=0, metavar="LEVEL", help=f"from {DEBUG_FROM}: debug messages")
    for ignored, reason in _WITHOUT_EFFECT.items():
        flag(f"--{ignored}", nargs="?", metavar="VALUE", help=f"no effect: {reason}")
    flag("--version", action="store_true")
    flag("-h", "--help", action="store_true")
    return parser


def serving_options(flags: argparse.Namespace) -> SecureServingOptions | None:
    """Build the HTTPS serving options from the parsed flags, or return None for ``--secure-port=0``."""
    if not 0 <= flags.secure_port <= 65535:
        raise ConfigError(f"--secure-port {flags.secure_port} must be between 0 and 65535, inclusive")
    if bool(flags.tls_cert_file) != bool(flags.tls_private_key_file):
        raise ConfigError("--tls-cert-file and --tls-private-key-file belong together")
    if not flags.secure_port:
        return None
    return SecureServingOptions(flags.bind_address, flags.secure_port, flags.tls_cert_file, flags.tls_private_key_file)


def client_config(kubeconfig: str, master: str) -> ClientConfig:
    """Build the client configuration from ``--kubeconfig`` and ``--master``, which overrides the server URL.

    If neither is set, the in-cluster configuration of the pod's service account is used.
    """
    if not kubeconfig:
        return ClientConfig(master) if master else in_cluster()
    found = load_file(Path(kubeconfig)).client_config()
    return replace(found, server=master or found.server)
