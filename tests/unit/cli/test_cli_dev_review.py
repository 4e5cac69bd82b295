"""``sextant dev`` names the objects that reach beyond the project's namespace, and asks about the dangerous ones."""

import base64
import json
import os
import subprocess
import sys
import uuid

import pytest

from sextant._shared.kube.client.kubeconfig import load
from sextant._tools.dev.scaffold.files import create_operator_project

pytestmark = pytest.mark.slow

RBAC = "rbac.authorization.k8s.io"


def obj(api_version, kind, name, namespace=None, **fields):
    metadata = {"name": name} | ({"namespace": namespace} if namespace else {})
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}


def binding(name, role="cluster-admin"):
    subjects = [{"kind": "ServiceAccount", "name": name, "namespace": name}]
    reference = {"apiGroup": RBAC, "kind": "ClusterRole", "name": role}
    return obj(f"{RBAC}/v1", "ClusterRoleBinding", name, roleRef=reference, subjects=subjects)


def cron_job(container=None, **spec):
    pod = {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i", **(container or {})}], **spec}
    job = {"schedule": "0 0 1 1 *", "suspend": True, "jobTemplate": {"spec": {"template": {"spec": pod}}}}
    return obj("batch/v1", "CronJob", "a", spec=job)


class Project:
    """A folder of manifests with a namespace of its own, in a cluster that needs no images."""

    def __init__(self, cluster, kube, tmp_path):
        self.name, self.folder, self.kube = f"p{uuid.uuid4().hex[:8]}", tmp_path / "shop", kube
        self.folder.mkdir()
        context = load([cluster.kubeconfig]).current_context
        self.words = [
            "dev",
            str(self.folder),
            "--name",
            self.name,
            "-n",
            self.name,
            "--data-dir",
            str(tmp_path / "data"),
        ]
        self.words += ["--allow-context", context, "--registry", "localhost:1"]

    def write(self, *objects):
        (self.folder / "objects.json").write_text(
            json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}, indent=1)
        )

    def dev(self, *flags):
        return self.kube(*self.words, *flags)

    def is_bound(self):
        return self.kube("get", "clusterrolebinding", self.name).code == 0

    def at_terminal(self, answer):
        """Return the exit code, and whether a question was asked."""
        ours, theirs = os.openpty()
        command = [sys.executable, "-m", "sextant", *self.words, "--once"]
        with (
            subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs) as process,
            os.fdopen(ours, "r+b", 0) as terminal,
        ):
            os.close(theirs)
            output = b""
            while not any(end in output for end in (b"[y/N]", b"is ready")):
                output += terminal.read(4096)
            terminal.write(answer)
            return process.wait(), b"[y/N]" in output


@pytest.fixture
def project(cluster, kube, tmp_path):
    return Project(cluster, kube, tmp_path)


def test_without_a_terminal_a_binding_needs_yes_and_ends_with_the_project(project):
    project.write(binding(project.name))
    named = f"warning: clusterrolebinding/{project.name} is cluster-wide, and grants cluster-admin to ServiceAccount"
    refused = project.dev("--once")
    assert (refused.code, named in refused.err, "add --yes" in refused.err) == (2, True, True)
    assert not project.is_bound()
    assert (project.dev("--once", "--yes").code, project.is_bound()) == (0, True)
    assert project.dev("--once").code == 2
    deleted = project.dev("--delete")
    assert (f"deleted clusterrolebinding/{project.name}" in deleted.err, project.is_bound()) == (True, False)


def test_somebody_elses_secret_is_neither_overwritten_nor_deleted_until_it_is_adopted(project, tmp_path):
    other = f"{project.name}-billing"
    (tmp_path / "namespace.json").write_text(json.dumps(obj("v1", "Namespace", other)))
    project.kube("apply", "-f", tmp_path / "namespace.json")
    (tmp_path / "db.json").write_text(
        json.dumps(obj("v1", "Secret", "db", other, stringData={"password": "only-copy"}))
    )
    project.kube("apply", "-f", tmp_path / "db.json")

    def password():
        found = project.kube("get", "secret", "db", "-n", other, "-o", "json")
        return base64.b64decode(json.loads(found.out)["data"]["password"]) if found.code == 0 else None

    project.write(obj("v1", "ConfigMap", "a"), obj("v1", "Secret", "db", other, stringData={"password": "changeme"}))
    refused = project.dev("--once", "--yes")
    assert (refused.code, f"secret/db in {other}" in refused.err, "--adopt" in refused.err) == (2, True, True)
    assert project.kube("get", "configmap", "a", "-n", project.name).code == 1, "nothing is applied"
    assert (project.dev("--delete").code, password()) == (0, b"only-copy")
    assert (project.dev("--once", "--adopt", "--yes").code, password()) == (0, b"changeme")
    assert project.dev("--once", "--yes").code == 0
    assert (project.dev("--delete").code, password()) == (0, None)
    assert project.kube("get", "namespace", other).code == 0


def test_a_cluster_wide_object_of_others_is_used_as_it_is_or_refused(project, tmp_path):
    theirs = obj("scheduling.k8s.io/v1", "PriorityClass", project.name, value=1)
    (tmp_path / "theirs.json").write_text(json.dumps(theirs))
    project.kube("apply", "-f", tmp_path / "theirs.json")
    project.write(theirs)
    assert "is not the project's, and is used as it is" in project.dev("--once").err
    project.write(theirs | {"description": "mine"})
    assert "--adopt" in project.dev("--once").err
    assert project.dev("--delete", "--volumes", "--yes").code == 0
    assert project.kube("get", "priorityclass", project.name).code == 0


@pytest.mark.ci
def test_at_a_terminal_a_yes_is_needed_and_remembered_for_that_content(project):
    project.write(binding(project.name))
    assert (project.at_terminal(b"\n"), project.is_bound()) == ((130, True), False)
    assert (project.at_terminal(b"y\n"), project.is_bound()) == ((0, True), True)
    assert [path.name for path in project.folder.iterdir()] == ["objects.json"]
    assert project.dev("--once").code == 0
    project.write(binding(project.name) | {"subjects": [{"kind": "Group", "name": "others"}]})
    assert project.dev("--once").code == 2


@pytest.mark.parametrize(
    ("manifest", "reason"),
    [
        (cron_job({"securityContext": {"privileged": True}}), "asks for the host: privileged"),
        (cron_job(volumes=[{"name": "v", "hostPath": {"path": "/marker"}}]), 'hostPath volumes (volume "v")'),
        (cron_job(volumes=[{"name": "v", "hostPath": {"path": "/marker"}}]), "it mounts the host's /marker"),
        (cron_job(hostPID=True), "host namespaces (hostPID=true)"),
        (obj("v1", "PersistentVolume", "a", spec={"local": {"path": "/marker"}}), "mounts the host's /marker"),
        (obj("tekton.dev/v1", "Task", "a", spec={"steps": [{"securityContext": {"privileged": True}}]}), "privileged"),
        (obj("v1", "ConfigMap", "marker", "kube-system"), "kube-system, which has the cluster's own accounts"),
        (cron_job() | {"metadata": {"name": "a", "namespace": "default"}}, "default, which the project has not made"),
        (binding("a") | {"kind": "RoleBinding"}, "rolebinding/a grants cluster-admin to ServiceAccount a"),
        (binding("a", "edit") | {"kind": "RoleBinding"}, "rolebinding/a grants edit"),
        (obj(f"{RBAC}/v1", "ClusterRole", "view", rules=[]), "exists outside this project"),
        (obj("admissionregistration.k8s.io/v1", "MutatingWebhookConfiguration", "a"), "can change others' requests"),
        (obj("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", "a"), "receives others' requests"),
        (obj("tekton.dev/v1", "Task", "a", spec={"sidecars": [{"ports": [{"hostPort": 22}]}]}), "hostPort"),
        (
            obj(
                "tekton.dev/v1",
                "TaskRun",
                "a",
                spec={
                    "template": cron_job()["spec"]["jobTemplate"]["spec"]["template"],
                    "podTemplate": {"hostNetwork": True},
                },
            ),
            "hostNetwork=true",
        ),
    ],
)
def test_what_needs_approval(project, manifest, reason):
    project.write(manifest)
    refused = project.dev("--once", "--adopt")
    assert (refused.code, reason in refused.err, "nothing is applied" in refused.err) == (2, True, True), refused.err


def test_a_cluster_role_is_named_with_its_verbs(project):
    rules = [
        {"apiGroups": [""], "resources": ["secrets", "pods"], "verbs": ["watch", "list"]},
        {"apiGroups": [""], "resources": ["services"], "verbs": ["*"]},
    ]
    aggregated = obj(f"{RBAC}/v1", "ClusterRole", "all", aggregationRule={"clusterRoleSelectors": [{}]})
    project.write(obj(f"{RBAC}/v1", "ClusterRole", "a", rules=rules), aggregated)
    refused = project.dev("--once").err
    assert "clusterrole/a is cluster-wide, with the rights * on services; list/watch on pods, secrets\n" in refused
    assert "clusterrole/all is cluster-wide, with the rights of the roles that it aggregates" in refused


def test_other_namespaces_and_cluster_wide_objects_are_only_named(project):
    priority = obj("scheduling.k8s.io/v1", "PriorityClass", project.name, value=1)
    project.write(priority, obj("v1", "ConfigMap", "a", f"{project.name}-b"), obj("v1", "ConfigMap", "own"), cron_job())
    done = project.dev("--once")
    notes = [line for line in done.err.splitlines() if line.startswith(("note:", "warning:"))]
    assert (done.code, notes) == (
        0,
        [
            f"note: priorityclass/{project.name} is cluster-wide",
            f"note: configmap/a is in the namespace {project.name}-b, not in the project's own, {project.name}",
        ],
    )


def test_only_a_namespace_that_the_project_has_made_is_open_to_it(project, tmp_path):
    made, theirs = f"{project.name}-made", f"{project.name}-theirs"
    project.write(obj("v1", "ConfigMap", "a", made), binding("a", "view") | {"kind": "RoleBinding"})
    assert [project.dev("--once").code for _ in range(2)] == [0, 0]
    (tmp_path / "namespace.json").write_text(json.dumps(obj("v1", "Namespace", theirs)))
    project.kube("apply", "-f", tmp_path / "namespace.json")
    project.write(obj("v1", "Namespace", theirs), obj("v1", "ConfigMap", "a", theirs))
    assert "approval of configmap/a:" in project.dev("--once").err
    assert project.kube("get", "configmap", "a", "-n", theirs).code == 1
    assert [project.dev("--once", *flags).code for flags in (["--yes"], [])] == [0, 2]


def test_a_namespace_that_was_adopted_keeps_its_pod_security_level(project):
    other, enforce = f"{project.name}-b", "pod-security.kubernetes.io/enforce"
    namespace = obj("v1", "Namespace", other)
    project.write(namespace | {"metadata": {"name": other, "labels": {enforce: "baseline"}}})
    for _ in range(2):
        assert project.dev("--once").code == 0
    project.write(namespace | {"metadata": {"name": other, "labels": {enforce: "privileged"}}})
    assert f"approval of namespace/{other}:" in project.dev("--once").err


def test_the_operator_template_needs_no_approval_and_all_config_maps_do(project, tmp_path):
    create_operator_project(tmp_path / project.name)
    text = (tmp_path / project.name / "k8s/operator.yaml").read_text().rpartition("---")[0]  # without its Deployment
    (tmp_path / "definition.yaml").write_text(text.partition("\n---")[0])
    assert "customresourcedefinition" in project.kube("apply", "-f", tmp_path / "definition.yaml").out  # as `run` does
    (project.folder / "operator.yaml").write_text(text.replace("namespace: default", f"namespace: {project.name}"))
    done = project.dev("--once")
    assert done.code == 0, done.err
    rule = {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["patch"]}
    project.write(obj(f"{RBAC}/v1", "ClusterRole", f"{project.name}-more", rules=[rule]))
    assert f"approval of clusterrole/{project.name}-more:" in project.dev("--once").err
