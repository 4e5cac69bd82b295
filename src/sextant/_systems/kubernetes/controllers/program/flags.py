"""The ``kube-controller-manager`` command."""

import argparse
import math
import sys
from collections.abc import Sequence
from pathlib import Path

from sextant._shared.foundation.config import ConfigError
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.go.durations import parse_seconds
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.frontend import Program, Serve
from sextant._shared.foundation.registry import Factory
from sextant._shared.kube.client.kubeconfig import ClientConfig
from sextant._shared.kube.client.leaderelection import LeaseSettings, unique_identity
from sextant._systems.kubernetes.controllers.builtin import CONTROLLERS
from sextant._systems.kubernetes.controllers.certificates import Authority
from sextant._systems.kubernetes.controllers.context import ControllersConfig
from sextant._systems.kubernetes.controllers.factory import LEASE_NAME, NAMESPACE
from sextant._systems.kubernetes.controllers.manager import chosen
from sextant._systems.kubernetes.controllers.program.names import ABSENT, ALIASES
from sextant._systems.kubernetes.controllers.program.node_cidr_flags import add_node_cidr_flags, with_node_cidrs
from sextant._systems.kubernetes.controllers.program.standalone import StandaloneConfig
from sextant._systems.kubernetes.extension.flags import (
    DEBUG_FROM,
    VERSION,
    client_config,
    component_parser,
    require_default_gates,
    serving_options,
    switch,
)

_WORKERS = {
    "concurrent-cron-job-syncs": "cronjob",
    "concurrent-daemonset-syncs": "daemonset",
    "concurrent-deployment-syncs": "deployment",
    "concurrent-endpoint-syncs": "endpoints",
    "concurrent-gc-syncs": "garbage-collector",
    "concurrent-job-syncs": "job",
    "concurrent-namespace-syncs": "namespace",
    "concurrent-replicaset-syncs": "replicaset",
    "concurrent-service-endpoint-syncs": "endpointslice",
    "concurrent-statefulset-syncs": "statefulset",
}
"""Maps each ``--concurrent-*`` flag to its controller's key in ``ControllersConfig.concurrency``."""
_WITHOUT_EFFECT = {
    "service-account-private-key-file": "the API server signs all tokens",
    "client-ca-file": "the secure port takes bearer tokens",
    "requestheader-client-ca-file": "the cluster publishes the front proxy's authority",
    "cluster-name": "there are no cloud providers",
}


def _parser() -> argparse.ArgumentParser:
    parser = component_parser("kube-controller-manager", secure_port=10257)
    flag = parser.add_argument
    flag("--controllers", action="append", metavar="NAME,...", help="'*' for all (the default), '-NAME' to disable one")
    flag("--use-service-account-credentials", type=switch, nargs="?", const=True, default=False, metavar="BOOL")
    flag("--root-ca-file", default="", metavar="FILE", help="published in each namespace; default: the kubeconfig's")
    flag("--cluster-signing-cert-file", default="", metavar="FILE", help="the authority that signs approved requests")
    flag("--cluster-signing-key-file", default="", metavar="FILE")
    flag("--node-monitor-grace-period", default="50s", metavar="DURATION", help="default: %(default)s")
    flag("--node-monitor-period", default="5s", metavar="DURATION", help="default: %(default)s")
    flag("--terminated-pod-gc-threshold", type=int, default=12_500, metavar="COUNT", help="default: %(default)s")
    add_node_cidr_flags(parser)
    for name in _WORKERS:
        flag(f"--{name}", dest=name, type=int, metavar="COUNT")
    for name in _WITHOUT_EFFECT:
        flag(f"--{name}", dest=name, metavar="VALUE", help="no effect, and a warning says so")
    return parser


def kube_controller_manager(arguments: Sequence[str], serve: Serve) -> int:
    """Run the controller manager with kube-controller-manager's flags."""
    parser = _parser()
    try:
        flags = parser.parse_args(arguments)
        if flags.help or flags.version:
            sys.stdout.write(parser.format_help() if flags.help else f"{VERSION}\n")
            return 0
        require_default_gates(flags)
        config = _standalone(flags)
    except (SextantError, OSError, ValueError) as error:
        sys.stderr.write(f"Error: {error}\n")
        return 1
    for name, reason in _WITHOUT_EFFECT.items():
        if getattr(flags, name):
            sys.stderr.write(f"Warning: --{name} has no effect: {reason}\n")
    level = "debug" if flags.v >= DEBUG_FROM else "info"
    return serve({"kube-controller-manager": config}, log_format=flags.logging_format, level=level)


def _standalone(flags: argparse.Namespace) -> StandaloneConfig:
    lease, listening = _lease(flags), serving_options(flags)
    connection = client_config(flags.kubeconfig, flags.master)
    reviewer = client_config(flags.reviewer, "") if flags.reviewer else connection
    controllers = with_node_cidrs(_controllers(flags, connection), flags)
    return StandaloneConfig(connection, controllers, reviewer, lease, listening, flags.use_service_account_credentials)


def _lease(flags: argparse.Namespace) -> LeaseSettings | None:
    if flags.leader_elect is False:
        return None
    if flags.resource_lock not in {None, "leases"}:
        raise ConfigError("--leader-elect-resource-lock must be 'leases'")
    return LeaseSettings(
        flags.resource_namespace or NAMESPACE,
        flags.resource_name or LEASE_NAME,
        unique_identity(),
        math.ceil(parse_seconds(flags.lease_duration or "15s")),
        parse_seconds(flags.renew_deadline or "10s"),
        parse_seconds(flags.retry_period or "2s"),
    )


def _controllers(flags: argparse.Namespace, connection: ClientConfig) -> ControllersConfig:
    signing = flags.cluster_signing_cert_file, flags.cluster_signing_key_file
    if any(signing):
        if not all(signing):
            raise ConfigError("--cluster-signing-cert-file and --cluster-signing-key-file belong together")
        Authority.read(*signing)
    workers = {key: count for name, key in _WORKERS.items() if (count := getattr(flags, name)) is not None}
    if any(count < 1 for count in workers.values()):
        raise ConfigError("each --concurrent-...-syncs must be greater than 0")
    root_ca = Path(flags.root_ca_file).read_bytes() if flags.root_ca_file else connection.ca_data or b""
    kept = flags.terminated_pod_gc_threshold
    return ControllersConfig(
        select_controllers(",".join(flags.controllers or ["*"])),
        root_ca.decode(),
        *signing,
        node_grace_seconds=parse_seconds(flags.node_monitor_grace_period),
        node_check_seconds=parse_seconds(flags.node_monitor_period),
        terminated_pods_kept=kept if kept > 0 else sys.maxsize,  # upstream, 0 or less disables the collection
        concurrency=workers,
        aggregates_cluster_roles=True,
    )


def select_controllers(text: str) -> tuple[str, ...]:
    """Resolve ``--controllers`` to the names of built-in controllers."""
    wanted = []
    for item in filter(None, map(str.strip, text.split(","))):
        sign, name = ("-", item[1:]) if item.startswith("-") else ("", item)
        suffixed = f"{name}-controller"
        name = suffixed if suffixed in CONTROLLERS or suffixed in ABSENT else ALIASES.get(name, name)
        if name not in ABSENT:
            wanted.append(sign + name)
        elif not sign:
            raise ConfigError(f"--controllers: {name} is not implemented")
    return tuple(chosen(tuple(wanted), CONTROLLERS))


PROGRAM: Factory[JSONObject, Program] = Factory(
    "program", "kube-controller-manager", dict, lambda _config, _deps: kube_controller_manager
)
