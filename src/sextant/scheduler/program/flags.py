"""The ``kube-scheduler`` command. Leader election flags override the file, which overrides ``--kubeconfig``."""

import argparse
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import NoReturn

import msgspec
import orjson

from sextant.client.kubeconfig import ClientConfig, in_cluster, load_file
from sextant.extension.secure import SecureServingOptions
from sextant.foundation import yamlio
from sextant.foundation.config import ConfigError
from sextant.foundation.errors import SextantError
from sextant.foundation.frontend import Program, Serve
from sextant.foundation.jsonio import JSONObject
from sextant.foundation.registry import Factory
from sextant.scheduler.config.file import (
    KubeSchedulerConfiguration,
    LeaderElection,
    parse_configuration,
    read_configuration,
)
from sextant.scheduler.config.settings import SchedulerConfig
from sextant.scheduler.program.standalone import StandaloneConfig

VERSION = "Kubernetes v1.37.0+sextant"
DEBUG_FROM = 4
_ELECTION = ("lease-duration", "renew-deadline", "retry-period", "resource-lock", "resource-name", "resource-namespace")
_WITHOUT_EFFECT = (
    "kube-api-qps",
    "kube-api-burst",
    "kube-api-content-type",
    "profiling",
    "contention-profiling",
    "vmodule",
    "log-flush-frequency",
    "http2-max-streams-per-connection",
)
"""Flags that are accepted but ignored; they tune the original's performance and logging."""


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        raise ConfigError(message.replace("unrecognized arguments", "unknown flag"))


def _switch(text: str) -> bool:
    if text.lower() not in ("1", "t", "true", "0", "f", "false"):
        raise argparse.ArgumentTypeError(f"{text!r} is neither true nor false")
    return text.lower() in ("1", "t", "true")


def _parser() -> _Parser:
    parser = _Parser("kube-scheduler", "kube-scheduler [flags]", allow_abbrev=False, add_help=False)
    flag = parser.add_argument
    flag("--config", type=Path, metavar="FILE", help="a KubeSchedulerConfiguration")
    flag("--write-config-to", type=Path, metavar="FILE", help="write the configuration and exit")
    flag("--kubeconfig", default="", metavar="FILE", help="default: the pod's service account")
    flag("--master", default="", metavar="URL", help="the API server, in place of the kubeconfig's")
    flag("--leader-elect", type=_switch, nargs="?", const=True, metavar="BOOL", help="default: true")
    for name in _ELECTION:
        flag(f"--leader-elect-{name}", dest=name.replace("-", "_"), metavar="VALUE")
    flag("--bind-address", default="127.0.0.1", metavar="IP", help="default: %(default)s")
    flag("--secure-port", type=int, default=10259, metavar="PORT", help="0 serves nothing; default: %(default)s")
    flag("--tls-cert-file", default="", metavar="FILE", help="default: a self-signed certificate")
    flag("--tls-private-key-file", default="", metavar="FILE")
    flag(
        "--authentication-kubeconfig",
        "--authorization-kubeconfig",
        dest="reviewer",
        metavar="FILE",
        help="the cluster that authenticates and authorizes callers; default: that of --kubeconfig",
    )
    flag("--feature-gates", action="append", metavar="GATES", help="ignored, with a warning")
    flag("--logging-format", choices=("text", "json"), default="text")
    flag("-v", "--v", type=int, default=0, metavar="LEVEL", help=f"from {DEBUG_FROM}: debug messages")
    for name in _WITHOUT_EFFECT:
        flag(f"--{name}", nargs="?", metavar="VALUE", help="no effect")
    flag("--version", action="store_true")
    flag("-h", "--help", action="store_true")
    return parser


def kube_scheduler(arguments: Sequence[str], serve: Serve) -> int:
    """The scheduler, with kube-scheduler's flags and configuration file."""
    parser = _parser()
    try:
        flags = parser.parse_args(arguments)
        if flags.help or flags.version:
            sys.stdout.write(parser.format_help() if flags.help else f"{VERSION}\n")
            return 0
        file = _configuration(flags)
        if flags.write_config_to:
            flags.write_config_to.write_text(yamlio.dump(orjson.loads(msgspec.json.encode(file))))
            return 0
        config = _standalone(flags, file)
    except (SextantError, OSError, ValueError) as error:
        sys.stderr.write(f"Error: {error}\n")
        return 1
    if flags.feature_gates:
        sys.stderr.write("Warning: --feature-gates has no effect: the defaults of 1.37 and GenericWorkload are on\n")
    return serve(
        {"kube-scheduler": config}, log_format=flags.logging_format, level="debug" if flags.v >= DEBUG_FROM else "info"
    )


def _configuration(flags: argparse.Namespace) -> KubeSchedulerConfiguration:
    document = msgspec.to_builtins(read_configuration(flags.config))
    for field in msgspec.structs.fields(LeaderElection):
        if (value := getattr(flags, field.name)) is not None:
            document["leaderElection"][field.encode_name] = value
    document["clientConnection"]["kubeconfig"] = document["clientConnection"]["kubeconfig"] or flags.kubeconfig
    return parse_configuration(document)


def _standalone(flags: argparse.Namespace, file: KubeSchedulerConfiguration) -> StandaloneConfig:
    if not 0 <= flags.secure_port <= 65535:
        raise ConfigError(f"--secure-port {flags.secure_port} must be between 0 and 65535, inclusive")
    if bool(flags.tls_cert_file) != bool(flags.tls_private_key_file):
        raise ConfigError("--tls-cert-file and --tls-private-key-file belong together")
    connection = _connection(file.client_connection.kubeconfig, flags.master)
    listening = SecureServingOptions(
        flags.bind_address, flags.secure_port, flags.tls_cert_file, flags.tls_private_key_file
    )
    scheduler = SchedulerConfig(configuration=file, leader_elect=file.leader_election.leader_elect)
    return StandaloneConfig(
        connection,
        scheduler,
        listening if flags.secure_port else None,
        _connection(flags.reviewer, "") if flags.reviewer else connection,
    )


def _connection(kubeconfig: str, master: str) -> ClientConfig:
    if not kubeconfig:
        return ClientConfig(master) if master else in_cluster()
    found = load_file(Path(kubeconfig)).client_config()
    return replace(found, server=master or found.server)


PROGRAM: Factory[JSONObject, Program] = Factory(
    "program", "kube-scheduler", dict, lambda _config, _deps: kube_scheduler
)
