"""The names of containers, and what the engine does with files whose record is gone."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.containers import names
from sextant._systems.containers.docker.errors import ConflictError, InvalidParameterError
from sextant._systems.containers.docker.model.config import merge_image, parse_create
from sextant._systems.containers.docker.store.files import ContainerFiles, layer_key
from sextant._systems.containers.docker.store.service import ContainerStore
from sextant._systems.containers.runtime.image.snapshots import Snapshotter


@pytest.mark.parametrize("name", ["a", "-ab", "a/b", "ab\n", "//ab", "é1"])
def test_an_invalid_name_is_refused(name):
    with pytest.raises(InvalidParameterError, match="Invalid container name"):
        names.reserve({}, name, "1")


def test_a_name_has_one_owner_with_or_without_its_slash():
    taken = {}
    assert names.reserve(taken, "/Web_1.", "1") == "Web_1."
    with pytest.raises(ConflictError, match='in use by container "1"'):
        names.reserve(taken, "Web_1.", "2")
    assert names.dns_label("Web_1.") == "web-1"


def test_generated_names_do_not_run_out():
    taken = {}
    for number in range(1000):
        names.reserve(taken, names.generate(taken), str(number))
    assert len(taken) == 1000


async def test_a_container_that_has_lost_its_image_inherits_from_the_new_one(tmp_path):
    requested = parse_create(b'{"Image": "app", "Env": ["OWN=own"]}', (1, 45)).config
    config = merge_image(requested, {"Cmd": ["old"], "Env": ["OLD=1"]}) | {"Hostname": "named"}
    container = Container("id", "app", 0, "lost", config, {}, requested_config=requested)
    daemon = Mock(directory=tmp_path)
    daemon.metadata.images.config.return_value.process = {"Cmd": ["new"], "Env": ["OWN=image", "NEW=1"]}
    store = ContainerStore(daemon)
    store.names["app"] = "id"
    store.files = Mock(find_image=lambda _: SimpleNamespace(id="rebuilt"), mount=AsyncMock())
    await store.mount(container)
    assert container.config == config | {"Cmd": ["new"], "Env": ["OWN=own", "NEW=1"]}


def test_only_files_with_neither_a_record_nor_its_copy_are_deleted(tmp_path):
    snapshotter = Snapshotter(tmp_path / "snapshots", use_overlay=False)
    metadata = SimpleNamespace(images=None, snapshotter=snapshotter)
    files = ContainerFiles(SimpleNamespace(directory=tmp_path, metadata=metadata))
    for name in ("recorded", "orphan", "damaged", "debris"):
        (files.root / name).mkdir(parents=True)
        snapshotter.prepare(layer_key(name), "")
    recorded, orphan = (Container(name, name, 0, "", {}, {}) for name in ("recorded", "orphan"))
    files.copy_record("orphan", msgspec.json.encode(orphan))
    files.copy_record("damaged", b"")
    assert files.reconcile([recorded]) == [orphan]
    kept = {"recorded", "orphan", "damaged"}
    assert {folder.name for folder in files.root.iterdir()} == kept
    assert {snapshot.key for snapshot in snapshotter.all()} == set(map(layer_key, kept))
