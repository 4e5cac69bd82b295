"""``sextant pipeline init`` and a push end with a verified image in staging, and each kind of mistake stops that."""

import base64
import hashlib
import hmac
import json
import sys
from importlib import metadata

import pytest

from tests.support.clusters import needs_node, until
from tests.support.delivery import UPSTREAM_PORT, delivering
from tests.support.demos import assert_shown
from tests.support.effort import long_test
from tests.support.git_servers import git
from tests.support.package_indexes import PackageIndex
from tests.support.peers import peer

pytestmark = [*needs_node, pytest.mark.timeout(3600), long_test]

MODULE = "example.com/greet"
PROGRAM = f"""package main

import "{MODULE}"

func main() {{
\tprintln(greet.Text)
\tgreet.Wait()
}}
"""
LIBRARY = 'package greet\nimport "time"\nconst Text = "hello"\nfunc Wait() { time.Sleep(time.Hour) }\n'
TEST = 'package main\n\nimport "testing"\n\nfunc TestGreeting(t *testing.T) {{ t.{}("the greeting is rude") }}\n'
POST = """
import json, sys, http.client
connection = http.client.HTTPConnection("127.0.0.1", 8089)
connection.request("POST", "/default/hello", sys.argv[1], json.loads(sys.argv[2]))
print(connection.getresponse().read().decode())
"""


def test_from_a_push_to_staging(tmp_path):
    def push(files, secret):
        commit = delivery.push(project, files)
        payload = json.dumps({"ref": "refs/heads/main", "after": commit})
        signature = hmac.new(secret, payload.encode(), hashlib.sha256).hexdigest()
        headers = json.dumps({"X-Gitea-Event": "push", "X-Gitea-Signature": signature})
        return delivery.cluster.run([sys.executable, "-c", POST, payload, headers], timeout=120).json

    def run(files):
        (name,) = push(files, secret)["created"]
        return delivery.sextant("pipeline", "logs", name, timeout=2400)

    def requiring(version):
        sums = (index.root / f"go/sumdb/sum.example.com/lookup/{MODULE}@{version}").read_text().split("\n")[1:3]
        return {"go.mod": f"module hello\n\ngo 1.21\n\nrequire {MODULE} {version}\n", "go.sum": "\n".join([*sums, ""])}

    def deployed():
        return delivery.sextant("get", "deployment", "hello", "-n", "staging", "-o", "jsonpath={..image}").out.strip()

    peer("go")
    index, project = PackageIndex(tmp_path / "upstream"), tmp_path / "hello"
    for version in ("v1.0.0", "v1.1.0"):
        index.add_module(MODULE, version, LIBRARY)
    git(tmp_path, "init", "--initial-branch=main", project)
    good = requiring("v1.0.0") | {"main.go": PROGRAM, "main_test.go": TEST.format("Log")}
    for name, text in good.items():
        (project / name).write_text(text)
    settings = index.settings(UPSTREAM_PORT) | {"deny_dependency": [f"go:{MODULE}@v1.1.0"]}
    with delivering(tmp_path / "cluster", index.root, **settings) as delivery:
        delivery.publish(project)
        done = delivery.sextant("pipeline", "init", project, "--trigger=gitea", "--port=0")
        assert done.code == 0, done.out + done.err
        secret = base64.b64decode(
            delivery.sextant("get", "secret", "hello-webhook", "-o", "json").json["data"]["token"]
        )

        assert "does not match the webhook's secret" in push({}, b"guess")["errorMessage"]
        assert not delivery.runs()
        done = run({})
        assert done.code == 0, done.out + done.err
        until(lambda: "hello" in delivery.sextant("logs", "-n", "staging", "deployment/hello").out)
        assert delivery.sextant("pipeline", "logs", "--last").code == 0
        table = until(lambda: "1/1" in (out := delivery.sextant("get", "deployments", "-n", "staging").out) and out)
        assert_shown("deliver-a-commit.md", "sextant get deployments -n staging", table)
        image = deployed()
        assert f"pkg:golang/{MODULE}@v1.0.0" in delivery.sextant("image", "sbom", image).out

        for mistake, reason in [
            (requiring("v1.1.0"), f"{MODULE} v1.1.0 is denied by the registry's rule"),
            ({"main.go": PROGRAM.replace("\t", "  ")}, "the sources are not formatted"),
            ({"main_test.go": TEST.format("Error")}, "the greeting is rude"),
        ]:
            done = run(good | mistake)
            assert (done.code, reason in done.out) == (1, True), done.out + done.err

        (tmp_path / "image.yaml").write_text("files: [{from: hello/go.mod, to: /}]")
        assert delivery.sextant("image", "build", "--push", "-t", image.partition("@")[0], tmp_path).code == 0
        refused = delivery.sextant("apply", "-n", "staging", "-f", project / ".tekton/app/staging.yaml")
        assert "failed policy default.hello-" in refused.err
        assert deployed() == image


@pytest.mark.ci
def test_a_dockerfile_is_built_on_the_nodes_base_image_and_sees_the_proxy(tmp_path):
    peer("buildah")
    index, project = PackageIndex(tmp_path / "upstream"), tmp_path / "hello"
    for tool in ("ruff", "pytest"):  # stand-ins that pass everything, in the version that init pins
        index.add_wheel(tool, metadata.version(tool))
    git(tmp_path, "init", "--initial-branch=main", project)
    (tmp_path / "image.yaml").write_text("host: {programs: [busybox], python: []}")
    (project / "requirements.txt").touch()
    (project / "Dockerfile").write_text(
        "FROM base.invalid/python:3\nRUN echo $PIP_INDEX_URL > /index\nEXPOSE 81\n"
        "RUN wget -q -O /dev/null $PIP_INDEX_URL/ruff/\n"
        'CMD ["sh", "-c", "cat /index; exec python3 -m http.server 81"]\n'
    )
    with delivering(tmp_path / "cluster", index.root, **index.settings(UPSTREAM_PORT)) as delivery:
        delivery.publish(project)
        assert delivery.sextant("image", "build", "--load", "-t", "base.invalid/python:3", tmp_path).code == 0
        delivery.namespace = "ci"
        done = delivery.sextant("-n", "ci", "pipeline", "init", project, "--dockerfile", "--interval=2s")
        assert done.code == 0, done.out + done.err
        labels = delivery.sextant("get", "namespace", "ci", "-o", "json").json["metadata"]["labels"]
        assert labels["pod-security.kubernetes.io/enforce"] == "baseline"
        pipeline = (project / ".tekton/pipeline.yaml").read_text()
        assert "/sextant/bases/base.invalid/python@sha256:" in pipeline
        done = delivery.sextant("pipeline", "init", project)
        assert (done.code, "-n ci" in done.out, "building" in done.out) == (0, True, False), done.out + done.err
        done = delivery.push_and_follow(project)
        assert done.code == 0, done.out + done.err
        until(lambda: "/pypi/simple" in delivery.sextant("logs", "-n", "staging", "deployment/hello").out)
        pods = delivery.sextant("-n", "ci", "get", "pods", "-o", "json").json["items"]
        by_task = {pod["metadata"]["labels"]["tekton.dev/pipelineTask"]: pod for pod in pods}
        assert by_task["test"]["metadata"]["annotations"]["sextant.dev/node-loopback-ports"] == ""
        assert by_task["image"]["metadata"]["annotations"]["sextant.dev/node-loopback-registry"].startswith("5000/")
        build = next(step for step in by_task["image"]["spec"]["initContainers"] if step["name"] == "step-build")
        assert not [mount for mount in build["volumeMounts"] if mount["name"].startswith("kube-api-access")]
        (started,) = delivery.sextant("-n", "ci", "pipeline", "start").lines
        assert delivery.sextant("-n", "ci", "get", started, "-o", "json").json["spec"]["params"][0]["value"] == "main"
