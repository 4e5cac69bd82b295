"""kubectl patch, label, annotate, set and taint."""

import pytest

from tests.support.clusters import Kubectl, needs_kubectl

pytestmark = [*needs_kubectl, pytest.mark.xdist_group("api-cluster")]


@pytest.fixture
def conf(kubectl: Kubectl) -> Kubectl:
    kubectl.ok("create configmap conf --from-literal=a=1 --from-literal=b=2")
    return kubectl


@pytest.fixture
def web(kubectl: Kubectl) -> Kubectl:
    kubectl.ok("create deployment web --image=nginx --port=80")
    return kubectl


@pytest.mark.parametrize(
    ("kind", "patch", "data"),
    [
        ("strategic", '{"data":{"c":"3"}}', {"a": "1", "b": "2", "c": "3"}),
        ("strategic", '{"data":{"$patch":"replace","c":"3"}}', {"c": "3"}),
        ("merge", '{"data":{"a":null,"b":"9"}}', {"b": "9"}),
        ("json", '[{"op":"replace","path":"/data/a","value":"x"},{"op":"remove","path":"/data/b"}]', {"a": "x"}),
        ("json", '[{"op":"test","path":"/data/a","value":"1"},{"op":"copy","from":"/data/a","path":"/data/z"}]', None),
    ],
)
def test_patch_types(conf: Kubectl, kind: str, patch: str, data: dict[str, str] | None) -> None:
    assert conf.ok(f"patch configmap conf --type={kind} -p", patch) == "configmap/conf patched\n"
    assert conf.get("configmap conf")["data"] == (data or {"a": "1", "b": "2", "z": "1"})
    again = conf.ok("patch configmap conf -p", '{"data":{}}')
    assert again == "configmap/conf patched (no change)\n"


@pytest.mark.parametrize(
    ("kind", "patch", "said"),
    [
        (
            "json",
            '[{"op":"test","path":"/data/a","value":"9"}]',
            "The request is invalid: the server rejected our request due to an error in our request",
        ),
        (
            "json",
            '[{"op":"remove","path":"/data/none"}]',
            "The request is invalid: the server rejected our request due to an error in our request",
        ),
        (
            "strategic",
            '{"data":{"a":1}}',
            'The request is invalid: patch: Invalid value: "map[data:map[a:1]]": cannot convert int64 to string',
        ),
        (
            "merge",
            '{"data":{"a":1}}',
            "json: cannot unmarshal number into Go struct field ConfigMap.data of type string",
        ),
        ("strategic", "text", "json: cannot unmarshal string into Go value of type map[string]interface {}"),
        (
            "merge",
            '{"metadata":{"name":"other"}}',
            "the name of the object (other) does not match the name on the URL (conf)",
        ),
        ("merge", '{"metadata":{"uid":"1-2"}}', "Precondition failed: UID in precondition: 1-2, UID in object meta"),
        ("merge", '{"metadata":{"resourceVersion":"1"}}', "the object has been modified; please apply your changes"),
    ],
)
def test_patches_that_fail(conf: Kubectl, kind: str, patch: str, said: str) -> None:
    assert said in conf.fails(f"patch configmap conf --type={kind} -p", patch)


def test_strategic_merge_finds_list_items_by_key(web: Kubectl) -> None:
    patch = '{"spec":{"template":{"spec":{"containers":[{"name":"nginx","env":[{"name":"A","value":"b"}]}]}}}}'
    web.ok("patch deployment web -p", patch)
    container = web.get("deployment web")["spec"]["template"]["spec"]["containers"][0]
    assert (container["image"], container["env"]) == ("nginx", [{"name": "A", "value": "b"}])
    patch = '{"spec":{"template":{"spec":{"containers":[{"name":"nginx","env":[{"name":"A","$patch":"delete"}]}]}}}}'
    web.ok("patch deployment web -p", patch)
    assert "env" not in web.get("deployment web")["spec"]["template"]["spec"]["containers"][0]


def test_patch_subresources(web: Kubectl) -> None:
    said = web.ok("patch deployment web --subresource=scale --type=merge -p", '{"spec":{"replicas":4}}')
    assert said == "scale.autoscaling/web patched\n"
    assert web.path("deployment web", "{.spec.replicas}") == "4"
    web.ok("patch deployment web --subresource=status --type=merge -p", '{"status":{"collisionCount":7}}')
    assert web.path("deployment web", "{.status.collisionCount} {.spec.replicas}") == "7 4"
    web.ok("patch deployment web --type=merge -p", '{"status":{"collisionCount":9}}')
    assert web.path("deployment web", "{.status.collisionCount}") == "7", "the main endpoint leaves the status alone"


def test_patch_from_a_file_and_dry_run(conf: Kubectl, tmp_path) -> None:
    (tmp_path / "patch.yaml").write_text("data: {a: from-file}\n")
    command = f"patch configmap conf --patch-file={tmp_path}/patch.yaml"
    assert conf.ok(f"{command} --dry-run=server") == "configmap/conf patched\n"
    assert conf.path("configmap conf", "{.data.a}") == "1"
    conf.ok(command)
    assert conf.path("configmap conf", "{.data.a}") == "from-file"


def test_label(conf: Kubectl) -> None:
    assert conf.ok("label configmap conf x=y") == "configmap/conf labeled\n"
    assert "'x' already has a value (y), and --overwrite is false" in conf.fails("label configmap conf x=z")
    assert conf.ok("label configmap conf x=z --overwrite") == "configmap/conf labeled\n"
    assert conf.ok("label configmap conf --list") == "x=z\n"
    assert conf.ok("label configmap conf x=z") == "configmap/conf not labeled\n"
    assert conf.ok("label configmap conf x-") == "configmap/conf unlabeled\n"
    conf.fails("label configmap conf bad=a/b")
    conf.ok("label configmap -l '!q' q=r")
    assert "configmap/conf" in conf.ok("get configmap -l q=r -o name")


def test_annotate(conf: Kubectl) -> None:
    assert conf.ok("annotate configmap conf note='two words'") == "configmap/conf annotated\n"
    assert conf.path("configmap conf", "{.metadata.annotations.note}") == "two words"
    conf.ok("wait --for=create configmap/kube-root-ca.crt")
    assert conf.ok("annotate configmap --all k=v").count(" annotated\n") == 2
    assert conf.ok("annotate configmap conf note-") == "configmap/conf annotated\n"
    assert "the object has been modified" in conf.fails("annotate configmap conf k=w --overwrite --resource-version=1")


def test_set(web: Kubectl) -> None:
    assert web.ok("set image deployment/web nginx=nginx:2") == "deployment.apps/web image updated\n"
    assert 'unable to find container named "nix"' in web.fails("set image deployment/web nix=nginx:2")
    assert web.ok("set env deployment/web A=B") == "deployment.apps/web env updated\n"
    assert web.ok("set env deployment/web --list") == "# Deployment web, container nginx\nA=B\n"
    web.ok("set env deployment/web A-")
    said = web.ok("set resources deployment/web --limits=cpu=200m,memory=64Mi --requests=cpu=100m")
    assert said == "deployment.apps/web resource requirements updated\n"
    container = web.get("deployment web")["spec"]["template"]["spec"]["containers"][0]
    assert container["resources"] == {"limits": {"cpu": "200m", "memory": "64Mi"}, "requests": {"cpu": "100m"}}
    web.ok("set serviceaccount deployment web default")
    web.ok("create service clusterip front --tcp=80")
    assert web.ok("set selector service front app=other") == "service/front selector updated\n"
    web.ok("create rolebinding readers --clusterrole=view --user=jane")
    web.ok(f"set subject rolebinding readers --user=joe --serviceaccount={web.namespace}:default")
    assert web.path("rolebinding readers", "{.subjects[*].name}") == "jane joe default"
