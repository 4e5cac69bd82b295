"""The console starts no service that 0.3.0 has created without a writable mount that it names."""

import pytest

from tests.e2e.test_e2e_compose_meaning import Folder
from tests.e2e.test_e2e_dev_compose import running
from tests.support.clusters import IMAGE, needs_node, network_namespace

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.timeout(900)]

COMPOSE = f"""\
services:
  db: {{image: {IMAGE}, init: true, command: [sleep, inf], volumes: []}}
  web: {{image: {IMAGE}, init: true, command: [sleep, inf]}}
"""
CONSOLE = "http://127.0.0.1:5093"


@pytest.fixture
def cluster(tmp_path):
    with network_namespace() as prefix, running(tmp_path, prefix) as cluster:
        yield cluster


def test_the_console_refuses_a_service_without_its_mount_until_it_is_deployed_again(cluster):
    project = Folder(cluster, "shop", {"compose.yaml": COMPOSE})
    assert project.dev("--once", "--no-instrument").code == 0
    project.edit("compose.yaml", "[]", "[../outside:/data]")  # 0.3.0 made the same workload of this file
    jar = str(cluster.root / "cookies")

    def post(path, *flags):
        return cluster.run(["curl", "-sXPOST", "--noproxy", "*", "-b", jar, "-c", jar, *flags, CONSOLE + path]).json

    def act(action, name):
        query = f"action={action}&kind=Deployment&namespace=default&name={name}"
        return post(f"/data/service?{query}", "-H", f"x-sextant-token: {token}").get("message", "done")

    command = [*project.command[:3], "console", "--print-url", "--port=5093", f"--data-dir={cluster.data_dir}"]
    with cluster.running(command) as console:
        code = console.stdout.readline().strip().partition("#sign-in=")[2]
        token = post("/data/session", "-d", code)["token"]
        assert "created without its mount at /data" in act("restart", "db")
        assert (act("restart", "web"), act("stop", "db")) == ("done", "done")
        assert "created without its mount at /data" in act("start", "db")
        assert project.dev("--once", "--no-instrument", "--yes", f"--allow-path={cluster.root}/outside").code == 0
        assert act("restart", "db") == "done"
