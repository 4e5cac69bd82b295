"""A Compose project that runs on a cluster of the last release, through an upgrade of that cluster."""

import subprocess
import sys

import pytest

from tests.e2e.test_e2e_compose_verbs import HEALTHY, Compose, after, service
from tests.e2e.test_e2e_dev import needs_buildah
from tests.support.clusters import CHECKOUT, IMAGE, Cluster, needs_node, network_namespace, until

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.timeout(900)]

# Each start of the service adds a line to the page in its volume.
DB = service(
    "echo started >>/data/index.html; exec httpd -f -h /data", volumes=["data:/data"], user="0", healthcheck=HEALTHY
)
WEB = service(
    "wget -O /tmp/index.html http://db/ && exec httpd -f -p 8080 -h /tmp",
    ports=["5094:8080"],
    depends_on=after("db", "healthy"),
)


@pytest.fixture
def cluster(tmp_path):
    with network_namespace() as prefix:
        cluster = Cluster(tmp_path, prefix)
        yield cluster
        cluster.stop()


def test_a_running_project_outlasts_an_upgrade(cluster, last_release, tmp_path):
    compose = Compose(on_release(last_release, cluster), tmp_path / "shop")
    compose.define(top={"volumes": {"data": {}}}, db=DB, web=WEB)
    compose("up -d")
    until(lambda: compose.ask(5094) == "started", 60)
    before = compose("ps -q").lines

    upgrade(compose, cluster)
    until(lambda: compose.ask(5094) == "started", 60)
    compose("up -d")
    assert compose("ps -q").lines == before
    assert compose("exec web wget -qO- http://db/").lines == ["started"]

    compose("down -t0")
    compose("up -d")
    until(lambda: compose.ask(5094) == "started\nstarted", 60)
    assert cluster.sextant("get deployments -A -l sextant.dev/project=shop -o name").out == ""


def on_release(release, cluster):
    """Start the cluster on an earlier release, and return it with that release's commands."""
    old = Cluster(cluster.root, [*cluster.prefix, "env", f"PYTHONPATH={release}/src"])
    old.start("--only", "node")
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", cluster.root / "hello.tar"], check=True)
    assert old.sextant("image load", str(cluster.root / "hello.tar")).code == 0
    return old


def upgrade(compose, cluster):
    upgraded = cluster.sextant("upgrade", timeout=400)
    assert upgraded.code == 0, upgraded.err
    compose.cluster = cluster


@needs_buildah
@pytest.mark.parametrize("form", ["containers", "workloads"])
def test_an_unchanged_built_service_keeps_its_files_until_it_changes(cluster, last_release, tmp_path, form):
    compose = Compose(on_release(last_release, cluster), tmp_path / "shop")
    (compose.folder / "api").mkdir()
    (compose.folder / "api/Dockerfile").write_text(f"FROM {IMAGE}\nUSER 0\n")
    compose.define(api=service(build="api"))
    compose.start(form)
    compose("exec api touch /note")

    upgrade(compose, cluster)
    compose("exec api test -e /note")
    if form == "workloads":  # as the upgrade steps say, the next `dev` makes new pods, which have a seccomp filter
        compose.dev()
        compose("exec api touch /note")
    for _ in range(2):
        compose.start(form)
        compose("exec api test -e /note")

    compose.define(api=service(build="api", stop_grace_period="11s"))
    compose.start(form)
    compose("exec api test ! -e /note")
