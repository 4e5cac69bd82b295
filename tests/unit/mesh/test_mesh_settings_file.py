"""The file of ``--mesh-config``, and the ConfigMap that overrides it."""

import pytest

from sextant._shared.foundation.lifecycle import running
from sextant._systems.mesh.server.config import MeshConfig
from sextant._systems.mesh.server.pilot import Pilot
from sextant._systems.mesh.sources.cluster import follow_settings
from sextant._systems.mesh.sources.files import apply, configs_of
from tests.support.meshes import settings, world_of

CLOSED = "outboundTrafficPolicy: {mode: REGISTRY_ONLY}"


@pytest.mark.parametrize("exists", [True, False])
async def test_a_missing_file_is_warned_of(exists, tmp_path, caplog):
    file = tmp_path / "mesh.yaml"
    if exists:
        file.write_text("{}")
    (objects := tmp_path / "objects").mkdir()
    addresses = {f"{name}_address": "127.0.0.1:0" for name in ("grpc", "secure_grpc", "monitoring", "https")}
    config = MeshConfig(directory=tmp_path / "ca", config_dir=objects, mesh_config=file, **addresses)
    async with running({"mesh": Pilot(config, None)}):
        assert (f"{file} does not exist" in caplog.text) != exists


@pytest.mark.parametrize("value", ["5", "soon"])
def test_an_invalid_field_does_not_discard_the_others_at_the_start(value, caplog):
    assert world_of(settings(f"connectTimeout: {value}, {CLOSED}")).settings == world_of(settings(CLOSED)).settings
    assert "connectTimeout" in caplog.text


@pytest.mark.parametrize("text", ["connectTimeout: 5", "outboundTrafficPolicy: {mode: CLOSED}", "["])
def test_an_invalid_edit_resets_nothing(text):
    world = world_of(settings(f"connectTimeout: 3s, {CLOSED}"))
    before = world.settings
    apply(world, configs_of([settings(text)]))
    follow_settings(world)
    assert world.settings == before


def test_an_edit_with_a_refused_field_is_not_applied_in_part():
    world = world_of(settings(CLOSED))
    before = world.settings
    apply(world, configs_of([settings("discoverySelectors: [{}], outboundTrafficPolicy: {mode: ALLOW_ANY}")]))
    follow_settings(world)
    assert world.settings == before
