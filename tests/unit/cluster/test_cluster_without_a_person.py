"""What a cluster keeps, renews or does without by itself."""

import contextlib
import json
import os
from unittest.mock import AsyncMock, patch

import pytest

from sextant._cluster import outbound
from sextant._cluster.alertmanager import runner
from sextant._cluster.ha.programs import TUNABLE
from sextant._cluster.kubeconfig_merge import merge_cluster
from sextant._cluster.layout import Layout
from sextant._cluster.merged_kubeconfigs import renew_merged
from sextant._cluster.optional_files import ignored_files
from sextant._cluster.settings import ClusterSettings
from sextant._cluster.stores import missing_stores, record_stores
from sextant._cluster.supervision.disabled_features import alert_of_missing_metrics
from sextant._cluster.supervision.process_status import ProcessState, save_states
from sextant._cluster.upgrade.restart import change_that_ends_pods
from sextant._cluster.wiring import controlplane
from sextant._cluster.wiring.identity import ensure_identity
from sextant._cluster.wiring.nodeconfig import node_config
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.client.kubeconfig import load_file
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.kubernetes.apiserver.history.archive import Archive
from sextant._systems.kubernetes.apiserver.history.interruptions import mark_open


@pytest.fixture
def layout(tmp_path):
    return Layout(tmp_path / "data").create()


def test_an_invalid_kubelet_file_keeps_the_last_limits_and_grants_nothing(layout):
    file = layout.root / "kubelet.yaml"
    file.write_text("{podPidsLimit: 77, allowedUnsafeSysctls: [net.*]}")
    node_config(layout, ClusterSettings())
    file.write_text("podPidsLimmit: 78")
    config = node_config(layout, ClusterSettings())
    assert (config.kubelet.pod_pids_limit, config.allowed_unsafe_sysctls) == (77, ())
    assert "podPidsLimmit" in ignored_files(layout)["kubelet.yaml"]
    file.unlink()
    assert node_config(layout, ClusterSettings()).kubelet.pod_pids_limit == -1
    assert ignored_files(layout) == {}


def test_an_invalid_history_file_deletes_no_record(layout):
    (layout.root / "history.yaml").write_text("retension: 9000h")
    (layout.root / "history").mkdir()
    (layout.root / "history/history.db").touch()
    assert controlplane._history(layout) is None
    assert (layout.root / "history/history.db").exists()
    assert list(ignored_files(layout)) == ["history.yaml"]


def test_a_history_that_was_never_written_or_is_disabled_is_not_missed(layout):
    (layout.root / "history").mkdir()
    marker = layout.root / "history/history.running"
    marker.touch()
    record_stores(layout)
    marker.unlink()
    assert missing_stores(layout) == []
    (layout.root / "history/history.db").touch()
    record_stores(layout)
    (layout.root / "history.yaml").write_text("enabled: false")
    controlplane._history(layout)
    assert missing_stores(layout) == []


@pytest.mark.parametrize("name", ["SEXTANT_ALLOWED_HOSTS", *TUNABLE])
def test_a_variable_holds_at_later_starts_until_it_is_cleared(layout, name):
    for given, expected in (({name: "7"}, "7"), ({}, "7"), ({name: ""}, None), ({}, None)):
        with patch.dict(os.environ, given, clear=True):
            outbound.save(layout)
            outbound.export(layout, ClusterSettings())
            assert os.environ.get(name) == expected


def test_a_new_or_edited_template_is_a_change_of_alertmanagers_configuration(tmp_path):
    file = tmp_path / "alertmanager.yaml"
    file.write_text("templates: ['*.tmpl']")
    for name, text, is_change in (("a.tmpl", "1", True), ("a.tmpl", "2", True), ("notes", "1", False)):
        before = runner._content(file)
        (tmp_path / name).write_text(text)
        assert (runner._content(file) != before) == is_change


def test_a_merged_context_is_renewed_and_nothing_else_changes(layout, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    target = tmp_path / "config"
    for cluster in (layout, Layout(tmp_path / "other").create()):
        ensure_identity(cluster, ClusterSettings(), ())
        merge_cluster(cluster, target)
    expected = load_file(target)
    later = SystemClock().now() + 300 * 24 * 3600
    monkeypatch.setattr(SystemClock, "now", lambda _self: later)
    ensure_identity(layout, ClusterSettings(), ())
    renewed = load_file(layout.kubeconfig).users["admin"]
    assert renewed != expected.users["admin"]
    expected.users["admin"] = renewed
    renew_merged(layout)
    assert load_file(target).document() == expected.document()


@pytest.mark.parametrize(
    ("change", "flag"),
    [
        ({"publish": "0.0.0.0"}, ""),
        ({"nodes": 3}, ""),
        ({"nodes": 1}, "--nodes"),
        ({"node_name": "b"}, "--node-name"),
        ({"node": False}, "--without"),
    ],
)
def test_only_a_change_that_would_end_pods_needs_a_stop(change, flag):
    running = {"nodes": 2, "node_name": "a"}
    assert change_that_ends_pods(ClusterSettings(**running), ClusterSettings(**running | change)) == flag


@pytest.mark.parametrize("is_missing", [True, False])
async def test_the_supervisor_itself_alerts_of_a_missing_metrics_system(layout, monkeypatch, is_missing):
    save_states(layout.parts_file, [ProcessState("metrics", is_missing=is_missing)])
    monkeypatch.setattr(HttpClient, "request", post := AsyncMock())
    with pytest.raises(TimeoutError):
        await alert_of_missing_metrics(layout, "n", AsyncMock(sleep=AsyncMock(side_effect=[None, TimeoutError])))
    assert [json.loads(call.kwargs["body"])[0]["labels"]["feature"] for call in post.await_args_list] == [
        "metrics"
    ] * is_missing


def test_the_time_with_an_invalid_history_file_becomes_a_gap(layout):
    (layout.root / "history.yaml").write_text("retension: 9000h")
    controlplane._history(layout)
    (layout.root / "history.yaml").unlink()
    clock = SystemClock()
    with contextlib.closing(Archive(controlplane._history(layout), clock.now)) as archive:
        assert mark_open(archive, clock.now()).reason == "history.yaml was invalid"
        assert "ended before" in mark_open(archive, clock.now()).reason, "a later kill has its own reason"
