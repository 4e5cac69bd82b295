"""Which finished runs are deleted."""

from sextant.addons.pipelines.pruner import prunable
from sextant.apimachinery.meta import rfc3339


def run(name, ended, succeeded="True", **metadata):
    status = {"conditions": [{"status": succeeded}], "completionTime": rfc3339(ended)}
    return {"metadata": {"name": name, "namespace": "a", **metadata}, "status": status}


def test_only_old_finished_runs_without_an_owner_are_pruned():
    runs = [
        run("newest", 9999),
        run("unsigned", 9998),
        run("failed", 2, "False"),
        run("old", 1),
        run("running", 0, "Unknown"),
        run("child", 0, ownerReferences=[{}]),
        run("elsewhere", 0, namespace="b"),
    ]
    assert [found["metadata"]["name"] for found in prunable(runs, 1, 10_000)] == ["old", "failed"]
    assert [found["metadata"]["name"] for found in prunable(runs, 0, 10_000, max_age=9998.5)] == ["old", "elsewhere"]
    assert not prunable(runs, 0, 10_000)
