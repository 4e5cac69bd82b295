"""On a throw-away node, host paths lead into a folder of the node."""

from pathlib import Path

import pytest

from sextant._systems.kubernetes.node.volumes.hostpaths import HostPaths
from sextant._systems.kubernetes.node.volumes.private_root import PrivateRoot


@pytest.fixture
def paths(tmp_path):
    (named := tmp_path / "checkout/data").mkdir(parents=True)
    node = tmp_path / "cluster/node"
    private = PrivateRoot(node / "host-root", node.parent, [named])
    made = HostPaths(node, node.parent / "logs/pods", private=private)
    made.make_directories()
    return made


@pytest.mark.parametrize("path", ["/", "/home/ada", "//etc/", "/var/lib", "/var/log", "/dev/shm/x", "/devices"])
def test_a_host_path_leads_into_the_node(paths, path):
    assert paths.locate(Path(path)) == paths.root / "host-root" / path.strip("/")


def test_named_paths_the_kernels_and_the_kubelets_stay(paths, tmp_path):
    for path in (tmp_path / "checkout/data/x", Path("/sys/fs"), tmp_path / "cluster/nodes/2/node/volumes/v"):
        assert paths.locate(path) == path
    assert paths.locate(Path("/var/lib/kubelet/plugins")) == paths.root / "plugins"


def test_a_pods_link_does_not_lead_to_the_machine(paths, tmp_path):
    (paths.locate(Path("/mnt")) / "link").symlink_to(tmp_path)
    with pytest.raises(PermissionError, match="leads out"):
        paths.locate(Path("/mnt/link/checkout"))


def test_a_parent_shows_the_kubelets_and_the_named_paths(paths, tmp_path):
    def mounted(path):
        mounts = paths.container_mounts([{"hostPath": str(paths.locate(path)), "containerPath": "/m"}])
        return {mount["containerPath"]: Path(mount["hostPath"]) for mount in mounts}

    own = paths.root / "host-root"
    assert mounted(Path("/var/lib")) == {"/m": own / "var/lib", "/m/kubelet": paths.root}
    assert mounted(tmp_path / "checkout")["/m/data"] == tmp_path / "checkout/data"
    assert paths.resolve_sub_path(own / "var", "lib/kubelet/pods") == (paths.root, "pods")
    assert paths.resolve_sub_path(own / "var", "lib/db") == (own / "var", "lib/db")
