"""``sextant token``: kubeadm-style bootstrap tokens and their supporting API objects."""

import base64
import secrets
import string
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import click

from sextant.cli._data_dir import data_dir_option
from sextant.cli.durations import Duration
from sextant.cli.tables import format_table
from sextant.cluster.layout import Layout
from sextant.cluster.settings import ClusterSettings, load_settings
from sextant.foundation import exit_codes

_HOUR, _DAY = 3600.0, 86400.0
_GROUP = "system:bootstrappers:sextant:default-node-token"
_TYPE = "bootstrap.kubernetes.io/token"
_RBAC = "rbac.authorization.k8s.io"
_GRANTS = {
    "kubelet-bootstrap": (_GROUP, "system:node-bootstrapper"),
    "node-autoapprove-bootstrap": (_GROUP, "system:certificates.k8s.io:certificatesigningrequests:nodeclient"),
    "node-autoapprove-rotation": (
        "system:nodes",
        "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient",
    ),
}


@click.group()
def token() -> None:
    """Manage the bootstrap tokens that let nodes join.

    \b
    Examples:
      sextant token create --print-join-command
      sextant token create --control-plane --print-join-command
      sextant token delete abcdef
    """


@token.command()
@click.option(
    "--ttl", type=Duration(), help="The token's lifetime; 0 never expires.  [default: 24h; 1h with --control-plane]"
)
@click.option("--control-plane", is_flag=True, help="Make a token for 'join --control-plane', for at most 24 hours.")
@click.option("--print-join-command", is_flag=True, help="Print the whole command for the other machine.")
@data_dir_option
def create(ttl: float | None, print_join_command: bool, data_dir: Path, control_plane: bool = False) -> int:
    """Create a bootstrap token. Anyone who has it can join as any node; with --control-plane, they own the cluster."""
    from cryptography import x509

    from sextant.apimachinery.meta import rfc3339
    from sextant.client.resources import SECRETS
    from sextant.node.machine.tls_bootstrap import pin_of

    layout = Layout(data_dir.absolute())
    settings = load_settings(layout)
    if ttl is None:
        ttl = _HOUR if control_plane else _DAY
    if control_plane and not (settings and settings.ha):
        raise click.ClickException("control planes join a cluster that was started with 'sextant up --ha'")
    if control_plane and not 0 < ttl <= _DAY:
        raise click.BadParameter("a control-plane token must expire within 24h", param_hint="--ttl")
    if settings is None or settings.joined or not (settings.advertise_address and (settings.node or control_plane)):
        raise click.ClickException(
            "machines join a cluster that was started here with a node and 'sextant up --advertise-address ADDRESS'"
        )
    server, authority = f"{settings.advertise_address}:{settings.port}", (layout.pki / "ca.crt").read_bytes()
    name, secret = ("".join(secrets.choice(string.ascii_lowercase + string.digits) for _ in range(n)) for n in (6, 16))

    async def make(client: Any) -> str:
        for kind, obj in _standing_objects(f"https://{server}", authority, settings):
            await client.apply(kind, obj, field_manager="sextant", force=True)
        data = {"token-id": name, "token-secret": secret, "auth-extra-groups": _GROUP}
        data |= {"usage-bootstrap-authentication": "true", "usage-bootstrap-signing": "true"}
        data |= {"expiration": rfc3339(client.clock.now() + ttl)} if ttl else {}
        made = await client.create(
            SECRETS, {"metadata": {"name": f"bootstrap-token-{name}"}, "type": _TYPE, "stringData": data}, "kube-system"
        )
        if not control_plane:
            return f"{name}.{secret}"
        from sextant.cluster.ha.shared_keys import JoinToken, collect, publish

        whole = JoinToken(name, secret, secrets.token_bytes(32))
        await publish(client, await collect(layout, settings), whole, made)
        return whole.text

    text, role = _as_admin(data_dir, make), " --control-plane" if control_plane else ""
    pin = f"--discovery-token-ca-cert-hash {pin_of(x509.load_pem_x509_certificates(authority)[0])}"
    click.echo(f"sextant join {server}{role} --token {text} {pin}" if print_join_command else text)
    return exit_codes.OK


@token.command("list")
@data_dir_option
def list_tokens(data_dir: Path) -> int:
    """List the tokens, without their secret parts."""
    from sextant.client.resources import SECRETS

    found = [
        item
        for item in _as_admin(data_dir, lambda client: client.list(SECRETS, "kube-system"))["items"]
        if item["type"] == _TYPE
    ]
    rows = [
        [
            base64.b64decode(secret.get("data", {}).get(key, "")).decode() or "<none>"
            for key in ("token-id", "expiration")
        ]
        for secret in found
    ]
    click.echo(format_table(["ID", "EXPIRES"], rows))
    return exit_codes.OK


@token.command()
@click.argument("name", metavar="TOKEN")
@data_dir_option
def delete(name: str, data_dir: Path) -> int:
    """Revoke a token, given whole or by its id. Nodes that have joined stay."""
    from sextant.client.resources import SECRETS

    name = name.partition(".")[0]
    _as_admin(data_dir, lambda client: client.delete(SECRETS, f"bootstrap-token-{name}", "kube-system"))
    click.echo(f'bootstrap token "{name}" deleted')
    return exit_codes.OK


def _standing_objects(server: str, authority: bytes, settings: ClusterSettings) -> list[tuple[Any, dict[str, Any]]]:
    from sextant.client.resources import CLUSTERROLEBINDINGS, CONFIGMAPS, ROLEBINDINGS, ROLES
    from sextant.foundation import yamlio

    def binding(group: str, kind: str, role: str) -> dict[str, Any]:
        return {
            "subjects": [{"apiGroup": _RBAC, "kind": "Group", "name": group}],
            "roleRef": {"apiGroup": _RBAC, "kind": kind, "name": role},
        }

    cluster = {"server": server, "certificate-authority-data": base64.b64encode(authority).decode()}
    info = yamlio.dump({"apiVersion": "v1", "kind": "Config", "clusters": [{"name": "", "cluster": cluster}]})
    public = {"metadata": {"name": "cluster-info", "namespace": "kube-public"}}
    rule = {"apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["cluster-info"], "verbs": ["get"]}
    ranges = {"cluster-cidr": settings.cluster_cidr, "service-cidr": settings.service_cidr}
    return [
        (CONFIGMAPS, {**public, "data": {"kubeconfig": info, **ranges}}),
        (ROLES, {**public, "rules": [rule]}),
        (ROLEBINDINGS, public | binding("system:unauthenticated", "Role", "cluster-info")),
        *(
            (CLUSTERROLEBINDINGS, {"metadata": {"name": f"sextant:{name}"}} | binding(group, "ClusterRole", role))
            for name, (group, role) in _GRANTS.items()
        ),
    ]


def _as_admin(data_dir: Path, work: Callable[[Any], Awaitable[Any]]) -> Any:
    import asyncio

    from sextant.client.endpoint import connect
    from sextant.client.kubeconfig import load_file

    config = load_file(Layout(data_dir.absolute()).kubeconfig).client_config()

    async def run() -> Any:
        client = connect(config, user_agent="sextant-cli")
        try:
            return await work(client)
        finally:
            await client.close()

    return asyncio.run(run())
