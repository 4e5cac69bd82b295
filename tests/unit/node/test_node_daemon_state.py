"""A machine's further nodes keep their DaemonSets' state apart, as the nodes of kind do."""

from pathlib import Path

import pytest

from sextant._systems.kubernetes.node.volumes.daemon_state import DaemonState

pytestmark = pytest.mark.slow

DAEMON_SET = {"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "shipper", "uid": "1", "controller": True}


async def mounted(world, name, paths, *, owner=None, read_only=()):
    """Start a pod with hostPath volumes, and return where each is on the machine."""
    uses = [{"name": f"v{n}", "mountPath": f"/v{n}", "readOnly": path in read_only} for n, path in enumerate(paths)]
    volumes = [{"name": f"v{n}", "hostPath": {"path": path}} for n, path in enumerate(paths)]
    pod = world.pod_of(name, world.container(name, volumeMounts=uses), volumes=volumes)
    pod["metadata"]["ownerReferences"] = [owner] if owner else []
    await world.create(pod)
    await world.until_ready(name)
    sources = {mount["containerPath"]: mount["hostPath"] for mount in world.running(name).config["mounts"]}
    return [sources[use["mountPath"]] for use in uses]


async def test_a_further_node_has_its_own_directories_where_daemon_sets_write(world):
    await world.start(machine_network=Path("/proc/self/ns/net"))
    own = world.directory / "daemon-state"
    shared = ["/var/lib/read-only", "/srv/shipper"]
    paths = ["/var/lib/shipper/", "/var/run/shipper/sockets", "/var/lib/kubelet/plugins", *shared]
    assert await mounted(world, "shipper", paths, owner=DAEMON_SET, read_only=shared[:1]) == [
        f"{own}/var/lib/shipper",
        f"{own}/run/shipper/sockets",
        f"{world.directory}/plugins",
        *shared,
    ]
    assert (own / "var/lib/shipper").is_dir()
    assert await mounted(world, "client", ["/run/shipper/sockets/api", "/var/lib/database"]) == [
        f"{own}/run/shipper/sockets/api",
        "/var/lib/database",
    ]
    await world.agent.stop()  # it holds the machine's namespace open


async def test_the_first_node_uses_the_hosts(world):
    await world.start()
    assert await mounted(world, "shipper", ["/var/lib/shipper"], owner=DAEMON_SET) == ["/var/lib/shipper"]


@pytest.mark.parametrize(
    "source", [{"path": "/var/lib/sextant/logs"}, {"path": "/run/udev", "type": "Directory"}, {"path": "/run/../etc"}]
)
def test_the_data_directory_and_what_must_exist_stay_the_hosts(source, monkeypatch):
    monkeypatch.setattr(Path, "mkdir", lambda path, **_: pytest.fail(f"{path} was created"))
    state, path = DaemonState(Path("/var/lib/sextant/nodes/2/node/daemon-state")), Path(source["path"])
    pod = {"metadata": {"ownerReferences": [DAEMON_SET]}, "spec": {"containers": [{"volumeMounts": [{"name": "v"}]}]}}
    assert state.locate(path, {"name": "v", "hostPath": source}, pod) == path
