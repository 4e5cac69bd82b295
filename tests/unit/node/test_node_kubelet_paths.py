"""The kubelet's layout, its standard host paths, the links to logs, and mounts inside API volumes."""

import os
from pathlib import Path

import pytest

from sextant._shared.kube.client import resources as r
from sextant._systems.kubernetes.node.volumes.hostpaths import HostPaths

pytestmark = pytest.mark.slow


async def start_pod(world, *mounts, name="app", **spec):
    """Start a pod with pairs of a volumeMount and a source; return its directory and CRI mounts by container path."""
    uses = [{"name": f"v{index}", **mount} for index, (mount, _) in enumerate(mounts)]
    volumes = [{"name": f"v{index}", **source} for index, (_, source) in enumerate(mounts)]
    pod = await world.create(world.pod_of(name, world.container(name, volumeMounts=uses), volumes=volumes, **spec))
    await world.until_ready(name)
    by_path = {mount["containerPath"]: mount for mount in world.running(name).config["mounts"]}
    return world.directory / "pods" / pod["metadata"]["uid"], by_path


async def test_volumes_are_below_their_plugins_and_keep_their_mount_points(world):
    await world.client.create(r.CONFIGMAPS, {"metadata": {"name": "conf"}, "data": {"a": "one"}}, "default")
    items = [{"key": "a", "path": "tls/ca"}, {"key": "a", "path": "file"}]
    sources = {
        "configmap": {"configMap": {"name": "conf", "items": items}},
        "secret": {"secret": {"secretName": "none", "optional": True}},
        "downward-api": {"downwardAPI": {}},
        "projected": {"projected": {"sources": []}},
    }
    await world.start()
    directory, mounts = await start_pod(
        world,
        *(({"mountPath": f"/{plugin}"}, source) for plugin, source in sources.items()),
        *(({"mountPath": f"/{plugin}/tls/inner/"}, {"emptyDir": {}}) for plugin in sources),
        ({"mountPath": "/configmap/tls/inner/deeper"}, {"emptyDir": {}}),
        ({"mountPath": "/configmap/file"}, {"hostPath": {"path": __file__}}),
    )
    outers = [directory / f"volumes/kubernetes.io~{plugin}/v{index}" for index, plugin in enumerate(sources)]
    assert [mounts[f"/{plugin}"]["hostPath"] for plugin in sources] == list(map(str, outers))
    points = [outers[0] / "file", *(outer / "tls/inner" for outer in outers)]
    inodes = [point.stat().st_ino for point in points]
    assert not (outers[0] / "tls/inner/deeper").exists()
    await world.client.patch(r.CONFIGMAPS, "conf", {"data": {"a": "two"}}, "default")
    await world.client.patch(r.PODS, "app", {"metadata": {"labels": {"updated": "yes"}}}, "default")
    await world.until(lambda: (outers[0] / "tls/ca").read_text() == (outers[0] / "file").read_text() == "two")
    assert [point.lstat().st_ino for point in points] == inodes


async def test_a_containers_log_is_linked_while_it_exists(world):
    await world.start()
    directory, _ = await start_pod(world)
    log = Path(f"default_app_{directory.name}/app/0.log")
    (world.directory / "logs" / log).touch()
    link = world.directory / "containers" / f"app_default_app-{world.running('app').id}.log"
    await world.until(link.is_symlink, 30)
    assert link.readlink() == "/var/log/pods" / log
    await world.delete("app")
    await world.until(lambda: not link.is_symlink(), 60)


async def test_standard_paths_and_their_children_are_the_nodes(world):
    expected = {
        "/var/lib/kubelet/": "",
        "/var/lib/kubelet/plugins_registry": "plugins_registry",
        "/var/lib//kubelet/./device-plugins": "device-plugins",
        "/var/log/pods": "logs",
        "/var/log/containers": "containers",
    }
    await world.start()
    sources = [{"hostPath": {"path": path, "type": "Directory"}} for path in expected]
    sources.append({"hostPath": {"path": "/var/lib/kubelet-other"}})
    _, mounts = await start_pod(world, *(({"mountPath": f"/{index}"}, source) for index, source in enumerate(sources)))
    found = [Path(mounts[f"/{index}"]["hostPath"]) for index in range(len(sources))]
    assert found == [*(world.directory / name for name in expected.values()), Path("/var/lib/kubelet-other")]


@pytest.mark.parametrize("parent", ["/", "/var", "/var/lib"])
async def test_nothing_is_mounted_on_top_of_a_bidirectional_parent(world, parent):
    """It would propagate to the host, and hide the host's own directory."""
    await world.start()
    use = {"mountPath": "/host", "mountPropagation": "Bidirectional"}
    container = world.container("app", volumeMounts=[{"name": "v", **use}], securityContext={"privileged": True})
    await world.create(world.pod_of("app", container, volumes=[{"name": "v", "hostPath": {"path": parent}}]))
    await world.until_ready("app")
    mounts = {Path(mount["containerPath"]): mount for mount in world.running("app").config["mounts"]}
    shared = {path: mount["hostPath"] for path, mount in mounts.items() if "BIDIRECTIONAL" in mount["propagation"]}
    assert shared[Path("/host") / Path("/var/lib/kubelet").relative_to(parent)] == str(world.directory)
    assert shared[Path("/host/..host")] == parent
    assert not [path for path in mounts if shared.keys() & set(path.parents)]
    shown = {path.name for path in Path(mounts[Path("/host")]["hostPath"]).iterdir()}
    assert shown >= {path.name for path in Path(parent).iterdir()}


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root to change owners")
async def test_fs_group_is_applied_once_for_each_pod_that_has_the_volume_alone(world, tmp_path):
    (disk := tmp_path / "disk").mkdir()
    size, modes = {"storage": "1Gi"}, {"accessModes": ["ReadWriteOnce"]}
    here = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}]}
    spec = {"capacity": size, "local": {"path": str(disk)}, "nodeAffinity": {"required": here}, **modes}
    await world.client.create(r.PERSISTENTVOLUMES, {"metadata": {"name": "pv"}, "spec": spec})
    spec = {"resources": {"requests": size}, "volumeName": "pv", **modes}
    claim = await world.client.create(r.PERSISTENTVOLUMECLAIMS, {"metadata": {"name": "c"}, "spec": spec}, "default")
    await world.client.update_status(r.PERSISTENTVOLUMECLAIMS, {**claim, "status": {"phase": "Bound"}})
    use = ({"mountPath": "/d"}, {"persistentVolumeClaim": {"claimName": "c"}})
    await world.start()
    await start_pod(world, use, name="restore", restartPolicy="Never", securityContext={"fsGroup": 2000})
    (restored := disk / "restored").mkdir(0o700)
    world.runtime.exit(world.running("restore"), 0)
    await world.until_phase("restore", "Succeeded")
    directory, _ = await start_pod(world, use, securityContext={"fsGroup": 2000})
    assert restored.stat().st_mode & 0o7777 == 0o2770

    restored.chmod(0o700)
    await world.kill()
    await world.start()
    volumes = world.agent._services.volumes
    await world.until(volumes.claims)
    await start_pod(world, use, name="other", securityContext={"fsGroup": 3000})
    assert (restored.stat().st_gid, restored.stat().st_mode & 0o777) == (2000, 0o700)
    text = "The requested fsGroup is 3000, but the volume pv has GID 2000. The volume may not be shareable."
    await world.until_told("other", "AlreadyMountedVolume", text)
    (usage,) = await volumes.usage(directory.name)
    assert (usage["pvcRef"]["name"], usage["inodes"]) == ("c", os.statvfs(disk).f_files)


async def test_an_empty_dirs_usage_is_its_own(world):
    await world.start()
    uses = ({"mountPath": "/d"}, {"emptyDir": {}}), ({"mountPath": "/h"}, {"hostPath": {"path": "/etc"}})
    directory, mounts = await start_pod(world, *uses)
    Path(mounts["/d"]["hostPath"], "file").write_bytes(os.urandom(1 << 20))
    (usage,) = await world.agent._services.volumes.usage(directory.name)
    assert (usage["name"], usage["usedBytes"] >> 20, usage["inodesUsed"]) == ("v0", 1, 2)


def test_only_a_link_to_a_pods_log_is_followed(tmp_path):
    paths = HostPaths(tmp_path / "node", tmp_path / "pods")
    paths.make_directories()
    (tmp_path / "containers/a.log").symlink_to("/var/log/pods/a/0.log")
    (tmp_path / "containers/loop.log").symlink_to("/var/log/containers/loop.log")
    assert paths.translate("/var/log/containers/a.log") == tmp_path / "pods/a/0.log"
    assert paths.translate("/var/log/containers/loop.log") == tmp_path / "containers/loop.log"
