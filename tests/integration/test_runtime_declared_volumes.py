"""The folders for the ``VOLUME`` paths of images, through the CRI boundary."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from sextant._shared.cri import salvage
from sextant._shared.cri.annotations import KEPT_LAYER
from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from tests.support.runtimes import Cri, config_for, needs_containers, runtime

pytestmark = needs_containers

IMAGE = "test.local/volumes:1"
MOUNT_POINTS = "awk '{print $2}' /proc/mounts | grep -E '^/(srv|var|link|new|etc/app)'"


async def load_image(cri: Cri, folder: Path) -> None:
    files = {name: FileEntry(mode=0o755, is_directory=True) for name in ("bin", "etc", "srv", "var", "var/cache")}
    files["bin/busybox"] = FileEntry(Path("/bin/busybox").read_bytes(), 0o755)
    applets = ("sh", "awk", "grep", "stat", "cat", "sleep", "dd", "mkdir", "mount")
    files |= {f"bin/{name}": FileEntry(link="busybox") for name in applets}
    files |= {
        "srv/data": FileEntry(mode=0o750, is_directory=True, uid=70, gid=71),
        "srv/data/seed": FileEntry(b"seed\n", 0o640, uid=70, gid=71),
        "link": FileEntry(link="/var/cache"),
        "etc/app.conf": FileEntry(b"a file\n"),
    }
    volumes = {path: {} for path in ("/srv/data/", "/link", "new", "/etc/app.conf", "/")}
    config = {"Env": ["PATH=/bin"], "Volumes": volumes}
    write_archive(folder / "volumes.tar", [write_layer(files)], name=IMAGE, config=config)
    await cri.call("ImportImage", "Image", path=str(folder / "volumes.tar"))


async def start(cri: Cri, sandbox: str, name: str, **fields) -> str:
    return await cri.run(sandbox, name, ["sleep", "1000"], image={"image": IMAGE}, **fields)


async def output(cri: Cri, container: str, script: str) -> list[str]:
    out, err, code = await cri.exec(container, "sh", "-c", script)
    assert code == 0, err
    return out.splitlines()


async def test_a_volume_is_a_filled_folder_that_counts_as_the_containers_and_goes_with_it(tmp_path):
    async with runtime(tmp_path) as cri:
        await load_image(cri, tmp_path)
        linux = {"securityContext": {"readonlyRootfs": True}}
        container = await start(cri, await cri.sandbox("p"), "c", linux=linux)
        assert await output(cri, container, MOUNT_POINTS) == ["/new", "/srv/data", "/var/cache"]
        owners = await output(cri, container, "stat -c '%u:%g %a' /srv/data /srv/data/seed /new")
        assert owners == ["70:71 750", "70:71 640", "0:0 755"]
        await output(cri, container, "dd if=/dev/zero of=/link/large bs=1M count=3")
        [large] = tmp_path.glob(f"runtime/containers/{container}/volumes/*/large")
        stats = (await cri.call("ContainerStats", containerId=container))["stats"]
        assert int(stats["writableLayer"]["usedBytes"]["value"]) >= 3 << 20
        await cri.call("RemoveContainer", containerId=container)
        assert not large.parent.parent.exists()


async def test_an_overlay_can_be_built_in_a_volume(tmp_path):
    async with runtime(tmp_path) as cri:
        await load_image(cri, tmp_path)
        privileged = {"securityContext": {"privileged": True}}
        config = cri.sandbox_config("p")["linux"] | privileged
        container = await start(cri, await cri.sandbox("p", linux=config), "c", linux=privileged)
        script = "cd /new; mkdir l u w m; mount -t overlay -o lowerdir=l,upperdir=u,workdir=w none m && echo 1 >m/f"
        assert await output(cri, container, f"{script} && cat u/f") == ["1"]


async def test_a_mount_above_a_volume_keeps_its_data(tmp_path):
    (tmp_path / "claim/data").mkdir(parents=True)
    (tmp_path / "claim/data/seed").write_text("rows\n")
    async with runtime(tmp_path) as cri:
        await load_image(cri, tmp_path)
        mounts = [{"hostPath": str(tmp_path / "claim"), "containerPath": path} for path in ("/srv", "/var/cache")]
        container = await start(cri, await cri.sandbox("p"), "c", mounts=mounts)
        assert await output(cri, container, "cat /srv/data/seed /link/data/seed") == ["rows", "rows"]
        assert len(list(tmp_path.glob("runtime/containers/*/volumes/*"))) == 1


@pytest.mark.parametrize("reason", ["kept", "salvaged", "configured"])
async def test_volumes_stay_in_the_writable_layer(tmp_path, reason):
    config = replace(config_for(tmp_path), ignores_image_volumes=reason == "configured")
    async with runtime(tmp_path, config) as cri:
        await load_image(cri, tmp_path)
        if reason == "salvaged":
            place = config.root / salvage.FOLDER / salvage.request_name("", "c", "")
            place.mkdir()
            (place / salvage.REQUEST).write_text(json.dumps({"paths": ["/srv"], "lists": "/lists"}))
        annotations = {KEPT_LAYER: "a"} if reason == "kept" else {}
        container = await start(cri, await cri.sandbox("p"), "c", annotations=annotations)
        await output(cri, container, "echo new >/srv/data/written")
        assert len(list(tmp_path.glob("runtime/snapshots/*/fs/srv/data/written"))) == 1
