"""Which finished runs are deleted."""

from sextant._cluster.addons.pipelines.pruner import KEEP, prunable
from sextant._shared.kube.apimachinery.meta import rfc3339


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


def test_a_busy_project_does_not_push_out_the_runs_of_another():
    def kept(name, ended, uri="", **metadata):
        made = run(name, ended, annotations={KEEP: "1"}, **metadata)
        made["status"]["provenance"] = {"refSource": {"uri": uri, "entryPoint": "ci.yaml"}} if uri else {}
        return made

    runs = [
        kept("quiet", 1, "git+https://git.example/quiet.git"),
        kept("busy-1", 2, "git+https://git.example/busy.git"),
        kept("busy-2", 3, "git+https://git.example/busy.git"),
        kept("bundle-1", 4, "oci://localhost:5000/ci:1@sha256:aa"),
        kept("bundle-2", 5, "oci://localhost:5000/ci@sha256:bb"),
        kept("shop-1", 6, generateName="shop-"),
        kept("blog-1", 7, generateName="blog-"),
        kept("blog-2", 8, generateName="blog-"),
    ]
    assert [found["metadata"]["name"] for found in prunable(runs, 0, 10_000)] == ["busy-1", "bundle-1", "blog-1"]


def test_a_run_with_a_claim_is_pruned_only_if_that_is_asked_for():
    workspaces = {"spec": {"workspaces": [{"name": "data", "volumeClaimTemplate": {}}]}}
    runs = [run("data", 1) | workspaces, run("old", 2), run("new", 3)]
    runs += [run(name, ended, annotations={KEEP: "1"}) | workspaces for name, ended in (("asked", 4), ("last", 5))]
    assert [found["metadata"]["name"] for found in prunable(runs, 1, 10_000)] == ["old", "asked"]
