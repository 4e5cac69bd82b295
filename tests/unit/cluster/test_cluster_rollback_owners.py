"""A rootless cluster does not go back to 0.4.0 with owners that this release would misread."""

import os

import pytest

from sextant.cluster.layout import Layout
from sextant.cluster.rootless import support
from sextant.cluster.upgrade import _kept_users
from sextant.foundation.errors import SextantError
from sextant.runtime._keep_id import trees
from sextant.runtime._keep_id.ids import KeptUser


def test_a_user_who_has_lost_their_subordinate_ids_is_refused_only_with_exchanged_owners(tmp_path, monkeypatch):
    layout = Layout(tmp_path)
    layer = layout.runtime / "snapshots/1"
    layer.mkdir(parents=True)
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    monkeypatch.setattr(support, "has_ids", lambda: False)
    _kept_users.restore_owners(layout, None, force=False)

    trees.write_record(layer, trees.Record(KeptUser(70, 70)))
    with pytest.raises(SextantError, match="no longer have subordinate ids"):
        _kept_users.restore_owners(layout, None, force=False)
