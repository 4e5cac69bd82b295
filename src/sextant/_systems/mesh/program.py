"""The program ``pilot-discovery``: istiod's commands, flags and environment."""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final, get_args

import click

from sextant import __version__
from sextant._shared.foundation.config import fields_of
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.frontend import Program, Serve
from sextant._shared.foundation.reasons import by_name
from sextant._shared.foundation.registry import Factory
from sextant._shared.kube.apimachinery.cel.values import parse_duration
from sextant._systems.mesh.server.config import MeshConfig

_PORTS: Final = {
    "grpc_address": 15010,
    "secure_grpc_address": 15012,
    "monitoring_address": 15014,
    "https_address": 15017,
    "http_address": 8080,
}
_FLAGS: Final = {
    "kubeconfig": "kubeconfig",
    "configDir": "config_dir",
    "meshConfig": "mesh_config",
    "domain": "domain",
    "grpcAddr": "grpc_address",
    "secureGRPCAddr": "secure_grpc_address",
    "monitoringAddr": "monitoring_address",
    "httpsAddr": "https_address",
    "httpAddr": "http_address",
    "tlsCertFile": "tls_cert_file",
    "tlsKeyFile": "tls_key_file",
    "caCertFile": "ca_cert_file",
    "caDir": "directory",
    "discoveryAddress": "discovery_address",
    "webhookURL": "webhook_url",
    "proxyImage": "proxy_image",
}
_IDLE_FLAGS: Final = by_name(
    {
        "the mesh has one cluster and one network": """
            clusterID clusterAliases clusterRegistriesNamespace networksConfig
        """,
        "Istio's CNI agent is not used": "cniNamespace",
        "connections and the shutdown have fixed timing": """
            shutdownDuration keepaliveInterval keepaliveTimeout keepaliveMaxServerConnectionAge
        """,
        "the API client's rate is not tunable": "kubernetesApiQPS kubernetesApiBurst",
        "there is no ControlZ or Go profiler": "ctrlz_address ctrlz_port profile",
        "there is one log, on standard error": "log_caller log_stacktrace_level log_target vklog",
    }
)
_LEVELS: Final = {
    "debug": "debug",
    "info": "info",
    "warn": "warning",
    "error": "error",
    "fatal": "error",
    "none": "error",
}
_TYPES: Final = {name: get_args(kind) for name, kind in fields_of(MeshConfig)}


@click.group(context_settings={"help_option_names": ["-h", "--help"]})
def _root() -> None:
    """Istio Pilot: traffic management, security and policy for a service mesh."""


@_root.command()
@click.option("-s", "--short", is_flag=True, expose_value=False)
def version() -> None:
    """Print the version."""
    click.echo(f"sextant {__version__}")


@_root.command(
    params=[
        *(click.Option([f"--{flag}", field], help=_TYPES[field][-1].description) for flag, field in _FLAGS.items()),
        *(click.Option([f"--{flag}", flag], hidden=True, is_flag=False, flag_value="true") for flag in _IDLE_FLAGS),
    ]
)
@click.option(
    "-n", "--namespace", envvar="POD_NAMESPACE", default="istio-system", help="The control plane's namespace."
)
@click.option(
    "--registries",
    type=click.Choice(["Kubernetes", "Mock", ""]),
    help="Set to Kubernetes to read a cluster in addition to --configDir.",
)
@click.option("--patch", multiple=True, help=_TYPES["patch"][-1].description)
@click.option(
    "--log_output_level",
    default="default:info",
    help="[SCOPE:]LEVEL,...; only the scopes default and all have an effect.",
)
@click.option("--log_as_json", type=bool, is_flag=False, flag_value="true", default=False, help="Log as JSON.")
@click.pass_obj
def discovery(serve: Serve, /, **options: Any) -> int:
    """Start the discovery service. Outside a pod the default addresses are on loopback."""
    if idle := [f"--{flag}" for flag in _IDLE_FLAGS if options[flag] is not None]:
        click.echo(f"warning: without effect here: {', '.join(idle)}", err=True)
    is_in_pod = "KUBERNETES_SERVICE_HOST" in os.environ and "POD_NAMESPACE" in os.environ
    fields: dict[str, Any] = {name: f"{'' if is_in_pod else '127.0.0.1'}:{port}" for name, port in _PORTS.items()}
    fields["mesh_config"] = Path("etc/istio/config/mesh")
    plugged_in = Path(os.environ.get("ROOT_CA_DIR", "etc/cacerts"))
    if presence.exists(plugged_in / "ca-cert.pem"):
        fields["directory"] = plugged_in
    for field in _FLAGS.values():
        if (value := options[field]) is not None:
            fields[field] = value if _TYPES[field][0] in (str, str | None) else Path(value) if value else None
    if options["registries"] == "Kubernetes" and fields.get("config_dir") and not fields.get("kubeconfig"):
        raise click.UsageError("--registries Kubernetes beside --configDir needs --kubeconfig")
    levels = dict(part.rpartition(":")[::2] for part in options["log_output_level"].split(","))
    level = levels.get("default") or levels.get("all") or levels.get("") or "info"
    if level not in _LEVELS:
        raise click.UsageError(f"invalid output level {level!r} (valid values: {', '.join(_LEVELS)})")
    lifetime = max(1, parse_duration(os.environ.get("DEFAULT_WORKLOAD_CERT_TTL", "24h")).nanos / 1e9)
    config = MeshConfig(namespace=options["namespace"], patch=options["patch"], certificate_seconds=lifetime, **fields)
    return serve({"mesh": config}, log_format="json" if options["log_as_json"] else "text", level=_LEVELS[level])


def pilot_discovery(arguments: Sequence[str], serve: Serve) -> int:
    """Run the mesh control plane with istiod's flags."""
    try:
        return int(_root.main(list(arguments) or ["--help"], "pilot-discovery", standalone_mode=False, obj=serve) or 0)
    except click.ClickException as error:
        click.echo(f"Error: {error.format_message()}", err=True)
        return 255


FACTORY: Final[Factory[dict[str, Any], Program]] = Factory(
    "program", "pilot-discovery", dict, lambda _config, _deps: pilot_discovery
)
