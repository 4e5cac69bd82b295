"""A data directory whose disk is absent, that was moved, or that holds the user's own files."""

import asyncio
import shutil
from pathlib import Path

import pytest

from sextant._cluster import stores
from sextant._cluster.afresh import give_up
from sextant._cluster.defaults.config_files import telemetry_configuration
from sextant._cluster.layout import Layout
from sextant._cluster.pod_logs import pod_logs_configuration
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.site_folder import folders
from sextant._cluster.supervision import archives, backups, systemd
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.files.inventory import InventoryError
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.reporting import CommandError
from sextant._tools.cli.commands import status
from tests.support.cli_runner import CliRunner

SYSTEMS = {store.system for store in stores.STORES.values()}


@pytest.fixture
def layout(tmp_path: Path) -> Layout:
    made = Layout(tmp_path / "data").create()
    save_settings(made, ClusterSettings())
    return made


def write(layout: Layout, *names: str) -> None:
    for name in names:
        (layout.root / name).parent.mkdir(parents=True, exist_ok=True)
        (layout.root / name).touch()


@pytest.mark.parametrize("left", ["nothing", "mount point", "link to a mount point", "broken link"])
@pytest.mark.parametrize(
    "file", ["store/00000001.log", "metrics/log", "telemetry/explorer.db", "registry/registry-format"]
)
def test_a_missing_store_fails_the_start_until_it_is_given_up(
    layout: Layout, tmp_path: Path, file: str, left: str
) -> None:
    write(layout, file)
    stores.open_data_directory(layout, SYSTEMS)
    store = (layout.root / file).parent
    with pytest.raises(InventoryError, match="is not a missing store"):
        give_up(layout, store)
    remove_tree(store)
    if "link" in left:
        store.symlink_to(tmp_path / "disk")
    if "mount point" in left:
        store.resolve().mkdir()
        (store / "rsync.log").touch()
    stores.open_data_directory(layout, ["mesh"])
    with pytest.raises(InventoryError, match=f"{store} is missing: .*not mounted.*start-afresh {store}"):
        stores.open_data_directory(layout, SYSTEMS)
    assert give_up(layout, store) == [store]
    stores.open_data_directory(layout, SYSTEMS)


def test_status_names_a_missing_volume(layout: Layout, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def warnings() -> str:
        return CliRunner().invoke(status.status, ["--data-dir", str(layout.root)], catch_exceptions=False).stderr

    monkeypatch.setattr(status, "supervisor_pid", lambda _: 1)
    monkeypatch.setattr(status, "_readiness", lambda _: ("", ""))
    volume = layout.node / "volumes/pvc-1"
    volume.parent.mkdir(parents=True)
    volume.symlink_to(tmp_path / "disk")
    assert f"warning: {volume} is missing" in warnings()
    (tmp_path / "disk").mkdir()
    assert "is missing" not in warnings()
    (layout.node / "inventory.json").write_text("{")
    assert "warning: the volumes cannot be checked" in warnings()


def test_an_etcd_member_cannot_start_afresh(layout: Layout) -> None:
    write(layout, "etcd/member.json")
    stores.record_stores(layout)
    remove_tree(layout.etcd)
    with pytest.raises(InventoryError, match="join again"):
        give_up(layout, layout.etcd)


def test_an_earlier_release_s_store_is_missed_but_not_that_of_a_failed_first_start(layout: Layout) -> None:
    stores.open_data_directory(layout, SYSTEMS)
    write(layout, "logs/control-plane.log", "pki/ca.crt")
    assert stores.missing_stores(layout) == []
    stores.store_inventory(layout).file.unlink()
    assert [missing.path for missing in stores.missing_stores(layout)] == [layout.store]


@pytest.mark.parametrize("text", ["", '{"version": 2, "made": {}}'])
def test_an_unreadable_inventory_fails_the_start(layout: Layout, text: str) -> None:
    stores.store_inventory(layout).file.write_text(text)
    with pytest.raises(InventoryError, match="cannot be read"):
        stores.open_data_directory(layout, SYSTEMS)


def test_the_unit_waits_for_a_linked_disk(layout: Layout, tmp_path: Path) -> None:
    layout.store.rmdir()
    layout.store.symlink_to(tmp_path / "my disk")
    assert f'RequiresMountsFor={layout.root} "{tmp_path}/my disk"\n' in systemd.unit_text(layout, is_user=False)
    with pytest.raises(CommandError, match="not mounted"):
        layout.create()


@pytest.mark.parametrize("has_node", [True, False])
@pytest.mark.parametrize("edit", ["", "# mine\n"])
def test_the_collector_follows_a_moved_directory(layout: Layout, tmp_path: Path, edit: str, has_node: bool) -> None:
    save_settings(layout, ClusterSettings(node=has_node))
    file = telemetry_configuration(layout)
    pod_logs_configuration(layout, ClusterSettings(node=has_node))
    text = file.read_text() + edit
    file.write_text(text)
    moved = Layout(layout.root.rename(tmp_path / "moved"))
    assert telemetry_configuration(moved).read_text() == text.replace(str(layout.root), str(moved.root))


def test_forget_leaves_the_users_files(layout: Layout) -> None:
    mine = {f"{name}/2/mine" for name in ("snapshots", "images", "manifests", "history", "nodes", "approvals")}
    write(
        layout, *mine, f"snapshots/a/{archives.MANIFEST}", "history/history.db", "nodes/3/runtime/x", "approvals/v1/x"
    )
    stores.record_stores(layout)
    backups.forget(layout)
    assert {str(path.relative_to(layout.root)) for path in layout.root.rglob("*") if path.is_file()} == mine


async def follow_once(layout: Layout, monkeypatch: pytest.MonkeyPatch) -> tuple[list[str], list[str]]:
    """Follow ``manifests/`` until it is synced or has a problem. Return the synced files and the problems."""
    synced = []

    async def sync(listing: folders.Listing) -> list[str]:
        synced.extend(name for name, stamp in listing.items() if stamp)
        return []

    monkeypatch.setattr(folders, "LOOK_SECONDS", 0.01)
    async with asyncio.TaskGroup() as group:
        task = group.create_task(folders.follow_folder(layout, "manifests", lambda: sync, SystemClock()))
        while not (synced or (layout.run / "manifests-problems").exists()):
            await SystemClock().sleep(0.01)
        task.cancel()
    return synced, folders.site_problems(layout, has_control_plane=True, has_node=True)


@pytest.mark.parametrize(("trace", "expected"), [("run/parts.json", []), ("run/code-1.lock", ["a.yaml"])])
async def test_manifests_that_the_last_release_ignored_stay_ignored(
    layout: Layout, monkeypatch: pytest.MonkeyPatch, trace: str, expected: list[str]
) -> None:
    write(layout, "manifests/a.yaml", "logs/control-plane.log", trace)
    stores.open_data_directory(layout, SYSTEMS)
    synced, problems = await follow_once(layout, monkeypatch)
    assert synced == expected
    assert ("manifests-held to use it" in "".join(problems)) == (not expected)


@pytest.mark.slow
async def test_deep_folders_are_named_and_the_rest_is_applied(layout: Layout, monkeypatch: pytest.MonkeyPatch) -> None:
    write(layout, "manifests/a.yaml")
    for depth in range(1, 1100):
        (layout.root / "manifests" / ("d/" * depth)).mkdir()
    try:
        synced, problems = await follow_once(layout, monkeypatch)
    finally:
        remove_tree(layout.root)
    assert (synced, problems) == (["a.yaml"], ["manifests/ has folders nested over 64 deep, which are not read"])


@pytest.mark.parametrize("is_recorded", [True, False])
def test_a_cluster_gets_new_keys_only_on_purpose(layout: Layout, is_recorded: bool) -> None:
    write(layout, "store/00000001.log", "logs/control-plane.log", "pki/ca.key")
    if is_recorded:
        stores.record_stores(layout)
    remove_tree(layout.pki)
    with pytest.raises(InventoryError, match="pki is missing"):
        stores.open_data_directory(layout, SYSTEMS)
    give_up(layout, layout.pki)
    stores.open_data_directory(layout, SYSTEMS)


def test_giving_up_one_store_of_an_earlier_release_gives_up_no_other(layout: Layout, tmp_path: Path) -> None:
    write(layout, "logs/control-plane.log", "pki/ca.crt")
    (layout.root / "metrics").symlink_to(tmp_path / "disk")
    give_up(layout, layout.root / "metrics")
    assert [missing.path for missing in stores.missing_stores(layout)] == [layout.store]


def test_the_unit_makes_no_data_directory(layout: Layout, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for line in systemd.unit_text(layout, is_user=False).splitlines():
        if line.startswith("Environment="):
            monkeypatch.setenv(*line.split("=")[1:])
    layout.create()
    Layout(layout.further_nodes / "2").create()
    layout.root.rename(tmp_path / "away")
    with pytest.raises(CommandError, match="probably not mounted"):
        layout.create()


def test_a_copied_directory_misses_nothing(layout: Layout, tmp_path: Path) -> None:
    write(layout, "store/00000001.log", "node/volumes/pvc-1/rows")
    (layout.node / "volumes/pvc-2").mkdir()
    stores.record_restored(layout)
    copy = Layout(shutil.copytree(layout.root, tmp_path / "copy"))
    assert stores.missing_stores(copy) + stores.missing_volumes(copy) == []
