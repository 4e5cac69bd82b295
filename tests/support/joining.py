"""Joining an in-process cluster that listens, as ``sextant token create`` and ``sextant join`` do."""

from cryptography import x509

from sextant._cluster.settings import ClusterSettings
from sextant._cluster.wiring.join import enrol
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.resources import CLUSTERROLEBINDINGS, CONFIGMAPS, SECRETS
from sextant._shared.kube.kinds.machine_keys import TOKEN_GROUP
from sextant._systems.kubernetes.node.machine.tls_bootstrap import pin_of

JOIN_CONTROLLERS = (
    "certificatesigningrequest-signing-controller",
    "certificatesigningrequest-approving-controller",
    "node-ipam-controller",
    "node-gateway-approving-controller",
)
TOKEN = "abcdef.0123456789abcdef"


async def invite(cluster):
    """Create ``TOKEN``, its rights, and a cluster-info that everybody may read."""
    client, (name, secret) = cluster.client(), TOKEN.split(".")
    data = {"token-id": name, "token-secret": secret, "usage-bootstrap-authentication": "true"}
    data["auth-extra-groups"] = TOKEN_GROUP
    token = {"metadata": {"name": f"bootstrap-token-{name}"}, "type": "bootstrap.kubernetes.io/token"}
    await client.create(SECRETS, token | {"stringData": data}, "kube-system")
    info = {"metadata": {"name": "cluster-info"}, "data": {"kubeconfig": cluster.kubeconfig.read_text()}}
    await client.create(CONFIGMAPS, info, "kube-public")
    approval = "system:certificates.k8s.io:certificatesigningrequests"
    for role, group in (
        ("system:node-bootstrapper", "system:bootstrappers"),
        (f"{approval}:nodeclient", "system:bootstrappers"),
        (f"{approval}:selfnodeclient", "system:nodes"),
        ("view", "system:unauthenticated"),
    ):
        binding = {"roleRef": {"kind": "ClusterRole", "name": role}, "subjects": [{"kind": "Group", "name": group}]}
        await client.create(CLUSTERROLEBINDINGS, {"metadata": {"name": f"join:{role}"}, **binding})


async def join(cluster, layout, name="worker", token=TOKEN):
    config = load_file(cluster.kubeconfig).client_config()
    settings = ClusterSettings(node_name=name, advertise_address="192.0.2.4", joined=config.server)
    return await enrol(layout, settings, token, [pin_of(x509.load_pem_x509_certificate(config.ca_data))])
