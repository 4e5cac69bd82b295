"""What a CNI plug-in is told, and what is made of its answer."""

import json
from pathlib import Path

import pytest

from sextant._systems.containers.runtime.net.cni import CNINetwork

RESULT = {
    "interfaces": [{"name": "net1"}, {"name": "eth0"}],
    "ips": [{"interface": 0, "address": "192.0.2.1/24"}, {"interface": 1, "address": "192.0.2.2/24"}],
}


@pytest.mark.parametrize(
    ("offered", "version", "previous"), [([], "0.3.1", None), (["1.0.0", "9.0.0"], "1.0.0", RESULT)]
)
async def test_versions_and_the_pods_own_address(tmp_path: Path, offered: list, version: str, previous) -> None:
    (tmp_path / "p").write_text(f"#!/bin/sh\ncat >\"$0.$CNI_COMMAND\"\necho '{json.dumps(RESULT)}'\n")
    (tmp_path / "p").chmod(0o700)
    config = {"name": "n", "cniVersion": "0.3.1", "cniVersions": offered, "plugins": [{"type": "p"}]}
    (tmp_path / "n.conflist").write_text(json.dumps(config))
    network = CNINetwork(tmp_path, [tmp_path], tmp_path / "state")
    assert await network.attach("pod", tmp_path / "netns", []) == "192.0.2.2"
    await network.detach("pod")
    assert json.loads((tmp_path / "p.ADD").read_text()) == {"type": "p", "name": "n", "cniVersion": version}
    assert json.loads((tmp_path / "p.DEL").read_text()).get("prevResult") == previous


async def test_a_file_that_was_installed_beside_the_configuration_is_named_by_its_real_path(tmp_path: Path) -> None:
    (tmp_path / "p").write_text(f"#!/bin/sh\ncat >\"$0.$CNI_COMMAND\"\necho '{json.dumps(RESULT)}'\n")
    (tmp_path / "p").chmod(0o700)
    (tmp_path / "p-kubeconfig").touch()
    files = {"kubeconfig": "/etc/cni/net.d/p-kubeconfig", "other": "/etc/cni/net.d/of-the-host"}
    (tmp_path / "n.conf").write_text(json.dumps({"name": "n", "type": "p", "files": files}))
    await CNINetwork(tmp_path, [tmp_path], tmp_path / "state").attach("pod", tmp_path / "netns", [])
    assert json.loads((tmp_path / "p.ADD").read_text())["files"] == files | {"kubeconfig": f"{tmp_path}/p-kubeconfig"}
