"""Whichever file a real data directory loses, the cluster keeps its identity and Secrets, or a step names the loss."""

import asyncio
import contextlib
import os
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from sextant._cluster.installed import installed
from sextant._cluster.layout import Layout
from sextant._cluster.settings import load_settings
from sextant._cluster.stores import open_data_directory
from sextant._cluster.wiring.controlplane import control_plane_stages
from sextant._cluster.wiring.join import connected
from sextant._shared.foundation.assembly import assemble
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.kube.client.resources import SECRETS
from sextant._systems.mesh.ca.authority import Authority
from sextant._systems.mesh.ca.storage import load_authority
from sextant._tools.cli.main import main
from sextant._tools.testkit.ports import free_port
from tests.support.archives import ENCRYPTION
from tests.support.clusters import Cluster

pytestmark = [pytest.mark.ci, pytest.mark.timeout(900)]

SECRET = {"metadata": {"name": "login"}, "data": {"password": "aHVudGVyMg=="}}
IDENTITY = [
    *("pki/ca.crt", "pki/ca.key", "pki/sa.key", "pki/front-proxy-ca.crt", "pki/front-proxy-ca.key"),
    *("mesh/ca-cert.pem", "mesh/ca-key.pem"),
]
OF_ONE_KIND = ("run/credentials/", "logs/", "pki/system-")


async def load_mesh_ca(layout):
    fresh = Authority.create("cluster.local", SystemClock().now())
    await load_authority(fresh=fresh, directory=layout.root / "mesh", client=None, namespace="")


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    cluster = Cluster(tmp_path_factory.mktemp("lost"))
    layout = Layout(cluster.data_dir).create()
    (layout.root / "encryption.yaml").write_text(ENCRYPTION)
    asyncio.run(load_mesh_ca(layout))  # the mesh itself has fixed ports
    try:
        cluster.start("--only", "control-plane", "--port", str(free_port()))
        assert cluster.request("POST", "/api/v1/namespaces/default/secrets", SECRET) == 201
    finally:
        cluster.stop()
    for bulky in ("code", "reserve"):
        shutil.rmtree(layout.run / bulky, ignore_errors=True)
    return layout


def sampled_files(layout):
    by_kind = {}
    for path in sorted(filter(Path.is_file, layout.root.rglob("*"))):
        name = str(path.relative_to(layout.root))
        kind = next(filter(name.startswith, OF_ONE_KIND), name)
        by_kind.setdefault((kind, path.suffix), name)
    return list(by_kind.values())


def copy_without(original, name, root):
    shutil.copytree(original.root, root, copy_function=lambda old, new: Path(old).is_file() and shutil.copy2(old, new))
    (root / name).unlink()
    return Layout(root)


def succeeds(layout, *words):
    with pytest.raises(SystemExit) as ended:
        main([*map(str, words), "--data-dir", str(layout.root)])
    return ended.value.code in (None, 0, 4)  # 4: the archive is sound, and a warning names what it lacks


async def start(layout, original):
    """Start the store and the API server as a supervisor does, and read the Secret as the original's administrator."""
    open_data_directory(layout, ["control-plane", "mesh"])
    await load_mesh_ca(layout)
    configs = control_plane_stages(layout, load_settings(original))[0]()
    assembly = assemble(installed(), "system", configs, {"registry": installed()})
    async with contextlib.AsyncExitStack() as stack:
        await stack.enter_async_context(running(assembly.components, assembly.requires, clock=SystemClock()))
        config = replace(load_file(original.kubeconfig).client_config(), source=None)
        client = await stack.enter_async_context(connected(config))
        assert (await client.get(SECRETS, "login", "default"))["data"] == SECRET["data"]
    for name in IDENTITY:
        assert (layout.root / name).read_bytes() == (original.root / name).read_bytes(), name


def test_each_file_is_lost_in_turn(original, tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda _descriptor: None)
    monkeypatch.setattr("sextant._cluster.supervision.backups.done_as_root", lambda *_: False)
    archive = tmp_path / "backup.tar"
    refused, warned = set(), set()
    names = sampled_files(original)
    for number, name in enumerate(names):
        damaged = copy_without(original, name, tmp_path / f"d{number}")
        capsys.readouterr()
        if succeeds(damaged, "backup", "--yes", archive):
            restored = Layout(tmp_path / f"r{number}")
            assert succeeds(restored, "backup", "--verify", archive), name
            assert succeeds(restored, "restore", archive), name
            asyncio.run(start(restored, original))
            if name in capsys.readouterr().err:
                warned.add(name)
        else:
            subject = "store is missing" if name.startswith("store/") else name.rpartition("/")[2]
            assert subject in capsys.readouterr().err
            with pytest.raises(SextantError) as failure:
                asyncio.run(start(damaged, original))
            assert subject in one_sentence(failure.value)
            assert not (damaged.root / name).exists()
            refused.add(name)
    assert refused == {*IDENTITY, "encryption.yaml", "store/00000001.log"}
    assert warned == {"run/cluster.json"}


@pytest.mark.long
@pytest.mark.parametrize("name", ["pki/ca.key", "encryption.yaml"])
def test_up_names_the_loss_and_its_remedy_works(original, tmp_path, name):
    cluster = Cluster(tmp_path)
    copy_without(original, name, cluster.data_dir)
    try:
        refused = cluster.sextant("up", "--detach", timeout=200)
        assert (refused.code, f"{cluster.data_dir / name}" in refused.err) == (1, True), refused.err
        cluster.stop()
        if name == "encryption.yaml":
            shutil.copy(original.root / name, cluster.data_dir)
        else:
            assert cluster.sextant("start-afresh", name).code == 0
        cluster.start()
        assert cluster.request("GET", "/api/v1/namespaces/default/secrets/login") == 200
    finally:
        cluster.stop()
