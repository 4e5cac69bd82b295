"""kubeadm-style bootstrap tokens, and the API objects that let a machine join with one."""

import base64
import secrets
import string
from typing import Any

from cryptography import x509

from sextant._cluster.ha.shared_keys import JoinToken, collect, publish
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings
from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.apimachinery.meta import rfc3339
from sextant._shared.kube.client.resources import CLUSTERROLEBINDINGS, CONFIGMAPS, ROLEBINDINGS, ROLES, SECRETS
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.kube.kinds.machine_keys import TOKEN_GROUP
from sextant._systems.kubernetes.node.machine.tls_bootstrap import pin_of

SECRET_TYPE = "bootstrap.kubernetes.io/token"  # noqa: S105
_RBAC = "rbac.authorization.k8s.io"
_GRANTS = {
    "kubelet-bootstrap": (TOKEN_GROUP, "system:node-bootstrapper"),
    "node-autoapprove-bootstrap": (TOKEN_GROUP, "system:certificates.k8s.io:certificatesigningrequests:nodeclient"),
    "node-autoapprove-rotation": (
        "system:nodes",
        "system:certificates.k8s.io:certificatesigningrequests:selfnodeclient",
    ),
}


async def create_token(
    client: RestClient, layout: Layout, settings: ClusterSettings, ttl: float, *, control_plane: bool
) -> str:
    """Return a new token that expires in ``ttl`` seconds, or never if that is 0."""
    server = f"https://{settings.advertise_address}:{settings.port}"
    for kind, obj in _standing_objects(server, (layout.pki / "ca.crt").read_bytes(), settings):
        await client.apply(kind, obj, field_manager="sextant", force=True)
    name = _random_text(6)
    secret = _random_text(16)
    data = {"token-id": name, "token-secret": secret, "auth-extra-groups": TOKEN_GROUP}
    data |= {"usage-bootstrap-authentication": "true", "usage-bootstrap-signing": "true"}
    if ttl:
        data["expiration"] = rfc3339(client.clock.now() + ttl)
    manifest = {"metadata": {"name": f"bootstrap-token-{name}"}, "type": SECRET_TYPE, "stringData": data}
    created = await client.create(SECRETS, manifest, "kube-system")
    if not control_plane:
        return f"{name}.{secret}"
    whole = JoinToken(name, secret, secrets.token_bytes(32))
    await publish(client, await collect(layout, settings), whole, created)
    return whole.text


def join_command(layout: Layout, settings: ClusterSettings, token: str, *, control_plane: bool) -> str:
    server = f"{settings.advertise_address}:{settings.port}"
    role = " --control-plane" if control_plane else ""
    authority = x509.load_pem_x509_certificates((layout.pki / "ca.crt").read_bytes())[0]
    return f"sextant join {server}{role} --token {token} --discovery-token-ca-cert-hash {pin_of(authority)}"


def _random_text(length: int) -> str:
    return "".join(secrets.choice(string.ascii_lowercase + string.digits) for _ in range(length))


def _standing_objects(server: str, authority: bytes, settings: ClusterSettings) -> list[tuple[Any, dict[str, Any]]]:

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
