"""A cluster whose pod network and DNS are replaced by what a user installs, and one of the last release."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.clusters import (
    CHECKOUT,
    IMAGE,
    Cluster,
    Kubectl,
    needs_kubectl,
    needs_node,
    network_namespace,
    until,
)

pytestmark = [pytest.mark.long, *needs_kubectl, *needs_node, pytest.mark.timeout(900)]

NETWORK = {
    "cniVersion": "1.0.0",
    "name": "own",
    "plugins": [{"type": "own-bridge", "bridge": "own0", "isDefaultGateway": True, "ipam": {"type": "host-local"}}],
}
INSTALLER = """
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: cni}}
spec:
  selector: {{matchLabels: {{app: cni}}}}
  template:
    metadata: {{labels: {{app: cni}}}}
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 0
      tolerations: [{{operator: Exists}}]
      containers:
        - name: install
          image: {image}
          env: [{{name: NETWORK, value: '{network}'}}]
          command: [sh, -c]
          # The markers keep a faulty translation from writing to the directories of the machine that runs the test.
          args:
            - ls /net.d/marker /plugins/marker && cp /debian/bridge /plugins/own-bridge &&
              echo "$NETWORK" >/net.d/new && mv /net.d/new /net.d/10-own.conflist && sleep 999
          volumeMounts:
            - {{name: config, mountPath: /net.d}}
            - {{name: plugins, mountPath: /plugins}}
            - {{name: debian, mountPath: /debian, readOnly: true}}
      volumes:
        - {{name: config, hostPath: {{path: /etc/cni/net.d, type: Directory}}}}
        - {{name: plugins, hostPath: {{path: /opt/cni/bin, type: Directory}}}}
        - {{name: debian, hostPath: {{path: /usr/lib/cni, type: Directory}}}}
"""
SERVER = f"""
apiVersion: v1
kind: Pod
metadata: {{name: web, labels: {{app: web}}}}
spec:
  terminationGracePeriodSeconds: 0
  containers: [{{name: web, image: {IMAGE}, command: [httpd, -f, -p, "80", -h, /etc]}}]
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{clusterIP: 10.96.0.10, selector: {{app: web}}, ports: [{{port: 80}}]}}
"""
FETCH = """
import sys, urllib.request as r
print(r.build_opener(r.ProxyHandler({})).open(sys.argv[1], timeout=5).read().decode())
"""
ENTRY = """
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: kept}
spec: {hosts: [kept.example], ports: [{number: 80, name: http, protocol: HTTP}]}
"""


@pytest.mark.skipif(not Path("/usr/lib/cni/bridge").exists(), reason="containernetworking-plugins is not installed")
def test_a_charts_cni_plugin_gets_an_event_and_is_used_once_the_bundled_network_is_disabled(tmp_path):
    with network_namespace() as prefix:
        cluster = Cluster(tmp_path, prefix)
        try:
            install_beside_the_bundled_network(cluster)
            replace_the_bundled_network(cluster)
        finally:
            cluster.stop()


def install_beside_the_bundled_network(cluster):
    kubectl, own = Kubectl(cluster, "default"), cluster.data_dir / "node/cni"
    cluster.start("--only", "node", "--node-name", "n", "--disable", "coredns,network-policy")
    assert "cluster DNS is disabled" in kubectl.path("node n", "{.status.conditions[*].message}")
    assert "disabled: cluster-dns, network-policy" in cluster.sextant("status").out
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", cluster.root / "hello.tar"], check=True)
    assert cluster.sextant("image load", str(cluster.root / "hello.tar")).code == 0
    for directory in (own / "etc/net.d", own / "opt/bin"):
        (directory / "marker").touch()
    ipam = {"type": "host-local", "subnet": "10.88.7.0/24", "dataDir": str(cluster.root / "leases")}
    network = {**NETWORK, "plugins": [NETWORK["plugins"][0] | {"ipam": ipam}]}
    kubectl.apply(INSTALLER.format(image=IMAGE, network=json.dumps(network)))
    until((own / "etc/net.d/10-own.conflist").exists, 180)
    assert "--disable pod-network" in kubectl.ok("get events --field-selector reason=BundledPartInUse")
    cluster.stop()
    (own / "etc/net.d/10-own.conflist").unlink()


def replace_the_bundled_network(cluster):
    kubectl, marker = Kubectl(cluster, "default"), cluster.data_dir / "node/cni/etc/net.d/marker"
    marker.unlink()  # the installer fails until it is back
    started = cluster.sextant("up --detach --disable pod-network --enable network-policy", timeout=200)
    assert (started.code, "the node waits for a CNI plug-in" in started.err) == (0, True), started.err
    status = cluster.sextant("status")
    assert (status.code, "waits for a CNI plug-in" in status.out) == (1, True), status.out
    marker.touch()
    kubectl.ok("delete pods --all")
    kubectl.apply(SERVER)
    kubectl.ok("wait --for=condition=Ready pod/web --timeout=240s", timeout=250)
    assert kubectl.path("pod web", "{.status.podIP}").startswith("10.88.7.")
    fetch = [sys.executable, "-c", FETCH, "http://10.96.0.10/resolv.conf"]
    assert "nameserver 10.96.0.10" in until(lambda: cluster.run(fetch).out)
    assert ":53 " not in cluster.run(["ss", "-Hlnut"]).out
    status = cluster.sextant("status")
    assert (status.code, "overlaps" in status.err) == (0, False), status
