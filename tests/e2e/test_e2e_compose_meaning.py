"""Compose's meaning on a real node, with and without root: restart policies, health, networks, ports and limits."""

import os
import shutil
import sys

import pytest

from tests.e2e.test_e2e_dev_compose import FLAGS, ComposeProject, running
from tests.e2e.test_e2e_docker_variables import READER
from tests.e2e.test_e2e_rootless import machine, why_not_rootless  # noqa: F401 - a fixture
from tests.support.clusters import IMAGE, Kubectl, needs_node, network_namespace, until

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("compose-meaning"), pytest.mark.timeout(900)]

BASE = f"x-base: &base {{image: {IMAGE}, init: true, volumes: ['./out:/out']}}\n"
SERVE = "[sh, -c, 'echo served >/index.html; exec httpd -f -p 80 -h /']"
ASK_UDP = """\
import socket
client = socket.socket(type=socket.SOCK_DGRAM)
client.settimeout(2)
client.sendto(b"ping", ("127.0.0.1", 5353))
print(client.recv(512).decode())
"""
ECHO_UDP = """\
import socket
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("", 53))
while True:
    data, client = server.recvfrom(512)
    server.sendto(data.upper(), client)
"""


class Folder(ComposeProject):
    """A project whose commands run in its folder, and name no namespace."""

    def __init__(self, cluster, name, files):
        super().__init__(cluster, cluster.root / name, "default")
        self.command = self.command[:-2]
        self.write(files)
        owner = cluster.root.stat()
        for path in (self.folder, *self.folder.rglob("*")):
            os.chown(path, owner.st_uid, owner.st_gid)

    def sextant(self, *words, code=0):
        command = ["env", "-C", str(self.folder), sys.executable, "-m", "sextant", *words]
        done = self.cluster.run(command, timeout=240, env={"SEXTANT_DATA_DIR": str(self.cluster.data_dir)})
        assert done.code == code, done.out + done.err
        return done

    def lines(self, name):
        file = self.folder / "out" / name
        return file.read_text().split() if file.exists() else []


without_root = pytest.param("rootless", marks=pytest.mark.skipif(bool(why_not_rootless()), reason=why_not_rootless()))


@pytest.fixture(scope="module", params=["privileged", without_root])
def cluster(request, tmp_path_factory):
    if request.param == "rootless":
        with running(*request.getfixturevalue("machine")) as cluster:
            yield cluster
    else:
        with network_namespace() as prefix, running(tmp_path_factory.mktemp("meaning"), prefix) as cluster:
            yield cluster


def test_dev_has_udp_ports_ulimits_and_the_resolver_and_leaves_a_ready_server_alone(cluster):
    compose = f"""{BASE}\
services:
  counter:
    <<: *base
    command: [nc, -ll, -p, "3306", -e, sh, -c, "echo connected >>/out/connections; echo hello"]
    ports: ["5306:3306"]
    ulimits: {{nofile: {{soft: 321, hard: 654}}, core: 0}}
  my_names:
    image: tools
    user: root
    ports: ["5353:53/udp"]
"""
    project = Folder(cluster, "tools", {"compose.yaml": compose, "main.py": ECHO_UDP, "requirements.txt": ""})
    project.once("--no-instrument")
    connections = project.lines("connections")
    script = "sleep 3; grep 'open files' /proc/$(pidof nc)/limits; nslookup -type=a my_names. 127.0.0.11"
    seen = project.output("counter", script)
    assert seen.split()[3:5] == ["321", "654"]
    assert "Name:\tmy_names\nAddress: 10." in seen
    assert project.lines("connections") == connections
    until(lambda: cluster.run([sys.executable, "-c", ASK_UDP]).out.strip() == "PING", 60)
    Kubectl(cluster, "default").ok("scale deployment/counter --replicas=0")
    assert project.once("--no-instrument") == "localhost:5306"
    assert project.dev("--delete").code == 0


def test_only_who_may_read_secrets_sees_a_services_variables(cluster):
    def deploy(password):
        service = f"{{<<: *base, command: {SERVE}, env_file: db.env, environment: {{PASSWORD: '{password}'}}}}"
        project.write({"compose.yaml": f"{BASE}services: {{db: {service}}}"})
        assert project.dev("--once").code == 0
        return project.output("db", 'echo "$PASSWORD $TOKEN $NODE_OPTIONS"').strip()

    project = Folder(cluster, "hidden", {"db.env": "TOKEN=hunter3\nNODE_OPTIONS=--hunter4", "out/.keep": ""})
    assert deploy("hunter$$2") == "hunter$2 hunter3 --hunter4"
    assert deploy("hunter5") == "hunter5 hunter3 --hunter4"
    Kubectl(cluster, "default").ok("create clusterrolebinding onlooker --clusterrole=view --user=onlooker")
    seen = project.sextant(
        "get", "pods,replicasets,deployments,configmaps,events", "-o", "yaml", "--as", "onlooker"
    ).out
    assert ("PASSWORD" in seen, "hunter" in seen) == (True, False)
    reader = READER.replace("sextant-docker", "default")
    assert "hunter5" in cluster.run([sys.executable, "-c", reader, str(cluster.data_dir / "kubeconfig")]).out
    assert "deleted secret/db-compose-variables" in project.dev("--delete").err


def test_dev_obeys_a_restart_policy_and_gives_up_on_an_unhealthy_service(cluster):
    compose = f"""{BASE}\
services:
  once: {{<<: *base, restart: "no", command: [sh, -c, "echo ran >>/out/once; exit 3"]}}
  twice: {{<<: *base, restart: "on-failure:1", command: [sh, -c, "echo ran >>/out/twice; exit 3"]}}
  suite: {{<<: *base, restart: "no", ports: ["5080:80"], command: [sh, -c, "echo ran >>/out/suite"]}}
  api:
    <<: *base
    command: {SERVE}
    healthcheck:  # its failure ends the command, so it waits for the other services' runs
      test: until [ $$(cat /out/* | wc -l) -ge 4 ]; do sleep 0.2; done; curl
      interval: 1s
      timeout: 90s
      retries: 2
  front: {{<<: *base, depends_on: {{api: {{condition: service_healthy}}}}}}
"""
    project = Folder(cluster, "failing", {"compose.yaml": compose})
    done = project.dev("--once", "--timeout", "1h")
    assert "deployment/api failed: container api is unhealthy" in done.err
    assert [len(project.lines(name)) for name in ("once", "twice", "suite")] == [1, 2, 1]
    assert "the URL of suite" not in done.err
    assert project.dev("--delete").code == 0


def test_what_a_command_writes_into_the_sources_reaches_the_folder(cluster):
    server = "import http.server\nhttp.server.test(http.server.SimpleHTTPRequestHandler, port=5081)"
    project = Folder(cluster, "library", {"main.py": server, "requirements.txt": ""})
    url = project.once("--no-instrument", "--port", "5081:5081")
    migrate = (
        "import sqlite3; sqlite3.connect('db.sqlite3').execute('create table kept (n)'); open('1.sql', 'w').write('up')"
    )
    done = project.sextant("exec", "deploy/library", "--", "python3", "-c", migrate)
    assert done.err == "copied to the project's folder: 1.sql, db.sqlite3\n"
    project.once("--no-instrument", "--port", "5081:5081")
    assert project.ask(f"{url}/1.sql") == "up"
    change = "import sqlite3; sqlite3.connect('db.sqlite3').execute('drop table kept')"
    done = project.sextant("compose", "exec", "library", "python3", "-c", change)
    assert done.err == "copied to the project's folder: db.sqlite3\n"
    assert project.dev("--delete").code == 0


def test_dev_separates_networks(cluster):
    compose = f"""{BASE}\
services:
  vault: {{<<: *base, command: {SERVE}, networks: [back], ports: ["5083:80"]}}
  insider: {{<<: *base, command: [sleep, inf], networks: [back, default]}}
  outsider: {{<<: *base, command: [sleep, inf]}}
networks: {{back: }}
"""
    project = Folder(cluster, "apart", {"compose.yaml": compose})
    assert project.dev("--once").code == 0
    assert project.ask("http://localhost:5083") == "served"
    script = "timeout 2 wget -q -O- http://vault || echo apart"
    assert project.sextant("compose", "exec", "insider", "sh", "-c", script).lines == ["served"]
    assert project.sextant("compose", "exec", "outsider", "sh", "-c", script).lines == ["apart"]
    project.sextant("compose", "down")


def test_compose_separates_networks_and_stops_and_starts_in_place(cluster):
    compose = f"""{BASE}\
services:
  db:
    <<: *base
    command: {SERVE}
    networks: [back]
    ports: ["5082:80"]
    healthcheck: {{test: wget -q -O- http://127.0.0.1, interval: 1s, retries: 30}}
  migrate:
    <<: *base
    command: [sh, -c, "echo ran >>/out/migrate"]
    depends_on: {{db: {{condition: service_healthy}}}}
  api:
    <<: *base
    command: [sh, -c, "wget -q -O- http://db >>/out/api; exit 3"]
    networks: [back, default]
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
  front: {{<<: *base, command: [sleep, inf], restart: always}}
networks: {{back: }}
"""
    project = Folder(cluster, "containers", {"compose.yaml": compose})
    project.sextant("compose", "up", "-d")
    until(lambda: "Exited (3)" in project.sextant("compose", "ps", "-a", "api").out, 120)
    assert project.ask("http://localhost:5082") == "served"
    script = "timeout 2 wget -q -O- http://db || echo apart"
    assert project.sextant("compose", "exec", "front", "sh", "-c", script).lines == ["apart"]
    project.sextant("compose", "restart", "db")
    assert (project.lines("migrate"), project.lines("api")) == (["ran"], ["served"])
    cluster.stop()
    cluster.start(*FLAGS)
    until(lambda: project.sextant("compose", "ps", "--services").lines == ["front"], 120, what="restart: always")
    assert (project.ask("http://localhost:5082"), project.lines("api")) == ("", ["served"])
    project.sextant("compose", "start")
    until(lambda: (project.lines("migrate"), project.lines("api")) == (["ran"] * 2, ["served"] * 2), 60)
    project.sextant("compose", "down")


def test_a_project_of_the_last_release_keeps_its_place_and_data(cluster, last_release):
    if cluster.root.stat().st_uid:
        last_release = shutil.copytree(last_release / "src", cluster.root / "release/src").parent
    service = (
        f"{{image: {IMAGE}, init: true, command: [httpd, -f, -h, /data], volumes: ['data:/data'], ports: ['5083:80']}}"
    )
    files = {"compose.yaml": f"services: {{my_db: {service}}}\nvolumes: {{data: }}"}
    old, new = Folder(cluster, "old", files), Folder(cluster, "new", files)
    done = old.dev("--once", env={"PYTHONPATH": str(last_release / "src")})
    assert done.code == 0, done.err
    old.sextant("compose", "exec", "my_db", "sh", "-c", "echo kept >/data/index.html")
    until(lambda: old.ask("http://localhost:5083") == "kept", 60)
    assert new.once("--any-port") == "http://localhost:8080"
    warning = new.sextant("exec", "deploy/my-db", "--", "true").err
    assert f"belongs to the project old in {old.folder}, not to this folder's new, which -n dev-new selects" in warning
    assert old.ask(old.once()) == "kept"
    old.sextant("compose", "up", "-d")
    until(lambda: old.ask("http://localhost:5083") == "kept", 60)
    old.sextant("compose", "stop")
    assert old.ask(old.once()) == "kept"
    old.sextant("compose", "down")
    assert new.once() == "http://localhost:5083"
    new.sextant("compose", "down", "-v")
    assert [claim["metadata"]["name"] for claim in old.get("persistentvolumeclaims")] == ["old-data"]
