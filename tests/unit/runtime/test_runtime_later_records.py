"""After a rollback, the runtime reads the records to which a later release has added a field."""

import json

import pytest

from sextant._shared.foundation.records import from_record
from sextant._systems.containers.runtime.image.snapshots import Snapshot, read_snapshots
from sextant._systems.containers.runtime.image.store import Image
from sextant._systems.containers.runtime.pods.state import Container, Sandbox, State


def write(path, **record):
    path.parent.mkdir(parents=True)
    path.write_text(json.dumps(record | {"later": {"a": 1}}))


def test_sandboxes_and_containers(tmp_path):
    write(tmp_path / "state/sandboxes/s.json", id="s", config={"a": 1}, created_at=1)
    write(tmp_path / "state/containers/c.json", id="c", sandbox_id="s", config={}, image_id="i", created_at=2)
    state = State(tmp_path)
    assert state.sandboxes == {"s": Sandbox("s", {"a": 1}, 1)}
    assert state.containers == {"c": Container("c", "s", {}, "i", 2)}


def test_a_writable_layer_is_not_taken_for_damaged(tmp_path):
    write(tmp_path / "1/meta.json", key="pinned/a", number=1, parent="", kind="active")
    assert read_snapshots(tmp_path, "active") == {"pinned/a": Snapshot("pinned/a", 1, "", "active")}


@pytest.mark.parametrize("record", [{"id": "a"}, [], None])
def test_an_incomplete_record_is_refused(record):
    with pytest.raises(TypeError):
        from_record(Image, record)
