"""A Compose project that runs on a cluster of an earlier release, through an upgrade of that cluster."""

import subprocess
import sys

import pytest

from tests.e2e.test_e2e_compose_verbs import HEALTHY, Compose, after, service
from tests.support.clusters import CHECKOUT, Cluster, needs_node, network_namespace, until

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
    old = Cluster(cluster.root, [*cluster.prefix, "env", f"PYTHONPATH={fifth_release}/src"])
    old.start("--only", "node")
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
    assert old.sextant("image load", str(tmp_path / "hello.tar")).code == 0
    compose = Compose(old, tmp_path / "shop")
    compose.define(top={"volumes": {"data": {}}}, db=DB, web=WEB)
    compose("up -d")
    until(lambda: compose.ask(5094) == "started", 60)
    before = compose("ps -q").lines

    upgraded = cluster.sextant("upgrade", timeout=400)
    assert upgraded.code == 0, upgraded.err
    compose.cluster = cluster
    until(lambda: compose.ask(5094) == "started", 60)
    compose("up -d")
    assert compose("ps -q").lines == before
    assert compose("exec web wget -qO- http://db/").lines == ["started"]

    compose("down -t0")
    compose("up -d")
    until(lambda: compose.ask(5094) == "started\nstarted", 60)
    assert cluster.sextant("get deployments -A -l sextant.dev/project=shop -o name").out == ""
