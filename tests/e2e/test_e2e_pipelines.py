"""Tasks in real containers, their provenance, and the policy that rests on it, at admission and at pull."""

import json
import sys
from contextlib import ExitStack

import pytest

from sextant._cluster.addons.pipelines.model.params import values_of
from sextant._cluster.addons.pipelines.model.runs import condition_of, is_done
from tests.support.certificates import Authority
from tests.support.clusters import IMAGE, Kubectl, Lines, needs_kubectl, needs_node, until
from tests.support.egress import allow_list
from tests.support.registries import BY_KEY, KEY, policy

pytestmark = [*needs_node, *needs_kubectl, pytest.mark.xdist_group("node-cluster-tools"), pytest.mark.timeout(600)]
SEXTANT = [sys.executable, "-m", "sextant"]


@pytest.fixture(scope="module", autouse=True)
def systems(node_cluster, tmp_path_factory):
    env = {"SSL_CERT_FILE": Authority(tmp_path_factory.mktemp("company")).ca_file}
    flags = {
        "registry": f"--directory={node_cluster.root / 'registry'}",
        "pipelines": f"--kubeconfig={node_cluster.kubeconfig}",
    }
    Kubectl(node_cluster, "kube-system").apply(json.dumps(allow_list("127.0.0.1:5000")))
    with ExitStack() as stack:
        commands = ([*SEXTANT, "run", *one] for one in flags.items())
        for process in [stack.enter_context(node_cluster.running(command, env)) for command in commands]:
            assert any("ready:" in line for line in process.stderr)
            Lines(process, process.stderr)  # a full pipe would halt it
        yield
    Kubectl(node_cluster, "default").ok("delete crd -l app.kubernetes.io/managed-by=sextant-pipelines", timeout=120)


def tekton(kind, name, **spec):
    return json.dumps({"apiVersion": "tekton.dev/v1", "kind": kind, "metadata": {"name": name}, "spec": spec})


def task(*steps, results=()):
    steps = [{"script": one} if isinstance(one, str) else one for one in steps]
    return {"stepTemplate": {"image": IMAGE}, "steps": steps, "results": [{"name": name} for name in results]}


def ended(pods, what):
    run = until(lambda: is_done(found := pods.get(what)) and found, 200, what)
    return condition_of(run)["reason"], run["status"]


def test_a_step_finds_the_controllers_cas(pods):
    script = '[ "$PIP_CERT" = /tekton/ca/ca-bundle.pem ] && grep -q "BEGIN CERTIFICATE" "$SSL_CERT_FILE"'
    pods.apply(tekton("TaskRun", "trusting", taskSpec=task(script)))
    assert ended(pods, "tr/trusting")[0] == "Succeeded"


@pytest.mark.parametrize(("last", "expected"), [("false", "StepFailed"), ("true", "Succeeded")])
def test_steps_without_a_shell_keep_their_results(pods, last, expected):
    steps = [{"command": ["cp", "/etc/hostname", "$(results.r.path)"]}, {"command": [last]}]
    pods.apply(tekton("TaskRun", "plain", taskSpec=task(*steps, results="r")))
    reason, status = ended(pods, "tr/plain")
    assert (reason, values_of(status["results"])) == (expected, {"r": "plain-pod\n"})


def test_a_step_without_a_shell_has_its_ssh_key_and_settings(pods):
    pods.ok("create secret generic git --type=kubernetes.io/ssh-auth --from-literal=ssh-privatekey=key")
    pods.ok("annotate secret git tekton.dev/git-0=git.example")
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "git"}, "secrets": [{"name": "git"}]}
    pods.apply(json.dumps(account))
    key = "/tekton/creds/.root/.ssh/id_git"
    steps = [{"command": ["grep", key, "/etc/ssh/ssh_config.d/tekton.conf"]}, {"command": ["ls", "-lL", key]}]
    pods.apply(tekton("TaskRun", "ssh", serviceAccountName="git", taskSpec=task(*steps)))
    assert ended(pods, "tr/ssh")[0] == "Succeeded"
    assert pods.ok("logs ssh-pod").startswith("-r--------")


def test_each_way_in_which_a_task_ends(pods):
    runs = {
        "retried": {"retries": 2, "taskSpec": task("[ $(context.task.retry-count) = 1 ]")},
        "failed": {"taskSpec": task("seq 20000 > $(results.r.path); exit 3", "rm $(results.r.path)", results="r")},
        "late": {"timeout": "1s", "taskSpec": task("sleep 600", results="r")},
        "slow-step": {"taskSpec": task({"script": "sleep 600", "timeout": "1s"}, "true", results="r")},
        "cancelled": {"retries": 1, "taskSpec": task("sleep 600", results="r")},
        "unknown": {"taskRef": {"name": "none"}},
        "no-image": {"taskSpec": task({"image": "localhost:5000/none", "imagePullPolicy": "Never"})},
    }
    pods.apply("\n".join(tekton("TaskRun", name, **spec) for name, spec in runs.items()))
    until(lambda: condition_of(pods.get("tr/cancelled"))["reason"] == "Running", 200)
    assert "once a run has started" in pods.fails("patch tr/cancelled --type=merge -p", '{"spec":{"retries":0}}')
    pods.ok("patch tr/cancelled --type=merge -p", '{"spec":{"status":"TaskRunCancelled"}}')
    reasons, (retried, failed, _, slow, *_) = zip(*(ended(pods, f"tr/{name}") for name in runs), strict=True)
    assert reasons == (
        "Succeeded",
        "StepFailed",
        "TaskRunTimeout",
        "StepFailed",
        "TaskRunCancelled",
        "TaskRunResolutionFailed",
        "TaskRunImagePullFailed",
    )
    assert [one["podName"] for one in (*retried["retriesStatus"], retried)] == ["retried-pod", "retried-pod-retry1"]
    assert [(one["terminated"]["exitCode"], one["terminationReason"]) for one in failed["steps"]] == [
        (3, "Error"),
        (1, "Skipped"),
    ]
    assert values_of(failed["results"])["r"] == "".join(f"{n + 1}\n" for n in range(20000))
    assert [one["terminationReason"] for one in slow["steps"]] == ["TimeoutExceeded", "Skipped"]
    pods.ok("wait --for=delete pod/cancelled-pod pod/late-pod --timeout=100s", timeout=120)
    until(lambda: pods.path("pod/slow-step-pod", "{.status.phase}") == "Failed", 100)


def test_only_what_the_pipeline_built_is_admitted_and_pulled(pods, node_cluster, tmp_path, request):
    def sextant(*arguments):
        return node_cluster.run([*SEXTANT, *map(str, arguments)], timeout=200)

    (tmp_path / "image.yaml").write_text("{host: {programs: [busybox]}, command: ['true']}")
    (tmp_path / "cosign.key").write_bytes(KEY.encrypted_pem(b""))
    image = sextant("image", "build", "--push", "-t", "localhost:5000/built", tmp_path).out.strip()
    pods.ok("create namespace tekton-chains")
    pods.ok(f"create secret generic signing-secrets -n tekton-chains --from-file={tmp_path}/cosign.key")
    pods.apply(definition := sextant("image", "policy-crd").out)
    request.addfinalizer(lambda: pods.ok("delete -f -", stdin=definition))
    pods.ok("wait --for=condition=Established crd/clusterimagepolicies.policy.sigstore.dev")
    wanted = {"predicateType": "slsaprovenance1", "builder": f"urn:tekton:pipeline:{pods.namespace}/release"}
    pods.apply(json.dumps(policy(BY_KEY | {"attestations": [wanted]}, glob="localhost:5000/*")))
    tasks = [{"name": "build", "taskSpec": task(f"echo {image} | tee $(results.IMAGES.path)", results=["IMAGES"])}]

    def build(name, **spec):
        pods.apply(tekton("PipelineRun", name, **spec))
        followed = sextant("pipeline", "logs", name, "-n", pods.namespace)
        assert (followed.code, followed.lines) == (0, [f"[build : unnamed-0] {image}"]), followed.err
        until(
            lambda: pods.get(f"tr/{name}-build")["metadata"]["annotations"].get("chains.tekton.dev/signed") == "true",
            100,
        )

    def pull():
        return node_cluster.sextant("image pull", "localhost:5000/built", timeout=100)

    build("release", pipelineSpec={"tasks": tasks})  # the name of a run does not make it the pipeline
    until((node_cluster.data_dir / "image-policies.json").exists, 100)
    for refusal in (pods.fails("run app --image=localhost:5000/built"), pull().err):
        assert "builder.id is 'urn:tekton:pipelinerun:" in refusal
    assert list(node_cluster.data_dir.rglob(image.rpartition(":")[2])) == []
    pods.apply(tekton("Pipeline", "release", tasks=tasks))
    build("second", pipelineRef={"name": "release"})
    pods.ok("run app --restart=Never --image=localhost:5000/built")
    until(lambda: pods.path("pod/app", "{.status.phase}") == "Succeeded", 100)
