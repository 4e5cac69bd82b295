"""Commands that share a data directory or a kubeconfig with others leave them alone."""

import fcntl
import os
import subprocess
import threading
from types import SimpleNamespace

import pytest

from sextant._cluster.kubeconfig_merge import merge_cluster
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, SupervisorLock, supervisor_pid
from sextant._cluster.shutdown import stop_supervisor
from sextant._cluster.wiring import identity
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.client.kubeconfig import load_file, write
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI


def test_who_asks_for_the_supervisor_is_not_taken_for_it(tmp_path):
    layout = Layout(tmp_path).create()
    layout.supervisor_lock.write_text("12345")
    with layout.supervisor_lock.open() as asking:
        fcntl.flock(asking, fcntl.LOCK_SH)
        assert supervisor_pid(layout) is None
        threading.Timer(0.05, asking.close).start()
        assert SupervisorLock(layout.supervisor_lock).acquire()
    assert supervisor_pid(layout) == os.getpid()
    assert not SupervisorLock(layout.supervisor_lock).acquire()


def test_a_shared_lock_that_stays_is_not_waited_for_forever(tmp_path, monkeypatch):
    pauses = iter(range(10_000))
    monkeypatch.setattr("sextant._cluster.settings.select", SimpleNamespace(select=lambda *_: next(pauses)))
    with (tmp_path / "lock").open("w") as other:
        fcntl.flock(other, fcntl.LOCK_SH)
        with pytest.raises(SextantError, match=r"has held a shared lock on .*/lock for 10 s"):
            SupervisorLock(tmp_path / "lock").acquire()


def test_who_has_the_number_of_an_ended_supervisor_lives_on(tmp_path):
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as other:
        stop_supervisor(Layout(tmp_path).create(), other.pid)
    assert other.returncode == 0


def test_merging_again_keeps_the_credentials_of_another_user(tmp_path):
    layout, target = Layout(tmp_path / "data").create(), tmp_path / "config"
    ClusterPKI(layout.pki, SystemClock()).ensure(())
    identity.ensure_identity(layout, ClusterSettings())
    name = merge_cluster(layout, target)
    config = load_file(target)
    config.users["alice"], config.contexts[name]["user"] = {"token": "hers"}, "alice"
    write(target, config)
    merge_cluster(layout, target)
    assert load_file(target).users["alice"] == {"token": "hers"}
    assert load_file(target).client_config() == load_file(layout.kubeconfig).client_config()
