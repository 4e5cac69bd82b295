"""The mesh does not start on a MeshConfig that asks for a protection which it cannot give."""

import subprocess
import sys

from sextant._tools.testkit.ports import free_port


def test_a_refused_field_in_the_config_map_stops_the_start(cluster, tmp_path):
    metadata = {"name": "istio", "namespace": "istio-system"}
    cluster.apply(
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "istio-system"}},
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"mesh": "discoverySelectors: [{}]"}},
    )
    addresses = [f"--{name}Addr=127.0.0.1:{free_port()}" for name in ("grpc", "secureGRPC", "https", "monitoring")]
    command = [sys.executable, "-m", "sextant", "run", "pilot-discovery", "discovery", *addresses]
    command.append(f"--kubeconfig={cluster.kubeconfig}")
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=100, check=False)
    assert done.returncode == 1
    assert "ConfigMap istio-system/istio: invalid mesh configuration: discoverySelectors is not" in done.stderr
