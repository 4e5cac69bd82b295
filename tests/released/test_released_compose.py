"""A Compose project that runs on a cluster of an earlier release, through an upgrade of that cluster."""

import os
import subprocess
import sys

import pytest

from tests.e2e.test_e2e_compose_verbs import HEALTHY, Compose, after, service
from tests.e2e.test_e2e_dev import needs_buildah
from tests.support.clusters import CHECKOUT, IMAGE, Cluster, needs_node, network_namespace, until
from tests.support.docker.buildkit import PROGRAMS, require_peers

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


def test_a_running_project_outlasts_an_upgrade_and_then_moves_to_containers(cluster, fifth_release, tmp_path):
    compose = Compose(on_release(fifth_release, cluster), tmp_path / "shop")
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


def deploy(compose, tool):
    command = compose.command("up -d")
    if tool == "dev":
        command[command.index("compose") :] = ["dev", "--once", "--no-install"]
    done = compose.cluster.run(command, timeout=300)
    assert done.code == 0, done.err


@needs_buildah
@pytest.mark.parametrize(("role", "tool"), [("fifth", "compose"), ("fifth", "dev"), ("last", "compose")])
def test_an_unchanged_built_service_keeps_its_files_until_it_changes(cluster, release_tree, tmp_path, role, tool):
    compose = Compose(on_release(release_tree(role), cluster), tmp_path / "shop")
    (compose.folder / "api").mkdir()
    (compose.folder / "api/Dockerfile").write_text(f"FROM {IMAGE}\nUSER 0\n")
    compose.define(api=service(build="api"))
    deploy(compose, tool)
    compose("exec api touch /note")

    upgrade(compose, cluster)
    for _ in range(2):
        deploy(compose, tool)
        compose("exec api test -e /note")

    compose.define(api=service(build="api", stop_grace_period="10s"))
    deploy(compose, tool)
    compose("exec api test ! -e /note")


def test_the_way_back_to_a_release_without_the_engine_leaves_no_container_running(cluster, fifth_release, tmp_path):
    old = on_release(fifth_release, cluster)
    compose = Compose(old, tmp_path / "shop")
    compose.define(top={"volumes": {"data": {}}}, db=DB | {"restart": "always"})
    upgrade(compose, cluster)
    compose("up -d")

    refused = cluster.sextant("upgrade --rollback", timeout=400)
    assert refused.code == 1
    assert "sextant compose -p shop down --remove-orphans" in refused.err
    assert compose.states() == {"db": "running"}

    forced = cluster.sextant("upgrade --rollback --force", timeout=400)
    assert (forced.code, "stopping the container shop-db-1" in forced.err) == (0, True), forced.err
    compose.cluster = old
    compose("up -d")
    assert compose("exec db cat /data/index.html").lines == ["started"] * 2

    upgrade(compose, cluster)
    compose("up -d")
    assert compose.states() == {"db": "running"}
    assert compose("exec db cat /data/index.html").lines == ["started"] * 2


@needs_buildah
def test_buildkit_recreates_no_container_of_0_4_0_until_an_edit(cluster, sixth_release, tmp_path):
    require_peers()
    cluster.prefix += ["env", f"PATH={os.environ['PATH']}:{PROGRAMS}"]
    compose = Compose(on_release(sixth_release, cluster), tmp_path / "shop")
    (compose.folder / "api").mkdir()
    steps = "USER 0\nCOPY version /\nRUN --mount=type=cache,sharing=locked,target=/a/b echo $$ >/made"
    (compose.folder / "api/Dockerfile").write_text(f"FROM {IMAGE}\n{steps}\n")
    (compose.folder / "api/version").write_text("1")
    compose.define(api=service(build="api"))
    compose("up -d", "BUILDAH_RUNTIME=runc")  # that release would take an installed crun, which refuses hybrid cgroups
    before = compose("ps -q").lines

    upgrade(compose, cluster)
    for line in ("up -d", "up -d --build"):
        compose(line)
        assert compose("ps -q").lines == before

    (compose.folder / "api/version").write_text("2")
    assert "exporting to image" in compose("up -d --build").err
    assert compose("exec api cat /version").lines == ["2"]
