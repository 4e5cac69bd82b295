"""What an operator's ``manifests`` writes: a stream, plain files or a chart."""

import subprocess

import pytest

from sextant._shared.foundation.formats import yamlio
from sextant._shared.kube.client import resources as r
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.shipping.chart import chart_files
from sextant._shared.kube.client.shipping.program import Program, Settings
from tests.support.disks_operator.app import release
from tests.support.peers import needs_peer

pytestmark = pytest.mark.slow


@pytest.fixture
def printed(capsys):
    def manifests(app, *flags):
        capsys.readouterr()
        app.main(["manifests", "--image", "disks:1.2.3", *flags])
        return yamlio.load_all(capsys.readouterr().out)

    return manifests


def only(kind, objects):
    [found] = (obj for obj in objects if obj["kind"] == kind)
    return found


def container_of(objects):
    return only("Deployment", objects)["spec"]["template"]["spec"]["containers"][0]


def rendered(chart, *flags):
    done = subprocess.run(["helm", "template", "disks", chart, *flags], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return by_name(yamlio.load_all(done.stdout))


def by_name(objects):
    return sorted(filter(None, objects), key=lambda obj: (obj["kind"], obj["metadata"]["name"]))


@pytest.mark.cluster(scheduler=False)
def test_by_default_two_hardened_replicas_run_where_pod_security_is_restricted(cluster, printed):
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    cluster.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "system", "labels": labels}})
    objects = printed(release(0), "-n", "system")
    cluster.apply(*objects)
    cluster.settle()
    pods = cluster.call("GET", "/api/v1/namespaces/system/pods")["items"]
    assert [pod["spec"]["containers"][0]["securityContext"]["readOnlyRootFilesystem"] for pod in pods] == [True, True]
    assert container_of(objects)["resources"]["requests"].keys() == {"cpu", "memory"}
    assert only("PodDisruptionBudget", objects)["spec"]["maxUnavailable"] == 1
    assert only("Deployment", objects)["spec"]["selector"] == {"matchLabels": {"app.kubernetes.io/name": "disks"}}


def test_flags_set_replicas_variables_and_resources(printed):
    objects = printed(release(0), "--replicas=3", "--env", "A=b=c", "--requests=cpu=1", "--limits=")
    container = container_of(objects)
    assert only("Deployment", objects)["spec"]["replicas"] == 3
    assert (container["env"], container["resources"]) == ([{"name": "A", "value": "b=c"}], {"requests": {"cpu": "1"}})


@pytest.mark.parametrize(
    ("flag", "message"),
    [
        ("--limits=memory=lots", "memory=lots is not a quantity"),
        ("--env=A", "'A' is not NAME=VALUE"),
        ("--replicas=-1", "'-1' is not a number of replicas"),
        ("--namespace=My_Space", "'My_Space': a lowercase RFC 1123 label"),
    ],
)
def test_a_wrong_value_is_named(printed, capsys, flag, message):
    with pytest.raises(SystemExit):
        printed(release(0), flag)
    assert message in capsys.readouterr().err


def test_a_webhook_keeps_its_name_and_path_when_others_are_added(printed):
    def entries(number):
        webhooks = (entry for obj in printed(release(number)) for entry in obj.get("webhooks", ()))
        return {entry["name"]: entry["clientConfig"]["service"]["path"] for entry in webhooks}

    assert entries(1) == {
        "limit.disk.disks.sextant.dev": "/validate/disk/limit",
        "round-up.disk.disks.sextant.dev": "/mutate/disk/round-up",
    }
    assert entries(1).items() < entries(2).items()


def test_only_namesakes_are_numbered(printed):
    app = Operator("guard")
    for kind in (r.PODS, r.SECRETS, r.PODS):
        app.validator(kind)(lambda _obj, _request: None)
    webhooks = only("ValidatingWebhookConfiguration", printed(app))["webhooks"]
    paths = [entry["clientConfig"]["service"]["path"] for entry in webhooks]
    assert paths == ["/validate/pod/lambda", "/validate/secret/lambda", "/validate/pod/lambda-2"]


def test_with_cert_manager_a_stream_grants_no_right_to_crds_webhooks_or_secrets(printed):
    objects = printed(release(2), "--cert-manager", "-n", "system")
    granted = {name for obj in objects for rule in obj.get("rules", ()) for name in rule["resources"]}
    assert granted == {"disks", "disks/status", "events", "leases"}
    [certificate] = (obj for obj in objects if "dnsNames" in obj.get("spec", ()))
    assert certificate["spec"]["dnsNames"] == ["disks-webhook.system.svc"]
    for kind in ("CustomResourceDefinition", "ValidatingWebhookConfiguration", "MutatingWebhookConfiguration"):
        source = only(kind, objects)["metadata"]["annotations"]["cert-manager.io/inject-ca-from"]
        assert source == f"system/{certificate['metadata']['name']}"
    volumes = only("Deployment", objects)["spec"]["template"]["spec"]["volumes"]
    assert {"name": "certificate", "secret": {"secretName": certificate["spec"]["secretName"]}} in volumes
    assert (
        f"--webhook-cert-dir={container_of(objects)['volumeMounts'][-1]['mountPath']}" in container_of(objects)["args"]
    )


def test_a_folder_has_apart_the_crds_that_need_no_webhook(printed, tmp_path):
    printed(release(0), f"--output-dir={tmp_path}")
    assert [obj["kind"] for obj in yamlio.load_all((tmp_path / "crds.yaml").read_text())] == [
        "CustomResourceDefinition"
    ]
    printed(release(2), f"--output-dir={tmp_path}")
    [file] = tmp_path.iterdir()
    kinds = {obj["kind"] for obj in yamlio.load_all(file.read_text())}
    assert not [kind for kind in kinds if kind.endswith(("Definition", "Configuration"))]


def test_a_file_of_the_user_is_not_overwritten(printed, tmp_path):
    (tmp_path / "values.yaml").write_text("mine: true\n")
    with pytest.raises(SystemExit, match=r"values\.yaml was not written by this command"):
        printed(release(0), f"--chart={tmp_path}")
    assert [(file.name, file.read_text()) for file in tmp_path.iterdir()] == [("values.yaml", "mine: true\n")]


@needs_peer("helm")
@pytest.mark.parametrize("number", [0, 2])
@pytest.mark.parametrize("cert_manager", [False, True])
def test_a_chart_gives_the_objects_of_the_plain_files(printed, tmp_path, number, cert_manager):
    printed(release(number), f"--chart={tmp_path / 'chart'}")
    flags = ["-n", "123", "--replicas=0", "--env=A={{b}}", "--limits=cpu=2", *["--cert-manager"] * cert_manager]
    printed(release(number), f"--output-dir={tmp_path / 'plain'}", *flags)
    plain = [obj for file in (tmp_path / "plain").iterdir() for obj in yamlio.load_all(file.read_text())]
    values = {
        "replicas": 0,
        "env": [{"name": "A", "value": "{{b}}"}],
        "resources": {"limits": {"cpu": "2", "memory": None}},
        "certManager": cert_manager,
    }
    (tmp_path / "values.yaml").write_text(yamlio.dump(values))
    found = rendered(tmp_path / "chart", "-n", "123", "--include-crds", "-f", tmp_path / "values.yaml")
    assert found == by_name(plain)
    assert yamlio.load((tmp_path / "chart/Chart.yaml").read_text())["version"] == "1.2.3"
    subprocess.run(["helm", "lint", "--strict", tmp_path / "chart"], check=True)


@needs_peer("helm")
def test_a_chart_places_its_pods_and_takes_no_text_for_an_action(tmp_path):
    for path, text in chart_files(lambda _: Program("tool", ["--format={{.Name}}"]), Settings("tool")).items():
        (tmp_path / path).parent.mkdir(exist_ok=True)
        (tmp_path / path).write_text(text)
    objects = rendered(tmp_path, "--set=nodeSelector.pool=system,imagePullSecrets[0].name=login")
    pod = only("Deployment", objects)["spec"]["template"]["spec"]
    assert (pod["nodeSelector"], pod["imagePullSecrets"]) == ({"pool": "system"}, [{"name": "login"}])
    assert container_of(objects)["args"] == ["--format={{.Name}}"]
