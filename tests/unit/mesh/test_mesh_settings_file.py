"""The file of ``--mesh-config``."""

import pytest

from sextant.foundation.lifecycle import running
from sextant.mesh.server.config import MeshConfig
from sextant.mesh.server.pilot import Pilot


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
