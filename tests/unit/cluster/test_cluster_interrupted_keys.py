"""Keys whose writing was interrupted are not taken for lost ones."""

import asyncio
import os
import shutil

import pytest

from sextant._cluster.capture.completeness import unusable_keys
from sextant._cluster.ha import shared_keys
from sextant._cluster.ha.certificates import EtcdPKI
from sextant._cluster.keys import essentials
from sextant._cluster.keys.journal import install_keys
from sextant._cluster.keys.rotation import next_keys
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.wiring.identity import ensure_identity
from sextant._shared.foundation.clock import SystemClock
from sextant._systems.mesh.ca.authority import Authority
from sextant._systems.mesh.ca.storage import load_authority

pytestmark = pytest.mark.slow


def start(layout):
    ensure_identity(layout, ClusterSettings(node=False))
    EtcdPKI(layout).ensure_member("192.0.2.1")


def new_directory(root):
    layout = Layout(root).create()
    save_settings(layout, ClusterSettings(node=False, ha=True))
    return layout


@pytest.mark.parametrize("step", ["first start", "join", "rotation"])
def test_a_kill_after_any_file_loses_no_key(tmp_path, monkeypatch, step):
    monkeypatch.setattr(os, "fsync", lambda _descriptor: None)
    used = new_directory(tmp_path / "used")
    start(used)
    asyncio.run(load_authority(Authority.create("cluster.local", SystemClock().now()), used.root / "mesh", None, ""))
    layout = used if step == "rotation" else new_directory(tmp_path / "new")
    moments, replace = [], os.replace

    def replace_and_copy(old, new):
        replace(old, new)
        if "system-" not in str(new) and "credentials" not in str(new):
            moments.append(Layout(shutil.copytree(layout.root, tmp_path / str(len(moments)))))

    with monkeypatch.context() as patch:
        patch.setattr(os, "replace", replace_and_copy)
        if step == "first start":
            start(layout)
        elif step == "join":
            files = {name: (used.root / name).read_bytes() for name in shared_keys.KEYS}
            shared_keys.install(layout, shared_keys.Bundle(1, files, [], (), ()))
        else:
            install_keys(layout, next_keys(layout, revoke=True, everything=True))
    assert len(moments) >= len(shared_keys.KEYS)
    for killed in moments:
        assert essentials.losses(killed) == unusable_keys(killed) == []
        start(killed)


def test_a_worker_needs_no_key_of_the_cluster(tmp_path):
    layout = Layout(tmp_path).create()
    save_settings(layout, ClusterSettings(joined="https://192.0.2.1:6443"))
    for name in ("pki/ca.crt", "pki/node-a.crt", "kubeconfig", "node/kubeconfig"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    assert essentials.losses(layout) == unusable_keys(layout) == []
