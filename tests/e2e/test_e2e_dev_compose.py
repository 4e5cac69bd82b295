"""Compose projects under ``sextant dev`` on a real node: bind mounts, volumes, the order of starts, and names."""

import contextlib
import os
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from sextant._systems.containers.runtime.spec.shared_folders import FOREIGN_IDS
from tests.e2e.test_e2e_databases import POSTGRES
from tests.e2e.test_e2e_dev import Project, needs_buildah
from tests.e2e.test_e2e_rootless import machine, why_not_rootless  # noqa: F401 - a fixture
from tests.support.clusters import CHECKOUT, IMAGE, Cluster, namespace_name, needs_node, network_namespace, until

pytestmark = [
    *needs_node,
    needs_buildah,
    pytest.mark.long,
    pytest.mark.xdist_group("dev-compose"),
    pytest.mark.timeout(900),
]

OWNER = 1234, 2345
SERVE = "[httpd, -f, -p, '8080', -h, /app]"
FLAGS = ("--only", "node")


class ComposeProject(Project):
    def write(self, files):
        for name, text in files.items():
            (self.folder / name).parent.mkdir(parents=True, exist_ok=True)
            (self.folder / name).write_text(text)

    def shell(self, service, script):
        command = [sys.executable, "-m", "sextant", "exec", "-n", self.namespace, f"deployment/{service}"]
        return self.cluster.run([*command, "--", "sh", "-ec", script], timeout=60)

    def output(self, service, script):
        done = self.shell(service, script)
        assert done.code == 0, done.err
        return done.out.strip()

    def once_unasked(self):
        """Deploy a project whose writable bind mounts only ``--strict`` wants approved, and return its URL."""
        assert "for lack of an approval of deployment/web" in self.failure("--strict", code=2)
        done = self.dev("--once")
        assert (done.code, "approval" in done.err, "asks for the host" in done.err) == (0, False, False), done.err
        return done.lines[-1]


@contextlib.contextmanager
def running(root, prefix, *flags):
    cluster = Cluster(root, prefix)
    try:
        cluster.start(*FLAGS, *flags)
        subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", root / "hello.tar"], check=True)
        assert cluster.sextant("image load", str(root / "hello.tar")).code == 0
        yield cluster
    finally:
        cluster.stop()


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with network_namespace() as prefix, running(tmp_path_factory.mktemp("compose"), prefix) as cluster:
        yield cluster


@pytest.fixture
def project(cluster, tmp_path, request):
    (tmp_path / "shop").mkdir()
    project = ComposeProject(cluster, tmp_path / "shop", namespace_name(request))
    yield project
    assert project.dev("--delete").code == 0


def test_a_bind_mount_works_both_ways_for_the_folders_owner_and_volumes_are_filled(project):
    dockerfile = f"""\
FROM {IMAGE}
RUN mkdir -p /app/node_modules/left /state && echo built >/app/node_modules/left/index.js && echo seed >/state/seed
RUN chown -R nobody:nogroup /state && chmod 750 /state
VOLUME /state
"""
    compose = f"""\
services:
  web:
    build: .
    user: nobody:nogroup
    command: {SERVE}
    ports: ["5070:8080"]
    volumes: [".:/app", /app/node_modules, "./conf/a.conf:/etc/a.conf:ro"]
    secrets: [password]
  admin: {{image: {IMAGE}, command: [sleep, inf], init: true, volumes: [".:/all", "./made/here:/out"]}}
secrets: {{password: {{file: conf/password}}}}
"""
    files = {"index.html": "one", "conf/a.conf": "a", "conf/password": "pw", ".git/hooks/sample": ""}
    project.write(files | {"Dockerfile": dockerfile, "compose.yaml": compose})
    for path in (project.folder, *project.folder.rglob("*")):
        os.chown(path, *OWNER)
    url = project.once_unasked()
    assert project.ask(url) == "one"
    project.write({"index.html": "two"})
    assert project.ask(url) == "two"
    seen = "id -u; cat /app/node_modules/left/index.js /state/seed /etc/a.conf /run/secrets/password; "
    seen += "stat -c ' %U %a' /state"
    assert project.output("web", seen).split() == ["65534", "built", "seed", "apw", "nobody", "750"]

    assert len(project.get("persistentvolumeclaims")) == 1, "for the VOLUME"

    project.output("web", "mkdir /app/migrations; echo up >/app/migrations/1.sql; touch /state/more")
    project.output("admin", "touch /out/root /out/given; chown 1:1 /out/given")
    assert (project.folder / "migrations/1.sql").read_text() == "up\n"
    for name in ("migrations/1.sql", "node_modules", "made", "made/here/root"):
        status = (project.folder / name).stat()
        assert (status.st_uid, status.st_gid) == OWNER, name
    assert (project.folder / "made/here/given").stat().st_uid in FOREIGN_IDS

    for refused in ("chmod u+s /out/root", "mknod /out/null c 1 3", "touch /all/.git/hooks/a", "mv /all/.git /all/b"):
        assert project.shell("admin", refused).code == 1, refused
    assert not any(path.stat().st_mode & stat.S_ISUID for path in project.folder.rglob("*"))


@pytest.mark.skipif(bool(why_not_rootless()), reason=why_not_rootless())
def test_without_root_a_bind_mount_works_both_ways_and_a_volume_is_filled(machine):  # noqa: F811 - the fixture
    home, prefix = machine
    owner = home.stat().st_uid, home.stat().st_gid
    service = f"{{image: {IMAGE}, command: {SERVE}, ports: ['5072:8080'], volumes: ['./site:/app', /bin]}}"
    with running(home, prefix) as cluster:
        project = ComposeProject(cluster, home / "shop", "default")
        project.write({"site/index.html": "one", "compose.yaml": f"services: {{web: {service}}}"})
        for path in (project.folder, *project.folder.rglob("*")):
            os.chown(path, *owner)
        assert project.ask(project.once_unasked()) == "one"
        project.output("web", "echo up >/app/1.sql")
        status = (project.folder / "site/1.sql").stat()
        assert (status.st_uid, status.st_gid) == owner


def test_services_start_in_order_and_reach_each_other_by_every_name_on_every_port(project):
    compose = f"""\
x-base: &base {{image: {IMAGE}, volumes: ["log:/log"], init: true}}
services:
  My_DB:
    <<: *base
    command: [sh, -c, "sleep 3; echo db >>/log/order; exec httpd -f -p 7000 -h /log"]
    healthcheck: {{test: wget -q -O- http://127.0.0.1:7000/order, interval: 1s}}
    networks: {{default: {{aliases: [db.internal]}}}}
  migrate:
    <<: *base
    command: [sh, -ec, "echo migrate >>/log/order; sleep 2; echo migrated >>/log/order"]
    depends_on: {{My_DB: {{condition: service_healthy}}}}
  web:
    build: {{dockerfile_inline: "FROM {IMAGE}"}}
    container_name: shop_web
    volumes: ["log:/log"]
    command: [sh, -c, "echo web >>/log/order; httpd -p 9000 -h /log; exec httpd -f -p 8080 -h /log"]
    ports: ["5071:8080"]
    depends_on: {{migrate: {{condition: service_completed_successfully}}}}
  worker: {{<<: *base, command: [sh, -c, "trap 'exit 0' TERM; echo w >>/log/worked; sleep inf & wait"]}}
  tuned:
    <<: *base
    stop_signal: SIGUSR1
    sysctls: [net.ipv4.tcp_fin_timeout=17]
    command: [sh, -c, "trap 'cat /proc/sys/net/ipv4/tcp_fin_timeout >/log/tuned; exit' USR1; sleep inf & wait"]
  seed: {{<<: *base, command: [sh, -c, "echo seed >>/log/seeded"], depends_on: [web]}}
volumes: {{log: }}
"""
    project.write({"compose.yaml": compose})
    url = project.once()
    order = ["db", "migrate", "migrated", "web"]
    assert project.ask(f"{url}/order").split() == order
    for client, server in (("web", "My_DB:7000"), ("web", "db.internal:7000"), ("my-db", "shop_web:9000")):
        assert project.output(client, f"wget -q -O- http://{server}/order").split() == order
    until(lambda: project.ask(f"{url}/seeded") == "seed", 60)
    (seed,) = (pod for pod in project.get("pods") if pod["metadata"]["name"].startswith("seed-"))
    assert seed["status"]["containerStatuses"][0]["restartCount"] == 0
    project.cluster.stop()
    project.cluster.start(*FLAGS)
    until(lambda: project.ask(f"{url}/worked").split() == ["w"] * 2, 180, what="what 'down' has stopped runs again")
    assert project.ask(f"{url}/tuned") == "17", "it was stopped by its own signal"
    until(lambda: all(one["status"].get("readyReplicas") for one in project.get("deployments")), 60)
    assert project.ask(f"{url}/seeded") == "seed", "what had ended by itself stays ended"
    project.once()
    until(lambda: project.ask(f"{url}/seeded").split() == ["seed"] * 2, 60, what="the next dev runs it again")


def test_a_proxy_without_its_upstream_fails_and_stays(project):
    """The proxy uses ``timeout``, as the ``wget`` of Debian 12's BusyBox crashes when it is given ``-T``."""
    answer = """\
#!/bin/sh
while read -r line && [ ${#line} -gt 1 ]; do :; done
[ -n "$line" ] || exit 0
if timeout 2 wget -q -O /dev/null http://api:8000/; then status="200 OK"; else status="502 Bad Gateway"
echo 'connect() failed (111: Connection refused), upstream: "http://api:8000/"' >/proc/1/fd/1; fi
printf 'HTTP/1.1 %s\\r\\n\\r\\n' "$status"
"""
    compose = f"""\
services:
  proxy:
    build: .
    command: [nc, -ll, -p, "8080", -e, sh, /answer]
    ports: ["5073:8080"]
  api: {{image: {IMAGE}, init: true, command: [sh, -c, "echo up >/index.html; exec httpd -f -p 9000 -h /"]}}
"""
    project.write({"compose.yaml": compose, "answer": answer, "Dockerfile": f"FROM {IMAGE}\nCOPY answer /"})
    done = project.dev("--once", "--timeout", "20s")
    assert (done.code, done.out) == (1, ""), done.err
    assert "is ready" not in done.err
    assert "proxy answers 502 at http://localhost:5073" in done.err
    assert "names the upstream api:8000; it listens on " in done.err
    assert len(project.get("deployments")) == 2
    project.edit("compose.yaml", "-p 9000", "-p 8000")
    assert project.once() == "http://localhost:5073"
    project.edit("compose.yaml", "-p 8000", "-p 9000")
    done = project.dev("--once", "--timeout", "20s")
    assert (done.code, "rolled back" in done.err, "proxy answers 502" in done.err) == (1, True, True), done.err


def test_a_service_is_not_ready_until_its_healthcheck_has_passed(project):
    compose = f"""\
services:
  web:
    image: {IMAGE}
    init: true
    command: [sh, -c, "echo up >/index.html; (sleep 3; touch /warm) & exec httpd -f -p 8080 -h /"]
    ports: ["5076:8080"]
    healthcheck: {{test: [CMD, ls, /absent], interval: 1s, retries: 1}}
"""
    project.write({"compose.yaml": compose})
    done = project.dev("--once")
    assert (done.code, "is ready" in done.err) == (1, False), done.err
    assert "deployment/web is unhealthy: its healthcheck fails with: ls: /absent" in done.err
    assert project.ask("http://localhost:5076") == "up", "as in Docker, it keeps its traffic"
    project.edit("compose.yaml", "/absent], interval: 1s", "/warm], interval: 60s")
    project.once()
    assert project.output("web", "ls /warm") == "/warm"


def test_another_project_in_the_namespace_reaches_only_the_published_ports(project, tmp_path):
    start = "echo up >/index.html; httpd -p 5432 -h /; exec httpd -f -p 8080 -h /"
    compose = f"""\
services:
  db: {{image: {IMAGE}, init: true, command: [sh, -c, "{start}"], ports: ["5077:8080"]}}
  own: {{image: {IMAGE}, init: true, command: [sleep, inf]}}
"""
    project.write({"compose.yaml": compose})
    assert project.ask(project.once()) == "up"
    other = ComposeProject(project.cluster, tmp_path / "blog", project.namespace)
    other.write({"compose.yaml": f"services: {{other: {{image: {IMAGE}, init: true, command: [sleep, inf]}}}}"})
    assert other.dev("--once").code == 0
    fetch = "timeout 3 wget -q -O- http://db:{}/ || echo closed".format
    answers = [project.output(client, fetch(port)) for client in ("own", "other") for port in (5432, 8080)]
    assert answers == ["up", "up", "closed", "up"]
    words = ["compose", "-f", str(project.folder / "compose.yaml"), "run", "--rm", "-T", "own", "sh", "-c", fetch(5432)]
    environment = {"SEXTANT_DATA_DIR": str(project.cluster.data_dir)}
    done = project.cluster.run([sys.executable, "-m", "sextant", *words], timeout=120, env=environment)
    assert done.out.strip() == "up", done.err
    assert other.dev("--delete").code == 0


def test_a_program_beside_the_services_reaches_them_at_localhost(project):
    store = "[sh, -c, 'echo stored >/index.html; exec httpd -f -p 5432 -h /']"
    start = "until wget -q -O /index.html http://localhost:5074/; do sleep 1; done; exec httpd -f -p 5075 -h /"
    compose = f"services: {{db: {{image: {IMAGE}, init: true, command: {store}, ports: ['5074:5432']}}}}"
    project.write({"compose.yaml": compose, "Dockerfile": f"FROM {IMAGE}\nCMD {start}"})
    assert project.ask(project.once("--port", "5075:5075")) == "stored"


@pytest.mark.skipif(not POSTGRES, reason="PostgreSQL is not installed")
def test_a_row_in_postgresql_survives_a_restart_a_redeployment_and_down(project):
    """PostgreSQL is this machine's. Its data directory is only a VOLUME of the image."""
    libraries = [path for path in ("/usr", "/lib", "/lib64") if Path(path).exists()]
    allowed = ["--yes", *(word for path in libraries for word in ("--allow-path", path))]
    start = f"[ -f PG_VERSION ] || {POSTGRES}/initdb -U postgres .; exec {POSTGRES}/postgres -D . -h '*' -k /tmp"
    compose = f"""\
services:
  db:
    build: .
    user: nobody
    restart: always
    working_dir: /data
    command: [sh, -ec, "{start}"]
    environment: [VERSION=1]
    ports: ["5432"]
    volumes: {[f"{path}:{path}:ro" for path in libraries]}
"""
    project.write(
        {
            "compose.yaml": compose,
            "Dockerfile": f"FROM {IMAGE}\nRUN mkdir -m 700 /data && chown nobody /data\nVOLUME /data",
        }
    )

    def query(sql):
        return project.shell("db", f"{POSTGRES}/psql -h /tmp -U postgres -Atc '{sql}'").out.strip()

    def assert_row_is_there():
        until(lambda: query("select n from kept") == "42", 180, what="the row")

    def restarts():
        return {
            pod["metadata"]["uid"]: pod["status"]["containerStatuses"][0]["restartCount"] for pod in project.get("pods")
        }

    project.once("--no-sync", *allowed)
    until(lambda: query("create table kept as select 42 n") == "SELECT 1", 60)
    (uid,) = restarts()
    project.shell("db", "kill -INT 1")
    until(lambda: restarts() == {uid: 1}, 60)
    assert_row_is_there()
    project.edit("compose.yaml", "VERSION=1", "VERSION=2")
    project.once("--no-sync", *allowed)
    assert uid not in restarts()
    assert_row_is_there()
    project.cluster.stop()
    project.cluster.start(*FLAGS)
    assert_row_is_there()
    assert project.dev("--delete", "--volumes", "--yes").code == 0
    until(lambda: not list(project.cluster.data_dir.glob("node/volumes/*/PG_VERSION")), 60)
    assert project.get("persistentvolumeclaims") == []
