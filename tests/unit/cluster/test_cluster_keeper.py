"""The keeper of a rootless node's namespaces."""

import fcntl

import pytest

from sextant._cluster.rootless import keeper


def test_the_wait_for_the_lock_file_has_a_deadline(tmp_path, monkeypatch):
    monkeypatch.setattr(keeper.select, "select", lambda *_: None)
    with (tmp_path / "keeper.lock").open("w") as holder, (tmp_path / "keeper.lock").open() as waiter:
        keeper.take_lock(holder.fileno())
        with pytest.raises(SystemExit, match=r"another process has held keeper\.lock"):
            keeper.take_lock(waiter.fileno())
        fcntl.flock(holder, fcntl.LOCK_UN)
        keeper.take_lock(waiter.fileno())
