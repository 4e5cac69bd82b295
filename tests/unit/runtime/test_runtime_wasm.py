"""What the handler ``wasm`` makes of a container's mounts."""

import pytest

from sextant._systems.containers.runtime.errors import InvalidArgumentError
from sextant._systems.containers.runtime.tasks.wasm import WasmHandler


def destinations(tmp_path, volume, place, log=""):
    (file := tmp_path / "file").touch()
    spec = {
        "root": {"path": str(tmp_path / "image")},
        "process": {"cwd": "/", "args": ["main.wasm"], "env": []},
        "linux": {},
        "annotations": {"io.kubernetes.container.terminationMessagePath": log},
        "mounts": [
            {"type": "bind", "source": str(file), "destination": place},
            {"type": "bind", "source": str(tmp_path), "destination": volume},
        ],
    }
    handler = WasmHandler("runc", tmp_path / "handler", tmp_path / "wasmtime")
    return [mount["destination"] for mount in handler.adapt(spec)["mounts"]]


@pytest.mark.parametrize("place", ["/data/app.conf", "/data/deep/app.conf"])
def test_a_file_that_a_volume_would_hide_is_refused(tmp_path, place):
    with pytest.raises(InvalidArgumentError, match=f"{place}.* inside the volume at /data"):
        destinations(tmp_path, "/data/", place)


@pytest.mark.parametrize(
    ("volume", "place"), [("/data", "/database/app.conf"), ("/etc", "/etc/hosts"), ("/dev", "/dev/termination-log")]
)
def test_files_beside_a_volume_and_those_of_every_pod_are_accepted(tmp_path, volume, place):
    assert f"/guest{place}" in destinations(tmp_path, volume, place)


@pytest.mark.parametrize("log", ["/data/message", "data//message"])
def test_the_termination_log_alone_may_be_inside_any_volume(tmp_path, log):
    assert "/guest/data/message" in destinations(tmp_path, "/data", "/data/message", log)
    with pytest.raises(InvalidArgumentError, match="inside the volume at /data"):
        destinations(tmp_path, "/data", "/data/other", log)
