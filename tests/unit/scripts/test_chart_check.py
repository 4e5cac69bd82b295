"""What ``scripts/check/check_charts.py`` makes of the objects that it sees."""

import importlib
from unittest.mock import AsyncMock

import pytest

from tests.support.clusters import CHECKOUT


@pytest.fixture
def inspection(monkeypatch):
    monkeypatch.syspath_prepend(CHECKOUT / "scripts/check")
    return importlib.import_module("chartcheck.inspection")


async def test_an_empty_mount_is_reported_unless_all_its_sources_are_optional(inspection, monkeypatch, tmp_path):
    optional, required = {"secret": {"name": "tls", "optional": True}}, {"configMap": {"name": "full"}}
    volumes = {
        "optional": {"projected": {"sources": [optional, optional]}},
        "mixed": {"projected": {"sources": [optional, required]}},
        "full": required,
        "keyless": {"secret": {"secretName": "keyless"}},
    }
    for name in volumes:
        (tmp_path / name / "..data").mkdir(parents=True)
    pod = {
        "kind": "Pod",
        "metadata": {"namespace": "app", "uid": "u"},
        "spec": {
            "volumes": [{"name": name, **source} for name, source in volumes.items()],
            "containers": [
                {"name": "c", "volumeMounts": [{"name": name, "mountPath": f"/{name}"} for name in volumes]}
            ],
        },
        "status": {"containerStatuses": [{"name": "c", "state": {"running": {}}, "containerID": "sextant://1"}]},
    }
    config_map = {"metadata": {"namespace": "app", "name": "full"}, "data": {"key": ""}}
    secret = {"metadata": {"namespace": "app", "name": "keyless"}}
    client = AsyncMock(list=AsyncMock(side_effect=[{"items": [config_map]}, {"items": [secret]}]))
    monkeypatch.setattr(inspection, "_container_roots", lambda: {"1": tmp_path})
    empty = inspection.Inventory([pod]).empty_mounts(await inspection.keyless_sources(client))
    assert [symptom for _, symptom in empty] == [
        "/mixed in container c is empty (projected mixed)",
        "/full in container c is empty (configMap full)",
        "/keyless in container c is empty (secret keyless, which has no keys)",
    ]


@pytest.mark.usefixtures("inspection")
def test_a_shortened_cause_is_replaced_by_its_event():
    cause_of = importlib.import_module("chartcheck.trial")._cause
    pod = {"kind": "Pod", "metadata": {"namespace": "app", "name": "web"}}
    finding = {
        "object": {"kind": "Pod", **pod["metadata"]},
        "affected": [],
        "evidence": [{"text": "refused: allow it"}],
    }
    assert cause_of(pod, [finding | {"cause": "refused: al…"}]) == "refused: allow it"
    assert cause_of(pod, [finding | {"cause": "refused"}]) == "refused"
