"""Images through the Engine API, and how they live beside the cluster's."""

import asyncio
import json
import lzma
import secrets
import shutil
import subprocess
import sys

import pytest

from sextant._cluster.images import NodeImageStore
from sextant._cluster.layout import Layout
from tests.support.clusters import needs_node, until
from tests.support.docker.client import tar_of
from tests.support.docker.engines import serving
from tests.support.docker.images import IMAGE

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("docker")]
needs_buildah = pytest.mark.skipif(not shutil.which("buildah"), reason="buildah is not installed")


@pytest.fixture
def name():
    return f"images-{secrets.token_hex(4)}"


def kubectl(docker, line, stdin=None):
    command = [sys.executable, "-m", "sextant", *line.split()]
    result = docker.cluster.run(
        command, stdin=stdin, env={"KUBECONFIG": str(Layout(docker.cluster.data_dir).kubeconfig)}
    )
    assert result.code == 0, result.err


def on_node(docker, name):
    node = NodeImageStore(Layout(docker.cluster.data_dir))
    return asyncio.run(node.call("ImageStatus", {"image": {"image": name}})).get("image")


def listed(docker, name):
    return [image["Id"] for image in docker.ok("GET", "/images/json", filters={"reference": [name]})]


def imported(docker, name):
    query = {"fromSrc": "-", "repo": name, "changes": f"LABEL of={name}"}
    return docker.ok("POST", "/images/create", tar_of({"file": name.encode()}), **query)["status"]


def build(docker, text, files=(), **query):
    return docker.request(
        "POST", "/build", lzma.compress(tar_of({"Dockerfile": text.encode(), **dict(files)})), **query
    )


@needs_buildah
def test_the_context_may_be_an_archive_or_a_dockerfile_at_a_url(docker, tmp_path):
    text = f"FROM {IMAGE}\nLABEL kind=%s"
    (tmp_path / "text").write_text(text % "text")
    (tmp_path / "archive").write_bytes(lzma.compress(tar_of({"Dockerfile": (text % "archive").encode()})))
    server = [sys.executable, "-u", "-m", "http.server", "-b", "127.0.0.1", "-d", str(tmp_path), "8123"]
    with serving([*docker.cluster.prefix, *server], tmp_path / "log", "Serving"):
        for kind in ("text", "archive"):
            reply = docker.request("POST", "/build", remote=f"http://127.0.0.1:8123/{kind}", t="from-url")
            assert "Successfully tagged" in reply.text
            assert docker.ok("GET", "/images/from-url/json")["Config"]["Labels"] == {"kind": kind}
            docker.ok("DELETE", "/images/from-url")
        assert "status 404" in docker.request("POST", "/build", remote="http://127.0.0.1:8123/absent").text
    assert docker.request("POST", "/build", remote="http://127.0.0.1:8123/a.git#main").status == 400


def check_a_build(docker, name):
    text = f"FROM {IMAGE} AS first\nARG WORD\nCOPY . /in\nRUN echo $WORD >/in/word\n"
    text += f"FROM {IMAGE}\nCOPY --from=first /in /in"
    files = {"file": b"sent\n", ".dockerignore": b"Dockerfile\n.dockerignore"}
    query = {"t": name, "buildargs": {"WORD": name}, "labels": {"a": '"$b'}}
    reply = build(docker, text, files, **query)
    assert reply.documents[-1] == {"stream": f"Successfully tagged {name}:latest\n"}, reply.text
    assert "Step 6/6 : COPY --from=first" in reply.text
    image = docker.ok("GET", f"/images/{name}/json")
    assert {"aux": {"ID": image["Id"]}} in reply.documents
    assert image["Config"]["Labels"] == {"a": '"$b'}
    assert build(docker, text, files, q=1, **query).documents == [{"stream": f"{image['Id']}\n"}]
    assert docker.run("ls -A /in; cat /in/*", Image=name).out.split() == ["file", "word", "sent", name]
    assert {"Deleted": image["Id"]} in docker.ok("DELETE", f"/images/{name}")


@needs_buildah
def test_a_build_is_cached_and_runs(docker, name):
    check_a_build(docker, name)


@needs_buildah
def test_a_build_without_root(rootless_docker, name):
    check_a_build(rootless_docker, name)


@needs_buildah
def test_an_image_needs_no_layer(docker, name):
    build(docker, "FROM scratch\nUSER 7", t=name)
    assert docker.ok("GET", f"/images/{name}/json")["Config"]["User"] == "7"


@needs_buildah
def test_a_failed_build_names_the_cause(docker, name):
    reply = build(docker, f"FROM {IMAGE}\nRUN wget -q -O- 127.0.0.1:5000/v2/ || exit 3", t=name, networkmode="none")
    assert reply.documents[-1]["errorDetail"].get("code") == 3, reply.text
    assert build(docker, "FROM scratch\nNONSENSE", t=name).status == 400
    assert not listed(docker, name)


@needs_buildah
def test_a_build_ends_with_its_client(docker, name):
    def is_running():
        return subprocess.run(["pgrep", "-f", f"echo {name}"], capture_output=True, check=False).returncode == 0

    with docker.stream("POST", "/build", tar_of({"Dockerfile": f"FROM {IMAGE}\nRUN sleep 200; echo {name}".encode()})):
        until(is_running, 100)
    until(lambda: not is_running(), 60)


def test_a_commit_has_the_containers_changes(docker, name):
    container = docker.start("rm /bin/vi; rm -r /tmp; mkdir /tmp; echo new >/tmp/a; ln /tmp/a /tmp/b; chown 5 /tmp/a")
    assert docker.wait(container) == 0
    docker.ok("POST", "/commit", container=container, repo=name, changes="ENV A=b")
    result = docker.run("ls /bin/vi; cat /tmp/b; stat -c %u /tmp/a; echo $A", Image=name)
    assert result.out.split() == ["new", "5", "b"]
    docker.ok("DELETE", f"/containers/{container}")


def test_an_image_returns_from_an_archive_and_a_registry(docker, name):
    remote = f"127.0.0.1:5000/{name}"
    image = imported(docker, remote)
    saved = docker.request("GET", f"/images/{remote}/get").body
    docker.ok("DELETE", f"/images/{image}")
    assert "error" in docker.request("POST", "/images/load", saved[:2000]).json
    assert docker.ok("POST", "/images/load", saved) == {"stream": f"Loaded image: {remote}:latest\n"}
    pushed = docker.request("POST", f"/images/{remote}/push", headers={"X-Registry-Auth": "e30="}).documents[-1]["aux"]
    docker.ok("DELETE", f"/images/{remote}")
    assert not listed(docker, remote)
    pulled = docker.request("POST", "/images/create", fromImage=remote).documents
    assert pulled[-2:] == [
        {"status": f"Digest: {pushed['Digest']}"},
        {"status": f"Status: Downloaded newer image for {remote}"},
    ]
    assert listed(docker, remote) == [image]
    assert docker.request("POST", "/images/create", fromImage=remote, tag="absent").status == 404


def test_the_clusters_image_is_only_borrowed(docker, name, tmp_path):
    image = imported(docker, name)
    (tmp_path / "image.tar").write_bytes(docker.request("GET", f"/images/{name}/get").body)
    docker.ok("DELETE", f"/images/{name}")
    assert not on_node(docker, image)
    assert docker.cluster.sextant("image load", str(tmp_path / "image.tar")).code == 0
    assert not listed(docker, name)
    assert docker.request("DELETE", f"/images/{name}", force=1).status == 409
    docker.ok("DELETE", f"/containers/{docker.create('true', Image=name)}")
    assert listed(docker, name) == [image]
    docker.ok("DELETE", f"/images/{name}")
    assert not listed(docker, name)
    assert on_node(docker, name)


def test_the_clusters_pod_keeps_its_image(docker, name):
    image = imported(docker, name)
    filters = {"dangling": ["false"], "label": [f"of={name}"]}
    spec = {"schedulerName": "none", "containers": [{"name": "a", "image": name}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    kubectl(docker, "apply -f -", json.dumps(pod))
    assert docker.ok("POST", "/images/prune", filters=filters)["ImagesDeleted"] is None
    assert f"default/{name}" in docker.request("DELETE", f"/images/{name}", force=1).message
    kubectl(docker, f"delete pod {name}")
    assert {"Deleted": image} in docker.ok("POST", "/images/prune", filters=filters)["ImagesDeleted"]


def test_the_cluster_keeps_the_image_of_a_stopped_container(docker, name):
    image = imported(docker, name)
    container = docker.create("true", Image=name)
    assert docker.request("DELETE", f"/images/{name}").status == 409
    docker.ok("DELETE", f"/images/{name}", force=1)
    assert docker.request("GET", f"/images/{image}/json").status == 404
    assert container[:12] in docker.cluster.sextant("image rm", image).err
    assert on_node(docker, image)["pinned"]
    docker.ok("DELETE", f"/containers/{container}")
    assert not on_node(docker, image)


@needs_buildah
def test_a_policy_stops_pulls_bases_and_runs(rootless_docker, name):
    docker = rootless_docker
    remote = f"127.0.0.1:5000/{name}"
    docker.ok("POST", f"/images/{IMAGE}/tag", repo=remote)
    definition = docker.cluster.run([sys.executable, "-m", "sextant", "image", "policy-crd"]).out
    kubectl(docker, "apply -f -", definition)
    kubectl(docker, "wait --for=condition=Established crd/clusterimagepolicies.policy.sigstore.dev")
    spec = {"images": [{"glob": remote}, {"glob": "**/hello-world"}], "authorities": [{"static": {"action": "fail"}}]}
    policy = {"apiVersion": "policy.sigstore.dev/v1beta1", "kind": "ClusterImagePolicy", "metadata": {"name": name}}
    kubectl(docker, "apply -f -", json.dumps(policy | {"spec": spec}))
    try:
        until((docker.cluster.data_dir / "image-policies.json").exists, 100)
        for reply in (
            docker.request("POST", "/images/create", fromImage="hello-world:latest"),
            build(docker, f"FROM {remote}\nUSER 1"),
            docker.request("POST", f"/containers/{docker.create('true', Image=remote)}/start"),
        ):
            assert reply.status >= 400
            assert f"failed policy {name}" in reply.message
        assert docker.run("true").code == 0
    finally:
        kubectl(docker, "delete -f -", definition)


@needs_buildah
def test_the_build_cache_is_measured_and_pruned_by_age(docker, name):
    build(docker, f"FROM {IMAGE}\nRUN echo {name} >/name")
    (record,) = docker.ok("GET", "/system/df", type="build-cache")["BuildCache"]
    assert record["Size"] > 0
    assert docker.request("POST", "/build/prune", filters={"colour": ["red"]}).status == 400
    for kept in ({"until": ["1h"]}, {"label": ["a"]}):
        assert docker.ok("POST", "/build/prune", filters=kept)["SpaceReclaimed"] == 0
    assert docker.ok("POST", "/build/prune", filters={"until": ["0s"]})["SpaceReclaimed"] > 0
    assert docker.ok("GET", "/system/df", type="build-cache")["BuildCache"] == []
