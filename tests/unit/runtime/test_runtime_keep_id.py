"""The exchange of a kept user's ids with root's, in the id maps and in trees of files."""

import contextlib
import os
import random
import stat
import threading

import pytest

from sextant._systems.containers.runtime.errors import FailedPreconditionError
from sextant._systems.containers.runtime.keep_id import ids, trees
from sextant._systems.containers.runtime.keep_id.ids import ROOT, Exchange, KeptUser
from sextant._systems.containers.runtime.pods.kept_user_choice import (
    FolderUser,
    Share,
    Shares,
    choose,
    folder_to_reclaim,
    mark_folders,
)

LAST = 65536
APP = KeptUser(1000, 100)
needs_root = pytest.mark.skipif(not hasattr(os, "geteuid") or os.geteuid() != 0, reason="changing owners needs root")


@pytest.fixture(autouse=True)
def ids_of_a_node(monkeypatch):
    monkeypatch.setattr(ids, "_last_id", lambda _: LAST)


def owned(path, uid, gid=0):
    path.mkdir()
    os.chown(path, uid, gid)
    return path


@pytest.mark.parametrize("kept", [0, 1, 70, LAST - 1, LAST, 1234567])
def test_the_map_agrees_with_the_moves(kept):
    exchange, chance = Exchange(kept, LAST), random.Random(kept)
    ranges = exchange.to_oci()
    assert sum(one["size"] for one in ranges) == LAST + 1
    for shown in {0, 1, min(kept, LAST - 1), *chance.sample(range(LAST), 20)}:
        mapped = [
            one["hostID"] + shown - one["containerID"]
            for one in ranges
            if 0 <= shown - one["containerID"] < one["size"]
        ]
        moved = shown
        for old, new in exchange.moves():
            moved = new if moved == old else moved
        assert mapped == [moved] == [exchange.stored(shown)]
        assert exchange.shown(moved) == shown


@needs_root
@pytest.mark.parametrize("changes_before_crash", range(9))
def test_an_interrupted_exchange_is_completed_and_can_be_undone(tmp_path, monkeypatch, changes_before_crash):
    tree = owned(tmp_path / "tree", 0)
    before = {"own": APP, "roots": ROOT, "others": (70, 100)}
    for name, owner in before.items():
        (tree / name).touch()
        os.chown(tree / name, *owner)
    (tree / "roots").chmod(0o4755)
    os.link(tree / "own", tree / "linked")
    (tree / "link").symlink_to(owned(tmp_path / "outside", 1000))
    change_owner, left = trees._change_owner, iter(range(changes_before_crash))

    def crashing(*arguments):
        if next(left, None) is None:
            raise KeyboardInterrupt
        change_owner(*arguments)

    def owners():
        return {name: ((tree / name).stat().st_uid, (tree / name).stat().st_gid) for name in before}

    with monkeypatch.context() as patch, contextlib.suppress(KeyboardInterrupt):
        patch.setattr(trees, "_change_owner", crashing)
        trees.exchange(tree, APP, tree)
    trees.exchange(tree, APP, tree)
    assert owners() == {"own": ROOT, "roots": APP, "others": (70, 0)}
    assert stat.S_IMODE((tree / "roots").stat().st_mode) == 0o4755
    assert (tmp_path / "outside").stat().st_uid == 1000
    trees.exchange(tree, ROOT, tree)
    assert owners() == before


@needs_root
def test_a_user_is_not_kept_if_it_would_lose_its_files(tmp_path):
    project = owned(tmp_path / "project", 0)
    shares = Shares([Share(project, is_writable=True)])
    assert (choose(APP, shares, tmp_path), choose(ROOT, shares, tmp_path)) == (APP, ROOT)
    data = owned(project / "data", 1000)
    assert (choose(APP, shares, tmp_path), folder_to_reclaim(APP, shares, tmp_path)) == (ROOT, project)
    assert choose(APP, Shares(shares.folders, other_folders=[data]), tmp_path) == APP
    mark_folders(APP, shares)
    assert (choose(APP, shares, tmp_path), folder_to_reclaim(APP, shares, tmp_path)) == (APP, None)
    only_data = Shares([Share(data, is_writable=True)])
    assert (choose(APP, only_data, tmp_path), folder_to_reclaim(APP, only_data, tmp_path)) == (ROOT, None)


@needs_root
def test_a_users_files_are_found_in_a_crowded_project(tmp_path, monkeypatch):
    monkeypatch.setattr("sextant._systems.containers.runtime.pods.owners._MAX_FILES", 2)
    project = owned(tmp_path / "project", 0)
    (project / "storage/logs").mkdir(parents=True)
    owned(project / "storage/logs/today", 1000)
    assert choose(APP, Shares([Share(project, is_writable=True)]), tmp_path) == ROOT


@needs_root
@pytest.mark.parametrize("has_own_files", [False, True])
def test_the_sharers_of_a_volume_agree_whichever_starts_first(tmp_path, has_own_files):
    folders, volumes = [Share(owned(tmp_path / "project", 0), True)], [Share(owned(tmp_path / "volume", 0), True)]
    if has_own_files:
        owned(tmp_path / "project/uploads", 1000)
    users = [FolderUser("1000:100", folders)]
    web, worker = Shares(folders, volumes, folder_users=users), Shares([], volumes, folder_users=users)
    chosen = {choose(APP, web, tmp_path), choose(APP, worker, tmp_path), choose(ROOT, worker, tmp_path)}
    assert chosen == {ROOT if has_own_files else APP}


@needs_root
def test_no_owner_changes_in_a_volume_whose_record_is_damaged(tmp_path):
    volume = owned(tmp_path / "volume", 0)
    own, roots = owned(volume / "own", *APP), owned(volume / "roots", 0)
    trees.exchange(volume, APP, volume)
    os.setxattr(volume, "user.sextant.kept-user.v1", b"{")
    refusal = f"record of owners .* of {volume} cannot be read"
    with pytest.raises(FailedPreconditionError, match=refusal):
        choose(APP, Shares([], [Share(volume, is_writable=True)]), tmp_path)
    with pytest.raises(FailedPreconditionError, match=refusal):
        trees.exchange(volume, APP, volume)
    assert (own.stat().st_uid, roots.stat().st_uid) == (0, 1000)


@needs_root
def test_a_volume_that_is_a_link_is_exchanged_and_restored(tmp_path):
    own = owned(owned(tmp_path / "disk", 0) / "own", *APP)
    (volume := tmp_path / "volume").symlink_to("disk")
    trees.exchange(volume, APP, volume)
    assert own.stat().st_uid == 0
    trees.exchange(volume, ROOT, volume)
    assert (own.stat().st_uid, volume.stat().st_uid) == (1000, 0)


@needs_root
def test_a_start_that_was_given_up_does_not_disturb_the_next_ones_exchange(tmp_path, monkeypatch):
    tree = owned(tmp_path / "tree", 0)
    own, move = owned(tree / "own", *APP), trees._move
    second = threading.Thread(target=trees.exchange, args=(tree, APP, tree))

    def overtaken(*arguments):
        if second.ident is None:
            second.start()
            second.join(0.05)
        move(*arguments)

    monkeypatch.setattr(trees, "_move", overtaken)
    trees.exchange(tree, APP, tree)
    second.join()
    assert (own.stat().st_uid, tree.stat().st_uid) == (0, 1000)
