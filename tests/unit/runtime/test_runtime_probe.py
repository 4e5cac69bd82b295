"""Host feature detection tells a passing failure from a missing feature. No container is run."""

from unittest.mock import AsyncMock, Mock

import pytest

from sextant._systems.containers.runtime import probe
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.plugins.builtin import _chosen_snapshotter
from sextant._systems.containers.runtime.spec import apparmor
from sextant._systems.containers.runtime.spec.oci_spec import HostLimits, build_spec


@pytest.mark.parametrize(
    ("errors", "has_seccomp", "tier"),
    [
        ([""], True, "T0"),
        (["busy", "", ""], True, "T0"),
        (["busy", "busy", ""], True, "T0"),
        (["no filter", "", "no filter"], False, "T0"),
        (["broken"] * 3, True, "none"),
    ],
)
async def test_seccomp(errors, has_seccomp, tier, monkeypatch, tmp_path):
    monkeypatch.setattr(probe, "_smoke", AsyncMock(side_effect=errors))
    await probe._try_containers(Mock(), tmp_path, found := probe.HostFeatures())
    assert (found.clamps.has_seccomp, found.tier) == (has_seccomp, tier)


@pytest.mark.parametrize("recovers", [True, False])
async def test_apparmor_and_overlayfs_get_a_second_try(recovers, monkeypatch, tmp_path):
    for name, fake in {
        "_missing": Mock(return_value=""),
        "is_in_user_namespace": Mock(return_value=False),
        "Runc": Mock(return_value=Mock(version=AsyncMock(return_value="1.2.0"))),
        "remove_leftovers": AsyncMock(),
        "apparmor": Mock(load_default=AsyncMock()),
        "_try_overlay": Mock(side_effect=[False, recovers]),
        "_smoke": AsyncMock(side_effect=["", "busy", "" if recovers else "busy"]),
    }.items():
        monkeypatch.setattr(probe, name, fake)
    found = await probe.probe("runc", tmp_path, Mock(version=2))
    assert (found.has_overlay, found.clamps.has_apparmor) == (recovers, recovers)


def test_the_test_container_of_a_host_without_seccomp_asks_for_none(tmp_path):
    spec = build_spec(probe._smoke_input(tmp_path, HostLimits(frozenset(), has_seccomp=False)))
    assert "seccomp" not in spec["linux"]


@pytest.mark.parametrize("works", [True, False])
async def test_overlayfs_is_tried_where_no_container_can_run(works, monkeypatch, tmp_path, caplog):
    monkeypatch.setattr(probe, "_missing", Mock(return_value="no cgroup hierarchy"))
    monkeypatch.setattr(probe, "_try_overlay", Mock(return_value=works))
    found = await probe.probe("runc", tmp_path, Mock(version=2))
    assert (found.tier, found.has_overlay, "no overlayfs" in caplog.text) == ("none", works, not works)


def test_the_native_snapshotter_stays_while_it_has_writable_snapshots(tmp_path):
    context = Mock(config=Mock(snapshotter="auto", root=tmp_path), findings=Mock(tier="none", has_overlay=True))
    snapshotter = Snapshotter(tmp_path / "snapshots", use_overlay=False)
    (snapshotter.prepare("work", "") / "file").write_text("data")
    assert _chosen_snapshotter(context) == "native"
    snapshotter.remove("work")
    assert _chosen_snapshotter(context) == "overlayfs"


@pytest.mark.parametrize("rule", ["signal (send)", "ptrace (read,trace)"])
@pytest.mark.parametrize("others", [[], ["unconfined"], ["crun"], ["runc"]])
def test_processes_reach_each_other_under_a_profile_that_the_oci_runtime_has_stacked(rule, others):
    """The kernel sorts a stack's profiles."""
    for name, profile in (("sextant-default", apparmor.DEFAULT_PROFILE), ("sextant-builder", apparmor.BUILDER_PROFILE)):
        assert f"{rule} peer={'//&'.join(sorted([name, *others]))},\n" in profile
