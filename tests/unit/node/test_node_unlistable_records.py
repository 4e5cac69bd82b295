"""A folder of records that cannot be listed is not taken for one without records."""

from types import SimpleNamespace

import pytest

from sextant._systems.containers.runtime.containerd.execution.bundles import Bundles
from sextant._systems.containers.runtime.containerd.records import Records
from sextant._systems.containers.runtime.image.snapshots import read_snapshots
from sextant._systems.containers.runtime.pods.salvage import Salvage
from sextant._systems.kubernetes.node.lifecycle.kept_files import KeptFiles
from sextant._systems.kubernetes.node.volumes.csi import CSIVolumes
from sextant._systems.kubernetes.node.volumes.layout import CSI
from tests.support.other_user import locked_out_of, public_folder

READERS = {
    "a pod's CSI volumes": (f"uid/volumes/{CSI}", lambda top: list(CSIVolumes(top, {})._recorded_volumes("uid"))),
    "another pod's CSI volumes": ("uid", lambda top: list(CSIVolumes(top, {})._recorded_volumes())),
    "kept files": ("kept-files", lambda top: KeptFiles(top, None, None, list, bool)),
    "one pod's kept files": ("kept-files/uid", lambda top: KeptFiles(top, None, None, list, bool)),
    "the layers in use": ("1", lambda top: read_snapshots(top, "active")),
    "containerd's records": ("containerd", lambda top: Records(top / "containerd")),
    "containerd's tasks": ("tasks", lambda top: Bundles.existing(SimpleNamespace(_directory=top / "tasks"))),
    "salvaged layers": ("s", lambda top: Salvage.wanted_layers(SimpleNamespace(_folder=top / "s"))),
}


@pytest.mark.parametrize("kind", READERS)
def test_it_is_an_error(kind):
    name, read = READERS[kind]
    with public_folder() as top:
        read(top)
        (top / name).mkdir(parents=True)
        with locked_out_of(top / name), pytest.raises(PermissionError):
            read(top)
