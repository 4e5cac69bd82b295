"""The real etcd, kube-apiserver, kube-controller-manager and kube-scheduler, with a node of Sextant that runs pods."""

import contextlib
import sys

from tests.support.clusters import Kubectl, until
from tests.support.etcd_servers import Server

ORIGINALS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
_BRIDGE = "10.88.0.1"
"""Where the node relays pods' connections to the API server on loopback."""


@contextlib.contextmanager
def original_control_plane(cluster):
    """Run them with the certificates, kubeconfigs and settings that ``sextant up`` makes."""
    cluster.start("--only", "node", "--port", "6443", "--node-name", "node-1")
    cluster.stop()
    lan = "ip link add lan up type bridge && ip address add 192.0.2.1/24 dev lan && ip route add default dev lan"
    assert cluster.run(["sh", "-c", lan]).code == 0  # kube-apiserver needs a route to Services
    pki = cluster.data_dir / "pki"
    api_flags = {
        "etcd-servers": "http://127.0.0.1:2379",
        "bind-address": "127.0.0.1",
        "advertise-address": _BRIDGE,
        "tls-cert-file": pki / "apiserver.crt",
        "tls-private-key-file": pki / "apiserver.key",
        "client-ca-file": pki / "ca.crt",
        "kubelet-client-certificate": pki / "apiserver-kubelet-client.crt",
        "kubelet-client-key": pki / "apiserver-kubelet-client.key",
        "kubelet-preferred-address-types": "InternalIP",
        "service-account-issuer": "https://kubernetes.default.svc",
        "service-account-key-file": pki / "sa.key",
        "service-account-signing-key-file": pki / "sa.key",
        "service-cluster-ip-range": "10.96.0.0/16",
        "authorization-mode": "Node,RBAC",
    }
    client_flags = [f"--kubeconfig={cluster.kubeconfig}", "--secure-port=0", "--leader-elect=false"]
    kubectl = Kubectl(cluster, "default")
    with contextlib.ExitStack() as stack:

        def start(name, *command):
            server = Server([*cluster.prefix, *command], "", cluster.root / f"{name}.log").start()
            stack.callback(server.kill)
            return server

        start("etcd", "etcd", f"--data-dir={cluster.root / 'etcd'}", "--unsafe-no-fsync")
        start("apiserver", "kube-apiserver", *(f"--{name}={value}" for name, value in api_flags.items()))
        until(lambda: kubectl("get --raw /readyz").code == 0, 120)
        # The node is also the service proxy and the cluster's DNS.
        kubectl.ok("create clusterrolebinding nodes --clusterrole=cluster-admin --group=system:nodes")
        start("controllers", "kube-controller-manager", *client_flags, f"--root-ca-file={pki / 'ca.crt'}")
        start("scheduler", "kube-scheduler", *client_flags)
        stack.callback(cluster.stop)  # ends the containers
        node = start("node", sys.executable, "-m", "sextant", "run", "node", "--data-dir", str(cluster.data_dir))
        stack.callback(node.process.wait, 60)
        stack.callback(node.process.terminate)
        until(lambda: kubectl("wait --for=condition=Ready node/node-1").code == 0, 120)
        yield
