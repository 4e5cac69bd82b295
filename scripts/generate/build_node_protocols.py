"""Build the protocol descriptors that the node and the runtime speak, from the Go modules that define them.

Usage: build_node_protocols.py [PREFIX]. With a prefix, such as k8s.io/, only the modules that start with it are read.
Needs ``go`` and the PyPI packages grpcio-tools and googleapis-common-protos.
The same versions give the same bytes.
"""

import subprocess
import sys
import tempfile
import zlib
from importlib.metadata import distribution
from pathlib import Path

from kubefollow.upstream import downloaded, module_of

from sextant._shared.kube.kinds.versions.release import RELEASE

PACKAGE = Path(__file__).resolve().parents[2] / "src" / "sextant"
ASSETS = {
    "_shared/cri/api.z": (module_of("cri-api", RELEASE), "pkg/apis/runtime/v1/api.proto"),
    "_systems/kubernetes/node/plugins/kubelet.z": (
        module_of("kubelet", RELEASE),
        "pkg/apis/deviceplugin/v1beta1/api.proto",
        "pkg/apis/pluginregistration/v1/api.proto",
    ),
    "_systems/kubernetes/node/plugins/podresources.z": (
        module_of("kubelet", RELEASE),
        "pkg/apis/podresources/v1/api.proto",
    ),
    "_systems/kubernetes/node/plugins/csi.z": ("github.com/container-storage-interface/spec@v1.12.0", "csi.proto"),
    "_systems/containers/runtime/shim/task.z": (
        "github.com/containerd/containerd/api@v1.12.0",
        "runtime/task/v2/shim.proto",
        "runtime/bootstrap/v1/bootstrap.proto",
        "types/runc/options/oci.proto",
    ),
    "_systems/containers/runtime/containerd/api.z": (
        "github.com/containerd/containerd/api@v1.12.0",
        *(f"services/{name}/v1/{name}.proto" for name in ("containers", "content", "diff", "events", "images")),
        *(f"services/{name}/v1/{name}.proto" for name in ("introspection", "leases", "snapshots", "streaming")),
        *(f"services/{name}/v1/{name}.proto" for name in ("tasks", "transfer", "version")),
        "services/namespaces/v1/namespace.proto",
        *(f"events/{name}.proto" for name in ("container", "content", "image", "namespace", "snapshot", "task")),
        *(f"types/transfer/{name}.proto" for name in ("imagestore", "importexport", "progress", "registry")),
        "types/transfer/streaming.proto",
        "types/runc/options/oci.proto",
    ),
    "_systems/containers/runtime/containerd/cgroups.z": (
        "github.com/containerd/cgroups/v3@v3.1.3",
        "cgroup1/stats/metrics.proto",
        "cgroup2/stats/metrics.proto",
    ),
}


def descriptors(module: str, *files: str) -> bytes:
    directory = downloaded(module)
    googleapis = distribution("googleapis-common-protos").locate_file("")
    with tempfile.NamedTemporaryFile() as out:
        flags = [f"-I{directory}", f"-I{googleapis}", "--include_imports", f"--descriptor_set_out={out.name}"]
        subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *flags, *files], check=True)
        return out.read()


if __name__ == "__main__":
    prefix = sys.argv[1] if sys.argv[1:] else ""
    for asset, source in ASSETS.items():
        if source[0].startswith(prefix):
            size = (PACKAGE / asset).write_bytes(zlib.compress(descriptors(*source), 9))
            print(f"{asset}: {size} bytes")
