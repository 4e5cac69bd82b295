"""kubectl apply, diff, replace, edit and kustomize."""

import pytest

from tests.support.clusters import Kubectl, needs_kubectl

pytestmark = [*needs_kubectl, pytest.mark.xdist_group("api-cluster")]

CONFIG = "apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}, labels: {{set: a}}}}\ndata: {data}\n"
DEPLOYMENT = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, labels: {set: a}}
spec:
  replicas: 1
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - {name: one, image: "nginx:1"}
      - {name: two, image: "nginx:1"}
"""


def config(data: str, name: str = "conf") -> str:
    return CONFIG.format(name=name, data=data)


def test_client_side_apply(kubectl: Kubectl) -> None:
    assert kubectl.apply(config("{a: '1', b: '2'}")) == "configmap/conf created\n"
    assert kubectl.apply(config("{a: '1', b: '2'}")) == "configmap/conf unchanged\n"
    kubectl.ok("patch configmap conf", "-p", '{"data":{"other":"x"}}')
    assert kubectl.apply(config("{a: '2'}")) == "configmap/conf configured\n"
    assert kubectl.get("configmap conf")["data"] == {"a": "2", "other": "x"}, "b was ours to remove, other was not"
    assert 'data:\n  a: "2"' in kubectl.ok("apply view-last-applied configmap/conf")
    kubectl.ok("apply set-last-applied -f -", stdin=config("{a: '9'}"))
    assert '"9"' in kubectl.ok("apply view-last-applied configmap/conf")


def test_client_side_apply_merges_lists_by_key(kubectl: Kubectl) -> None:
    kubectl.apply(DEPLOYMENT)
    kubectl.ok("set env deployment/web -c one A=B")
    kubectl.apply(DEPLOYMENT.replace('- {name: two, image: "nginx:1"}', '- {name: three, image: "nginx:3"}'))
    containers = kubectl.get("deployment web")["spec"]["template"]["spec"]["containers"]
    assert {c["name"] for c in containers} == {"one", "three"}
    assert next(c for c in containers if c["name"] == "one")["env"] == [{"name": "A", "value": "B"}]


@pytest.mark.parametrize(("mode", "word"), [("client", "dry run"), ("server", "server dry run")])
def test_apply_dry_run_changes_nothing(kubectl: Kubectl, mode: str, word: str) -> None:
    assert kubectl.apply(config("{a: '1'}"), f"--dry-run={mode}") == f"configmap/conf created ({word})\n"
    kubectl.fails("get configmap conf")
    kubectl.apply(config("{a: '1'}"))
    version = kubectl.path("configmap conf", "{.metadata.resourceVersion}")
    assert kubectl.apply(config("{a: '2'}"), f"--dry-run={mode}") == f"configmap/conf configured ({word})\n"
    assert kubectl.path("configmap conf", "{.metadata.resourceVersion}") == version


def test_server_side_apply_conflicts_and_force(kubectl: Kubectl) -> None:
    assert (
        kubectl.apply(DEPLOYMENT, "--server-side", "--field-manager=first")
        == "deployment.apps/web serverside-applied\n"
    )
    other = DEPLOYMENT.replace("nginx:1", "nginx:2")
    said = kubectl.fails("apply --server-side --field-manager=second -f -", stdin=other)
    assert 'Apply failed with 2 conflicts: conflicts with "first":' in said
    assert '.spec.template.spec.containers[name="one"].image' in said
    kubectl.apply(other, "--server-side", "--field-manager=second", "--force-conflicts")
    assert kubectl.path("deployment web", "{.spec.template.spec.containers[*].image}") == "nginx:2 nginx:2"
    managers = {
        entry["manager"]: entry["operation"]
        for entry in kubectl.ok_json("get deployment web --show-managed-fields -o json")["metadata"]["managedFields"]
        if entry["operation"] == "Apply"
    }
    assert managers == {"first": "Apply", "second": "Apply"}


def test_server_side_apply_removes_what_it_no_longer_names(kubectl: Kubectl) -> None:
    kubectl.apply(config("{a: '1', b: '2'}"), "--server-side")
    kubectl.apply(config("{b: '2', c: '3'}"), "--server-side", "--field-manager=other")
    kubectl.apply(config("{c: '3'}"), "--server-side", "--force-conflicts")
    assert kubectl.get("configmap conf")["data"] == {"b": "2", "c": "3"}, "a was alone, b has another manager"
    assert kubectl.apply(config("{c: '3'}"), "--server-side", "--dry-run=server").endswith(
        "serverside-applied (server dry run)\n"
    )


def test_server_side_apply_drops_the_last_label(kubectl: Kubectl) -> None:
    labelled = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: bare, labels: {a: b}, annotations: {c: d}}\n"
    kubectl.apply(labelled, "--server-side")
    kubectl.apply("apiVersion: v1\nkind: ConfigMap\nmetadata: {name: bare}\n", "--server-side")
    metadata = kubectl.get("configmap bare")["metadata"]
    assert (metadata["name"], metadata.get("labels"), metadata.get("annotations")) == ("bare", None, None)


def test_server_side_apply_takes_over_from_client_side_apply(kubectl: Kubectl) -> None:
    kubectl.apply(config("{a: '1', b: '2'}"))
    kubectl.apply(config("{a: '1'}"), "--server-side")
    assert kubectl.get("configmap conf")["data"] == {"a": "1"}


def test_apply_prunes_what_the_set_no_longer_has(kubectl: Kubectl) -> None:
    kubectl.apply(config("{a: '1'}", "kept") + "---\n" + config("{a: '1'}", "dropped"))
    said = kubectl.apply(
        config("{a: '1'}", "kept"), "--prune", "--selector=set=a", "--prune-allowlist=core/v1/ConfigMap"
    )
    assert said == "configmap/kept unchanged\nconfigmap/dropped pruned\n"
    kubectl.fails("get configmap dropped")


def test_apply_many_documents(kubectl: Kubectl) -> None:
    documents = "---\n".join(config(f"{{n: '{n}'}}", f"conf-{n}") for n in range(20))
    assert kubectl.apply(documents).count(" created\n") == 20
    assert kubectl.apply(documents).count(" unchanged\n") == 20
    assert len(kubectl.get("configmaps -l set=a")["items"]) == 20
    listed = '{"apiVersion":"v1","kind":"List","items":[{"apiVersion":"v1","kind":"Secret","metadata":{"name":"s"}}]}'
    assert kubectl.apply(listed) == "secret/s created\n"


def test_diff_says_by_its_exit_code(kubectl: Kubectl) -> None:
    kubectl.apply(config("{a: '1'}"))
    assert kubectl("diff -f -", stdin=config("{a: '1'}")).code == 0
    changed = kubectl("diff -f -", stdin=config("{a: '2'}"))
    assert changed.code == 1
    assert '-  a: "1"\n+  a: "2"' in changed.out
    fresh = kubectl("diff --server-side -f -", stdin=config("{a: '2'}", "fresh"))
    assert (fresh.code, "+  name: fresh" in fresh.out) == (1, True)
    assert kubectl("diff -f -", stdin="apiVersion: v1\nkind: Nothing\nmetadata: {name: x}\n").code > 1


def test_replace(kubectl: Kubectl) -> None:
    assert "not found" in kubectl.fails("replace -f -", stdin=config("{a: '1'}"))
    kubectl.ok("create -f -", stdin=config("{a: '1', b: '2'}"))
    before = kubectl.path("configmap conf", "{.metadata.uid}")
    assert kubectl.ok("replace -f -", stdin=config("{c: '3'}")) == "configmap/conf replaced\n"
    assert kubectl.get("configmap conf")["data"] == {"c": "3"}
    said = kubectl.ok("replace --force -f -", stdin=config("{d: '4'}"))
    assert said.splitlines()[-1] == "configmap/conf replaced"
    assert kubectl.path("configmap conf", "{.metadata.uid}") != before
    stale = kubectl.ok("get configmap conf -o yaml")
    kubectl.ok("label configmap conf x=y")
    assert "the object has been modified" in kubectl.fails("replace -f -", stdin=stale)


def test_edit(kubectl: Kubectl, tmp_path) -> None:
    editor = tmp_path / "editor"
    editor.write_text('#!/bin/sh\nsed -i "s/first/second/" "$1"\n')
    editor.chmod(0o755)
    kubectl.apply(config("{a: first}"))
    assert kubectl.ok("edit configmap conf", env={"KUBE_EDITOR": str(editor)}) == "configmap/conf edited\n"
    assert kubectl.get("configmap conf")["data"] == {"a": "second"}
    same = kubectl("edit configmap conf", env={"KUBE_EDITOR": "true"})
    assert (same.code, "Edit cancelled, no changes made." in same.err + same.out) == (0, True)
    editor.write_text('#!/bin/sh\nsed -i "s/set: a/set: not valid/" "$1"\n')
    said = kubectl.fails("edit configmap conf", env={"KUBE_EDITOR": str(editor)})
    assert 'error: configmaps "conf" is invalid' in said
    assert "no valid changes were saved" in said


def test_kustomize(kubectl: Kubectl, tmp_path) -> None:
    (tmp_path / "kustomization.yaml").write_text(
        "namePrefix: pre-\nresources: [conf.yaml]\nconfigMapGenerator:\n- {name: made, literals: [a=b]}\n"
        "labels:\n- pairs: {team: k}\n"
    )
    (tmp_path / "conf.yaml").write_text(config("{a: '1'}"))
    assert "name: pre-conf" in kubectl.ok(f"kustomize {tmp_path}")
    assert kubectl.ok(f"apply -k {tmp_path}").count(" created\n") == 2
    assert kubectl(f"diff -k {tmp_path}").code == 0
    assert kubectl.ok(f"get -k {tmp_path} -o name").startswith("configmap/pre-conf\nconfigmap/pre-made-")
    assert kubectl.ok(f"delete -k {tmp_path}").count(" deleted") == 2
