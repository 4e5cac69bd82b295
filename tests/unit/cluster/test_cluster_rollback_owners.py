"""A rootless cluster does not go back to 0.4.0 with owners that this release would misread."""

import os

import pytest

from sextant.cluster.layout import Layout
from sextant.cluster.rootless import support
from sextant.cluster.upgrade import _kept_users
from sextant.foundation._reporting import CommandError
from sextant.foundation.errors import SextantError
from sextant.runtime._keep_id import trees
from sextant.runtime._keep_id.ids import ROOT, KeptUser


def keep_a_user(layer):
    trees.write_record(layer, trees.Record(KeptUser(70, 70)))


def interrupt_an_undoing(layer):
    trees.write_record(layer, trees.Record(ROOT, pending=[((70, 0), (70, 0))]))


def damage_the_record(layer):
    keep_a_user(layer)
    (name,) = (name for name in os.listxattr(layer) if name.startswith("user.sextant"))
    os.setxattr(layer, name, b"{")


@pytest.mark.parametrize("change", [keep_a_user, interrupt_an_undoing, damage_the_record])
def test_a_user_without_subordinate_ids_is_refused_only_if_owners_may_be_exchanged(tmp_path, monkeypatch, change):
    layout = Layout(tmp_path)
    layer = layout.runtime / "snapshots/1"
    layer.mkdir(parents=True)
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(support, "has_ids", lambda: False)
    _kept_users.restore_owners(layout, None, force=False)

    change(layer)
    with pytest.raises(SextantError, match="no longer have subordinate ids"):
        _kept_users.restore_owners(layout, None, force=False)


@pytest.mark.parametrize(("node_runs", "message"), [(True, "Stop the cluster"), (False, "not restored in .*/1$")])
def test_a_damaged_record_is_not_skipped_while_owners_are_restored(tmp_path, node_runs, message):
    layout = Layout(tmp_path)
    layer = layout.runtime / "snapshots/1"
    layer.mkdir(parents=True)
    _kept_users._restore_as_root(layout, node_runs=node_runs, force=False)

    damage_the_record(layer)
    with pytest.raises(CommandError, match=message):
        _kept_users._restore_as_root(layout, node_runs=node_runs, force=False)
