"""``sextant dev`` on a real node: edits reach the running pod, and a failure leaves the last good version serving."""

import shutil
import signal
import sys
from pathlib import Path

import pytest

from tests.support.clusters import IMAGE, Cluster, Lines, namespace_name, needs_node, until

pytestmark = [*needs_node, pytest.mark.xdist_group("node-cluster-tools"), pytest.mark.timeout(400)]
needs_buildah = pytest.mark.skipif(shutil.which("buildah") is None, reason="buildah is not installed")

DOCKERFILE = f"""\
ARG BASE={IMAGE}
FROM $BASE AS files
FROM scratch
COPY --from=files / /
RUN <<EOF
mkdir /site
echo "built by $0" > /site/shell
EOF
COPY --link index.html /site/
ENTRYPOINT ["/bin/busybox"]
CMD ["httpd", "-f", "-p", "5055", "-h", "/site"]
"""
COMPOSE = f"""\
services:
  store:
    image: {IMAGE}
    entrypoint: /bin/busybox sh -c
    command: ["echo $$WORD >/index.html; exec /bin/busybox httpd -f -p 7000 -h /"]
    environment: [WORD]
  web:
    build: {{target: site}}
    entrypoint: /bin/busybox sh -c
    command: ["until /bin/busybox wget -O /index.html store:7000; do sleep 1; done; exec /bin/busybox httpd -f -h /"]
    ports: ["5066:80"]
"""


class Project:
    """A folder that is deployed to a namespace of its own."""

    def __init__(self, cluster: Cluster, folder: Path, namespace: str) -> None:
        self.cluster, self.folder, self.namespace = cluster, folder, namespace
        place = ["--data-dir", str(cluster.data_dir), "--namespace", namespace]
        self.command = [sys.executable, "-m", "sextant", "dev", str(folder), "--no-install", *place]

    def dev(self, *flags, env=None):
        return self.cluster.run([*self.command, *flags], timeout=240, env=env)

    def once(self, *flags):
        done = self.dev("--once", *flags)
        assert done.code == 0, done.err
        return done.lines[-1]

    def failure(self, *flags, env=None, code=1):
        before = self.objects()
        done = self.dev("--once", *flags, env=env)
        assert (done.code, done.out) == (code, ""), done.err
        assert "Traceback (most recent call last):" not in done.err.splitlines()
        assert self.objects() == before
        assert not list(self.cluster.data_dir.glob("build-cache/*/work-*"))
        return done.err

    def ask(self, url):
        return self.cluster.run(["curl", "--silent", "--max-time", "5", "--noproxy", "*", url]).out.strip()

    def get(self, what):
        command = [sys.executable, "-m", "sextant", "get", what, "-n", self.namespace, "-o", "json"]
        return self.cluster.run(command).json["items"]

    def objects(self):
        return {item["metadata"]["uid"]: item["spec"] for item in self.get("deployments,services")}

    def edit(self, name, old, new):
        text = (self.folder / name).read_text()
        assert old in text
        (self.folder / name).write_text(text.replace(old, new))


@pytest.fixture
def project(node_cluster, tmp_path, request):
    (tmp_path / "shop").mkdir()
    found = Project(node_cluster, tmp_path / "shop", namespace_name(request))
    yield found
    assert found.dev("--delete").code == 0
    assert found.objects() == {}


@pytest.fixture
def shop(project):
    assert project.cluster.run([sys.executable, "-m", "sextant", "init", str(project.folder)]).code == 0
    return project


def test_an_edit_reaches_the_running_container_and_a_broken_one_is_undone(shop):
    with shop.cluster.running(shop.command) as process:
        out, err = Lines(process), Lines(process, process.stderr)

        def said(text):
            until(lambda: any(text in line for line in out.seen + err.seen), 200, what=(text, out.seen, err.seen))

        said("watching for changes")
        url = next(line.strip() for line in out.seen if line.startswith("http://localhost:"))
        assert shop.ask(url) == "Hello from shop"
        said('"GET / HTTP/1.1" 200')
        (pod,) = shop.get("pods")
        shop.edit("app.py", "Hello", "Howdy")
        until(lambda: shop.ask(url) == "Howdy from shop", what=err.seen)
        shop.edit("app.py", "GREETING = ", "GREETING = = ")
        said("SyntaxError")
        assert shop.ask(url) == "Howdy from shop"
        shop.edit("app.py", "GREETING = = ", "GREETING = undefined + ")
        said("NameError")
        said("the previous one runs again")
        until(lambda: shop.ask(url) == "Howdy from shop")
        shop.edit("app.py", 'undefined + "Howdy', '"Hi')
        until(lambda: shop.ask(url) == "Hi from shop", what=err.seen)
        (same,) = shop.get("pods")
        assert same["metadata"]["uid"] == pod["metadata"]["uid"]
        assert same["status"]["containerStatuses"][0]["restartCount"] == 0

        shop.edit("k8s/app.yaml", "          ports:\n", "          env: [{name: A, value: b}]\n          ports:\n")
        until(lambda: sum("is ready at" in line for line in err.seen) == 2, what=err.seen)
        until(lambda: shop.ask(url) == "Hi from shop", what="the new pod gets the edits that its image lacks")
        assert sum(line.startswith("building") for line in err.seen) == 1
        process.send_signal(signal.SIGINT)
        assert process.wait(30) == 130
    assert shop.ask(url) == "Hi from shop"


@pytest.mark.long
def test_failures_of_a_python_project_keep_the_last_good_version(shop):
    listener = "import socket, sys; s = socket.create_server(('127.0.0.1', 8765)); print(flush=True); sys.stdin.read()"
    with shop.cluster.running([sys.executable, "-c", listener]) as holder:
        holder.stdout.readline()
        assert "port 8765 on 127.0.0.1 cannot be used" in shop.failure("--port", "8765")
    url = shop.once()

    shop.edit("pyproject.toml", "dependencies = []", 'dependencies = ["six==0"]')
    said = shop.failure(env={"PIP_NO_INDEX": "1"})
    assert "installing the dependencies of" in said.splitlines()[-2]
    assert "six==0" in said.splitlines()[-2]
    assert said.splitlines()[-1].endswith(" --no-manifests")
    shop.edit("pyproject.toml", '["six==0"]', "[]")

    shop.edit("app.py", "GREETING = ", "GREETING = undefined + ")
    said = shop.failure()
    assert "deployment/shop failed: container app exited with code 1" in said
    assert "NameError: name 'undefined' is not defined" in said
    assert shop.ask(url) == "Hello from shop"
    until(lambda: len(shop.get("pods")) == 1)


@needs_buildah
@pytest.mark.long
def test_a_dockerfile_is_built_on_the_nodes_image_and_its_failures_leave_nothing(project):
    (project.folder / "Dockerfile").write_text(DOCKERFILE)
    (project.folder / "index.html").write_text("one")
    url = project.once()
    assert url == "http://localhost:5055", "the port is found although the image does not expose it"
    assert (project.ask(url), project.ask(f"{url}/shell")) == ("one", "built by /bin/sh")

    project.edit("Dockerfile", "ENTRYPOINT", "RUNN true\nENTRYPOINT")
    assert "Dockerfile:10: unknown instruction 'RUNN'" in project.failure()
    project.edit("Dockerfile", "RUNN true", "RUN echo no such luck; exit 3")
    said = project.failure()
    assert "no such luck" in said.splitlines()
    failed, _, last = said.splitlines()[-3:]
    assert ("exit status 3" in failed, last) == (True, "  no such luck")

    project.edit("Dockerfile", "echo no such luck; exit 3", "echo sleeping; sleep 4321")
    with project.cluster.running([*project.command, "--once"]) as process:
        err = Lines(process, process.stderr)
        until(lambda: "sleeping\n" in err.seen, what=err.seen)
        process.send_signal(signal.SIGINT)
        assert process.wait(60) == 130
        until(lambda: any(line.startswith("interrupted") for line in err.seen))
    assert not [line for line in command_lines() if line.endswith(b"sleep\x004321\x00")]
    cache = project.cluster.data_dir / "build-cache"
    assert f"{cache}/v1/buildah/storage/overlay/" not in Path("/proc/mounts").read_text()
    assert not list(cache.glob("*/work-*"))
    assert project.ask(url) == "one"

    with project.cluster.running([*project.command, "--once"]) as process:  # ends with SIGKILL
        err = Lines(process, process.stderr)
        until(lambda: "sleeping\n" in err.seen, what=err.seen)
        process.kill()
    project.edit("Dockerfile", "RUN echo sleeping; sleep 4321\n", "")
    (project.folder / "index.html").write_text("two")
    assert project.ask(project.once()) == "two"
    assert not [line for line in command_lines() if line.endswith(b"sleep\x004321\x00")]
    assert str(cache) not in Path("/proc/mounts").read_text()
    assert not list(cache.glob("*/work-*"))
    loaded = project.cluster.sextant("image build", "--load", "-t", "site:1", str(project.folder), timeout=120)
    assert "Using cache" in loaded.err
    (project.folder / "Dockerfile").write_text(f"FROM {IMAGE}\nRUN true")  # its history has no dates
    builds = [project.cluster.sextant("image build", "--load", "-t", "site:2", str(project.folder)) for _ in range(2)]
    assert ["Using cache" in build.err.partition("RUN true")[2] for build in builds] == [False, True]
    assert "docker.io/library/site:1" in project.cluster.sextant("image ls").out
    assert project.cluster.sextant("image prune -y", timeout=120).code == 0
    assert not (cache / "v1").exists()
    assert IMAGE in project.cluster.sextant("image ls").out


@needs_buildah
def test_the_services_of_a_compose_file_reach_each_other(project):
    (project.folder / "Dockerfile").write_text(f"FROM {IMAGE} AS site\nFROM missing")
    (project.folder / ".env").write_text("WORD=stored")
    (project.folder / "compose.yaml").write_text(COMPOSE)
    assert project.once() == "http://localhost:5066"
    assert project.ask("http://localhost:5066") == "stored"


@pytest.mark.long
def test_objects_in_other_namespaces_are_created_and_deleted(project):
    other = Project(project.cluster, project.folder, f"{project.namespace}-b")
    manifest = f"apiVersion: v1\nkind: Secret\nmetadata: {{name: a, namespace: {other.namespace}}}"
    (project.folder / "secret.yaml").write_text(manifest)
    assert project.dev("--once").code == 0
    assert other.dev("--delete").code == 0
    assert len(other.get("secrets")) == 1, "it belongs to the project in the first namespace"
    assert project.dev("--delete").code == 0
    assert other.get("secrets") == []


def test_a_registry_that_does_not_answer_is_not_blamed_on_the_node(node_cluster):
    refused = node_cluster.sextant("image pull", "localhost:1/a:1", timeout=120)
    assert refused.code == 1
    assert "localhost:1" in refused.err
    assert "the node does not answer" not in refused.err


def command_lines():
    for file in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            yield file.read_bytes()
        except OSError:
            continue
