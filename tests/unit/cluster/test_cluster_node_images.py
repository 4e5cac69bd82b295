"""An image is sent to the node without the blobs that the node has."""

from pathlib import Path

import pytest

from sextant._cluster.images import NodeImageStore
from sextant._cluster.layout import Layout
from sextant._shared.cri.json_calls import CRIError
from sextant._shared.images.content import ContentStore
from sextant._shared.images.local import load_image
from sextant._shared.images.oci.layout import FileEntry, write_archive, write_layer
from sextant._systems.containers.runtime.image.archive import import_index


@pytest.mark.parametrize("collected", range(3), ids=["manifest", "config", "layer"])
async def test_a_blob_that_the_node_collects_meanwhile_is_sent_after_all(tmp_path, monkeypatch, collected):
    layout = Layout(tmp_path / "cluster")
    layout.run.mkdir(parents=True)
    write_archive(tmp_path / "a.tar", [write_layer({"file": FileEntry(b"text")})], name="a", config={})
    on_node = ContentStore(layout.runtime / "content")
    load_image(tmp_path / "a.tar", on_node)
    image = load_image(tmp_path / "a.tar", ContentStore(tmp_path / "cache"))
    garbage = [image.parts()[collected].digest]

    async def call(_store, _method, body):
        if garbage:
            on_node.delete(garbage.pop())
        import_index(Path(body["path"]), on_node)
        if not all(on_node.has(part.digest) for part in image.parts()):
            raise CRIError("NOT_FOUND", "content not found")

    monkeypatch.setattr(NodeImageStore, "call", call)
    monkeypatch.setattr(NodeImageStore, "require_node", lambda _store: None)
    await NodeImageStore(layout).load(image, "a")
    assert all(on_node.has(part.digest) for part in image.parts())
