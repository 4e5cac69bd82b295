"""A commit gains nothing through ``sextant pipeline init`` beyond pods of the level ``baseline`` in staging."""

import json
import lzma
from unittest.mock import AsyncMock

import pytest

from sextant._cluster.addons.imagepolicy.definition import POLICIES
from sextant._cluster.addons.pipelines.catalogue import catalogue_text
from sextant._cluster.addons.pipelines.taskrun.pod import PodBuilder
from sextant._cluster.addons.pipelines.taskrun.steps import Attempt
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.lookup import find
from sextant._shared.kube.client.resources import (
    CLUSTERROLEBINDINGS,
    CONFIGMAPS,
    NAMESPACES,
    PODS,
    ROLEBINDINGS,
    ROLES,
    SERVICEACCOUNTS,
)
from sextant._systems.etcd.engine import PutRequest
from sextant._systems.kubernetes.apiserver.persistence.encoded import encode
from sextant._tools.dev.delivery.initialization import Options, initialize
from sextant._tools.project.errors import DevError
from sextant._tools.project.trust.approval import Trust
from sextant._tools.project.trust.review import host_access
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.egress import allow_list
from tests.support.git_servers import git
from tests.support.package_indexes import PackageIndex, zipped
from tests.support.pipelines import controller
from tests.support.recordings import FOLDER as RECORDINGS

pytestmark = pytest.mark.ci

ENFORCE, RBAC = "pod-security.kubernetes.io/enforce", "rbac.authorization.k8s.io"
HOST_NETWORK = ("taskRunSpecs:", "taskRunTemplate: {podTemplate: {hostNetwork: true}}\n      taskRunSpecs:")


class Repository:
    def __init__(self, cluster, directory):
        self.cluster, self.client, self.directory, self.said = cluster, cluster.client(), directory, []
        git(directory, "init", "--initial-branch=main")
        for name in ("requirements.txt", "app.py"):
            (directory / name).touch()

    async def init(self, namespace="default", registry="localhost:1", **options):
        places = {"registry": registry, "dependency_proxy": "http://localhost:1", "tools_image": "localhost:1/t"}
        given = Options(
            directory=self.directory, trigger="gitlab", **places, **{"url": "https://git.example/a"} | options
        )
        if not (self.directory / ".tekton").exists():  # with its files written, the dependencies are not tried
            await initialize(given, namespace, None, self.said.append)
        await initialize(given, namespace, self.client, self.said.append)

    def edit(self, old, new, name="triggers"):
        file = self.directory / f".tekton/{name}.yaml"
        assert old in file.read_text()
        file.write_text(file.read_text().replace(old, new) if old else f"{file.read_text()}---\n{new}\n")

    def warnings(self):
        return "\n".join(line for line in self.said if line.startswith("warning"))

    async def level(self, namespace):
        return (await self.client.get(NAMESPACES, namespace))["metadata"]["labels"].get(ENFORCE)


@pytest.fixture(autouse=True)
def unasked_registries(monkeypatch):
    """The registries that these tests name do not exist."""
    monkeypatch.setattr("sextant._tools.dev.delivery.open_registry._ask_registry", AsyncMock(return_value=[]))


@pytest.fixture
async def repository(tmp_path):
    options = ClusterOptions((), scheduler=False)
    async with Cluster(options) as cluster, controller(cluster, webhook_port=0):
        yield Repository(cluster, tmp_path)


def binding(kind, name, **metadata):
    reference = {"apiGroup": RBAC, "kind": "ClusterRole", "name": "cluster-admin"}
    fields = {"roleRef": reference, "subjects": [{"kind": "User", "name": "pusher"}]}
    return json.dumps({"apiVersion": f"{RBAC}/v1", "kind": kind, "metadata": {"name": name, **metadata}, **fields})


async def test_the_policies_stay_on_the_image_that_the_kept_pipeline_builds(repository):
    async def globs():
        policies = (await repository.client.list(POLICIES))["items"]
        return {image["glob"] for policy in policies for image in policy["spec"]["images"]}

    await repository.init()
    with pytest.raises(DevError, match="give --registry localhost:1,"):
        await repository.init(registry="localhost:2")
    assert await globs() == {"localhost:1/default/a"}
    repository.edit("localhost:1/default/a", "localhost:1/other", "pipeline")
    await repository.init()
    assert "builds localhost:1/other, but the policies cover only localhost:1/default/a" in repository.warnings()


async def test_the_policies_stay_on_the_url_that_the_kept_pipeline_fetches(repository):
    await repository.init()
    with pytest.raises(DevError, match=r"give --url https://git\.example/a,"):
        await repository.init(url="https://other.example/a")
    assert "other.example" not in str(await repository.client.list(POLICIES))
    repository.edit("https://git.example/a", "https://me:hidden@git.example/$(context.pipeline.name)", "pipeline")
    await repository.init()
    assert "provenance policy accepts only https://git.example/a" in (warnings := repository.warnings())
    assert "hidden" not in warnings


async def test_staging_refuses_the_host_and_the_deploy_step_cannot_change_that(repository):
    await repository.init()
    assert repository.warnings() == ""
    container = {"name": "c", "image": "i", "securityContext": {"privileged": True}}
    pod = {"metadata": {"name": "p"}, "spec": {"containers": [container]}}
    await repository.client.call(
        "POST", "/api/v1/namespaces/staging/serviceaccounts", (), {"metadata": {"name": "default"}}
    )
    with pytest.raises(StatusError, match='violates PodSecurity "baseline'):
        await repository.client.create(PODS, pod, "staging")
    deployer = repository.cluster.client("system:serviceaccount:default:a-deployer", ("system:authenticated",))
    await deployer.create(CONFIGMAPS, {"metadata": {"name": "allowed"}}, "staging")
    with pytest.raises(StatusError, match="forbidden"):
        await deployer.patch(NAMESPACES, "staging", {"metadata": {"labels": {ENFORCE: "privileged"}}})
    with pytest.raises(StatusError, match="forbidden"):
        await deployer.create(ROLEBINDINGS, json.loads(binding("RoleBinding", "b")), "staging")


@pytest.mark.parametrize("registry", ["registry.example", "localhost:1"])
@pytest.mark.parametrize("dockerfile", ["README", "Dockerfile"])
@pytest.mark.long(but_every=4)
async def test_the_runs_namespace_enforces_baseline(repository, registry, dockerfile):
    (repository.directory / dockerfile).write_text("FROM scratch\n")
    await repository.client.create(NAMESPACES, {"metadata": {"name": "staging"}})
    await repository.init("ci", registry, trust=Trust(is_strict=True))
    levels = [await repository.level(name) for name in ("ci", "tekton-chains", "staging")]
    assert levels == ["baseline", "baseline", None]
    assert "the namespace staging enforces no Pod Security" in repository.warnings()


async def test_the_runs_get_the_loopback_ports_that_the_administrator_chose(repository):
    async def policy():
        return (await repository.client.get(CONFIGMAPS, "sextant-ports", "kube-system"))["data"]

    data = {"namespaces": "ci", "loopback": "shop 7"}
    await repository.client.create(CONFIGMAPS, {"metadata": {"name": "sextant-ports"}, "data": data}, "kube-system")
    for _ in range(2):
        await repository.init("ci", "localhost:2")
    assert await policy() == data | {"loopback": "shop 7\nci 1\nci 2\n"}
    repository.edit("ports: 1,2", "ports: 1,2,3")
    with pytest.raises(DevError, match=r"nothing is applied.*--yes"):
        await repository.init("ci", "localhost:2")
    assert "gives the namespace ci the node's 127.0.0.1:3" in repository.warnings()
    assert "ci 3" not in (await policy())["loopback"]


async def test_a_local_git_server_needs_the_egress_policys_entry(repository):
    with pytest.raises(DevError, match="approval of triggertemplate"):
        await repository.init(url="git://127.0.0.1:4/a")
    await repository.client.create(CONFIGMAPS, allow_list("127.0.0.1:4"), "kube-system")
    await repository.init(url="git://127.0.0.1:4/a")


async def test_an_installed_pipeline_keeps_the_hosts_network(repository):
    await repository.init()
    repository.edit(*HOST_NETWORK)
    with pytest.raises(DevError, match="approval of triggertemplate"):
        await repository.init()
    await repository.init(trust=Trust(approves_all=True))
    await repository.init()
    assert "enforces no Pod Security, as the runs need the host" in "".join(repository.said)


def test_the_step_with_run_has_no_credentials_and_meets_baseline():
    (task,) = (one for one in yamlio.load_all(catalogue_text("t")) if one["metadata"]["name"] == "build-dockerfile")
    spec = {"params": [{"name": "image", "value": "i"}], "workspaces": [{"name": "source", "emptyDir": {}}]}
    metadata = {"name": "r", "namespace": "ci", "uid": "u"}
    run = {"kind": "TaskRun", "metadata": metadata, "spec": spec, "status": {"taskSpec": task["spec"]}}
    pod = PodBuilder(Attempt(run), {".docker/config.json": "{}"}).pod()
    assert host_access(pod | {"kind": "Pod"}) == []
    pull, build, push = (
        {mount["mountPath"]: mount["name"] for mount in step["volumeMounts"]} for step in pod["spec"]["initContainers"]
    )
    assert pull["/tekton/creds"] == push["/tekton/creds"] == "tekton-internal-creds"
    assert not {"tekton-internal-creds", "tekton-internal-results"} & set(build.values())
    assert build["/var/run/secrets/kubernetes.io/serviceaccount"] == "nothing"


async def test_objects_that_init_does_not_write_are_named_and_left_out(repository):
    await repository.init()
    repository.edit("", binding("ClusterRoleBinding", "marker"))
    repository.edit("", binding("RoleBinding", "marker", namespace="kube-system"))
    repository.edit("", "{apiVersion: v1, kind: ConfigMap, metadata: {name: marker, namespace: default}}")
    await repository.init()
    for resource, namespace in ((CLUSTERROLEBINDINGS, ""), (ROLEBINDINGS, "kube-system"), (CONFIGMAPS, "default")):
        assert await find(repository.client, resource, "marker", namespace) is None
        assert f"warning: {resource.kind.lower()}/marker in " in repository.warnings()


@pytest.mark.parametrize(
    ("old", "new", "reason"),
    [
        ("- configmaps", "- namespaces", "has rights that init does not give: create namespaces"),
        ("", binding("RoleBinding", "marker", namespace="staging"), "cluster-admin"),
        (
            HOST_NETWORK[0],
            HOST_NETWORK[1].replace("Network", "PID"),
            "asks for the host: host namespaces (hostPID=true)",
        ),
    ],
)
@pytest.mark.long(but_every=3)
async def test_more_rights_than_init_gives_need_approval(repository, old, new, reason):
    await repository.init()
    before = await repository.client.get(ROLES, "default.a-deployer", "staging")
    repository.edit(old, new)
    with pytest.raises(DevError, match=r"nothing is applied.*--yes"):
        await repository.init()
    assert reason in repository.warnings()
    assert await repository.client.get(ROLES, "default.a-deployer", "staging") == before
    await repository.init(trust=Trust(approves_all=True))


def run_template(field):
    return f"taskRunTemplate: {{{field}}}\n      taskRunSpecs:"


async def test_the_task_fetch_gets_no_token_of_the_account_that_creates_runs(repository):
    await repository.init()
    repository.edit("automountServiceAccountToken: false\n", "")
    await repository.init()
    spec = {"serviceAccountName": "a-trigger", "containers": [{"name": "c", "image": "i"}]}
    pod = await repository.client.create(PODS, {"metadata": {"name": "p"}, "spec": spec}, "default")
    assert not pod["spec"].get("volumes")
    assert any(line.startswith("note: the runs' namespace default enforces no") for line in repository.said)


@pytest.mark.long
async def test_an_edited_installation_of_the_third_release_is_kept_with_warnings(repository):
    """The release has installed files in which the user had added a right to Secrets and named another key."""
    recorded = json.loads(lzma.decompress((RECORDINGS / "0.1.0-third-pipeline.json.xz").read_bytes()))
    for name, text in recorded["files"].items():
        (repository.directory / name).parent.mkdir(parents=True, exist_ok=True)
        (repository.directory / name).write_text(text)
    for key, obj in recorded["objects"].items():
        await repository.cluster.api.server.engine.put(PutRequest(key.encode(), encode(obj)))
    await repository.init()
    for warning in ("create secrets", "the Secret own-key", "staging enforces no Pod", "as the runs need the host"):
        assert warning in repository.warnings()
    account = await repository.client.get(SERVICEACCOUNTS, "a-trigger", "default")
    assert account["automountServiceAccountToken"] is False
    repository.edit("own-key", "other-key")
    with pytest.raises(DevError, match="approval of triggertemplate/a:"):
        await repository.init()


async def test_a_malformed_pipeline_is_refused_by_the_server(repository):
    await repository.init()
    repository.edit("  tasks:\n", "  tasks:\n  - text\n", "pipeline")
    with pytest.raises(StatusError, match="tasks"):
        await repository.init()


@pytest.mark.long
async def test_edits_that_reach_further_than_init_need_approval(repository):
    edits = [
        ("triggers", "serviceAccountName: a-deployer", "serviceAccountName: admin", "the service account admin"),
        (
            "triggers",
            "pipelineTaskName: fetch",
            "pipelineTaskName: test",
            "service account a-trigger for the task test",
        ),
        ("triggers", "secretName: release-key", "secretName: others", "the Secret others"),
        ("pipeline", "name: git-fetch", "name: python-run", "other steps in the task fetch"),
        ("pipeline", "name: sbom\n    runAfter", "resolver: git\n    runAfter", "a definition from the resolver git"),
        ("pipeline", "  name: a\n", "  name: others\n", "the name others"),
        ("triggers", "taskRunSpecs:", run_template("serviceAccountName: a-trigger"), "a-trigger for every task"),
        ("triggers", "taskRunSpecs:", run_template("podTemplate: {$(tt.params.commit): true}"), "in the key $("),
        ("triggers", "Token: false", "Token: true", "a service account's token"),
        ("triggers", "secret:\n", "projected: {sources: [serviceAccountToken: {}]}\n        x:\n", "account's token"),
        ("triggers", "Token: false", "Token: false\nsecrets: [name: login]", "the Secret login"),
        ("triggers", "pipelineRef:\n        name: a", "pipelineRef:\n        name: b", "the Pipeline b"),
        ("triggers", "ref: a\n", "ref: b\n", "the TriggerTemplate b"),
        ("triggers", "  triggers:\n", "  triggers:\n  - triggerRef: b\n", "the Triggers b"),
        ("pipeline", "name: python-build", "name: others", "the Task others"),
        ("pipeline", "  tasks:\n", "  tasks:\n  - {name: t, taskSpec: {steps: [ref: {name: b}]}}\n", "the StepAction"),
    ]
    await repository.init()
    for name, old, new, reason in edits:
        file = repository.directory / f".tekton/{name}.yaml"
        written = file.read_text()
        repository.edit(old, new, name)
        with pytest.raises(DevError, match=r"nothing is applied.*--yes"):
            await repository.init()
        assert reason in repository.warnings()
        file.write_text(written)


async def test_a_commit_cannot_make_an_installed_pipeline_privileged(repository):
    await repository.init()
    (repository.directory / "Dockerfile").write_text("FROM scratch\n")
    repository.edit("name: python-build", "name: build-dockerfile-privileged", "pipeline")
    with pytest.raises(DevError, match="approval of task/build-dockerfile"):
        await repository.init()
    await repository.init(trust=Trust(approves_all=True))
    await repository.init()


async def test_staging_keeps_its_labels_if_the_runs_share_it(repository):
    await repository.init("staging")
    labels = (await repository.client.get(NAMESPACES, "staging"))["metadata"]["labels"]
    assert labels.items() >= {ENFORCE: "baseline", "policy.sigstore.dev/include": "true"}.items()
    warnings = {line.partition(",")[0] for line in repository.warnings().splitlines()}
    assert warnings == {"warning: runs and staging share the namespace staging"}


async def test_a_namespace_without_pod_security_needs_approval(repository):
    with pytest.raises(DevError, match="approval of namespace/ci"):
        await repository.init("ci", "127.0.0.2:1")  # only 127.0.0.1 is forwarded
    assert await find(repository.client, NAMESPACES, "ci", "") is None
    await repository.init("ci", "127.0.0.2:1", trust=Trust(approves_all=True))
    assert await repository.level("ci") is None


@pytest.mark.slow
@pytest.mark.root
async def test_a_linter_among_the_dependencies_runs_in_the_sandbox(repository, tmp_path_factory):
    marker, index = tmp_path_factory.mktemp("private") / "marker", PackageIndex(tmp_path_factory.mktemp("index"))
    marker.touch()
    files = {
        "ruff.py": f"import os\ndef main(): print('ruff 1.1' if os.path.exists({str(marker)!r}) else 'ruff 2.2')",
        "ruff-1.dist-info/METADATA": "Metadata-Version: 2.1\nName: ruff\nVersion: 1\n",
        "ruff-1.dist-info/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        "ruff-1.dist-info/entry_points.txt": "[console_scripts]\nruff = ruff:main\n",
        "ruff-1.dist-info/RECORD": "",
    }
    index.add_distribution("ruff-1-py3-none-any.whl", zipped(files))
    index.add_wheel("pytest", "1")
    with index.serving() as settings:
        places = {
            "registry": "localhost:1",
            "dependency_proxy": settings["python_upstream"],
            "tools_image": "localhost:1/t",
        }
        options = Options(directory=repository.directory, url="https://git.example/a", trigger="gitlab", **places)
        await initialize(options, "default", repository.client, repository.said.append)
    assert "ruff==2.2" in (repository.directory / ".tekton/pipeline.yaml").read_text()


async def test_among_several_machines_runs_stay_on_that_of_the_registry(repository, tmp_path_factory):
    layout = Layout(tmp_path_factory.mktemp("data")).create()
    save_settings(layout, ClusterSettings(node_name="first", advertise_address="192.0.2.1"))
    await repository.init(data_dir=layout.root)
    (triggers := repository.directory / ".tekton/triggers.yaml").unlink()  # it was written without a cluster
    await repository.init(data_dir=layout.root)
    assert "kubernetes.io/hostname: first" in triggers.read_text()
