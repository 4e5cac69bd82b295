"""Pods that write more than they may are evicted."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from sextant._shared.foundation.clock import VirtualClock
from sextant._systems.kubernetes.node.cleanup.imagegc import ImageGCManager
from sextant._systems.kubernetes.node.cleanup.localstorage import disk_usage, excess
from sextant._systems.kubernetes.node.cri import CRIError

World = Any


def fill(place: Path, size: int) -> None:
    place.parent.mkdir(parents=True, exist_ok=True)
    place.write_bytes(b"x" * size)


def pod_of(volume: dict[str, Any] | None = None, *limits: str) -> dict[str, Any]:
    containers = [
        {"name": f"c{number}", "resources": {"limits": {"ephemeral-storage": limit}}}
        for number, limit in enumerate(limits)
    ]
    volumes = [{"name": "v", "emptyDir": volume}] if volume is not None else []
    return {"metadata": {}, "spec": {"containers": containers or [{"name": "c0"}], "volumes": volumes}}


@pytest.mark.parametrize(
    ("pod", "found"),
    [
        (pod_of({"sizeLimit": "1Mi"}), 'Usage of EmptyDir volume "v" exceeds the limit "1Mi". '),
        (pod_of({"sizeLimit": "4Mi"}), ""),
        (pod_of({"sizeLimit": "1Mi", "medium": "Memory"}), ""),
        (pod_of(None, "5Mi"), 'Container c0 exceeded its local ephemeral storage limit "5Mi". '),
        (pod_of(None, "5Mi", "20Mi"), 'Container c0 exceeded its local ephemeral storage limit "5Mi". '),
        (pod_of({}, "7Mi"), "Pod ephemeral local storage usage exceeds the total limit of containers 7Mi. "),
        (pod_of({}, "9Mi"), ""),
        (pod_of({}, "0"), ""),
        (pod_of({}, "7Mi", "0"), "Pod ephemeral local storage usage exceeds the total limit of containers 7Mi. "),
        ({"spec": {**pod_of({}, "1Mi")["spec"], "priority": 2_000_000_000}}, ""),
        (pod_of({"medium": "Memory"}, "7Mi"), ""),
    ],
)
def test_what_is_too_much(tmp_path: Path, pod: dict[str, Any], found: str) -> None:
    """Two MiB in the volume, two in a log, four in a writable layer."""
    fill(tmp_path / "volumes" / "v" / "deep" / "file", 2 << 20)
    fill(tmp_path / "logs" / "c0" / "0.log", 2 << 20)
    if "exceeded its local" in found and len(pod["spec"]["containers"]) == 1:
        found = "Pod ephemeral local storage usage exceeds the total limit of containers 5Mi. "
    assert excess(pod, tmp_path / "volumes", tmp_path / "logs", {"c0": 4 << 20}) == found


def test_files_with_several_names_and_links_out_count_once(tmp_path: Path) -> None:
    fill(tmp_path / "v" / "a", 1 << 20)
    (tmp_path / "v" / "b").hardlink_to(tmp_path / "v" / "a")
    (tmp_path / "v" / "out").symlink_to("/usr")
    assert 1 << 20 <= disk_usage(tmp_path / "v") < 2 << 20
    assert disk_usage(tmp_path / "none") == 0


@pytest.mark.slow
async def test_a_full_volume_evicts_its_pod(world: World) -> None:
    volume = {"name": "scratch", "emptyDir": {"sizeLimit": "10Mi"}}
    later = await world.create(world.pod_of("a-later-release", world.container("later"), volumes=[volume]))
    fill(world.directory / "pods" / later["metadata"]["uid"] / "layout", 1)  # unknown, and no obstacle to the check
    await world.start()
    made = await world.create(world.pod_of("greedy", volumes=[volume]))
    await world.create(world.pod_of("modest", world.container("other"), volumes=[volume]))
    await world.until_ready("greedy")
    fill(world.directory / "pods" / made["metadata"]["uid"] / "volumes/kubernetes.io~empty-dir/scratch/file", 11 << 20)
    status = await world.until_phase("greedy", "Failed", 60)
    text = 'Usage of EmptyDir volume "scratch" exceeds the limit "10Mi". '
    assert (status["reason"], status["message"]) == ("Evicted", text)
    await world.until_told("greedy", "Evicted", text)
    assert world.running("other")
    assert not world.running("main")


@pytest.mark.parametrize(("free", "removed"), [(24, 0), (9, 1)])
async def test_images_stay_while_gigabytes_are_free(tmp_path, monkeypatch, free, removed):
    disk = SimpleNamespace(total=250 << 30, used=(250 - free) << 30, free=free << 30)
    monkeypatch.setattr("shutil.disk_usage", lambda _place: disk)
    cri, clock = AsyncMock(), VirtualClock()
    cri.images.return_value, cri.containers.return_value = [{"id": "unused"}], []
    cri.image_file_system.return_value = {"fsId": {"mountpoint": str(tmp_path)}}
    collector = ImageGCManager(cri, clock)
    for _ in range(2):
        await collector.collect()
        await clock.advance(600)
    assert cri.remove_image.await_count == removed


async def test_only_an_image_that_was_removed_is_logged_as_removed(caplog):
    cri, clock = AsyncMock(), VirtualClock()
    cri.images.return_value, cri.containers.return_value = [{"id": "shared"}, {"id": "unused"}], []
    cri.remove_image.side_effect = [CRIError("FAILED_PRECONDITION", "another node uses it"), None]
    collector = ImageGCManager(cri, clock)
    for _ in range(2):
        await collector.remove_unused(AsyncMock(return_value=False))
        await clock.advance(600)
    assert caplog.messages == ["image unused is removed: the disk is under pressure"]


async def test_the_image_of_a_volume_stays():
    cri, clock = AsyncMock(), VirtualClock()
    cri.images.return_value, cri.containers.return_value = [{"id": "model"}, {"id": "unused"}], []
    cri.image.side_effect = {"model:1": {"id": "model"}}.get
    volumes = [{"name": "model", "image": {"reference": "model:1"}}, {"name": "scratch", "emptyDir": {}}]
    collector = ImageGCManager(cri, clock, lambda: [{"spec": {"containers": [], "volumes": volumes}}])
    for _ in range(2):
        await collector.remove_unused(AsyncMock(return_value=False))
        await clock.advance(600)
    cri.remove_image.assert_awaited_once_with("unused")
