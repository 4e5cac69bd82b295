"""Containers get what they lacked as soon as the machine has it, and ``status`` and ``why`` tell of it until then."""

import json
import subprocess
import sys
import uuid

import pytest

from tests.e2e.test_e2e_compose_verbs import Compose
from tests.support.clusters import needs_node, until
from tests.support.docker.engines import docker, rootless_docker  # noqa: F401 - fixtures
from tests.support.docker.images import IMAGE

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("single-owner"), pytest.mark.timeout(600)]

LATE_ADDRESS = "192.0.2.10"
SERVER = ["sh", "-c", "trap exit TERM; echo hello >/tmp/index.html; httpd -f -h /tmp & wait"]


@pytest.fixture(params=["docker", "rootless_docker"])
def engine(request):
    engine = request.getfixturevalue(request.param)
    yield engine
    for name in engine.cli("ps -aq").lines:
        engine.cli(f"rm -f {name}")


@pytest.fixture
def compose(engine):
    project = Compose(engine.cluster, engine.cluster.root / f"shop{uuid.uuid4().hex[:4]}")
    yield project
    project(f"-p {project.name} down -v -t=0")


@pytest.fixture
def change_address(engine):
    """A function that adds ``LATE_ADDRESS`` to the test's host, or deletes it."""

    def change(verb, *, check=True):
        inside = ["nsenter", f"--net={engine.network_namespace}"]
        subprocess.run([*inside, "ip", "address", verb, f"{LATE_ADDRESS}/32", "dev", "lo"], check=check)

    yield change
    change("del", check=False)


def sextant(engine, line):
    return engine.cluster.run([sys.executable, "-m", "sextant", *line.split()])


def warnings(engine):
    return engine.cluster.sextant("status").err


def fetch(engine, address):
    return engine.cluster.run(["curl", "-sm5", f"http://{address}/"]).out.strip()


def test_a_restart_policy_outlasts_failed_starts(engine):
    folder = engine.cluster.root / f"source{uuid.uuid4().hex[:4]}"
    folder.mkdir()
    script = "until [ -e /data/crash ]; do sleep 0.1; done; exit 1"
    mount = f"type=bind,src={folder},dst=/data"
    assert engine.cli(f"run -d --name db --restart on-failure:1 --mount {mount} {IMAGE} sh -c '{script}'").code == 0
    (folder.rename(f"{folder}-away") / "crash").touch()
    until(lambda: "the container db cannot start, and keeps trying" in warnings(engine))
    assert engine.cli("inspect -f {{.State.Status}} db").lines == ["restarting"]
    assert engine.cli("start db").code != 0
    folder.mkdir()
    until(lambda: engine.cli("inspect -f {{.State.Status}} db").lines == ["running"])
    until(lambda: "db" not in warnings(engine))


def test_a_stop_ends_the_attempts(engine, change_address):
    change_address("add")
    assert engine.cli(f"run -d --name web --restart always -p {LATE_ADDRESS}:8097:80 {IMAGE} sleep 1").code == 0
    change_address("del")
    until(lambda: "the container web cannot start" in warnings(engine))
    until(lambda: "is not one of this machine's" in sextant(engine, "why -n sextant-docker").out)
    assert engine.cli("stop web").code == 0
    assert engine.cli("inspect -f {{.State.Status}} web").lines == ["exited"]
    until(lambda: "web" not in warnings(engine))


@pytest.mark.parametrize("restarts_node", [False, True])
def test_a_port_moves_to_its_address_when_that_appears(engine, compose, change_address, restarts_node):
    compose.define(web={"image": IMAGE, "command": SERVER, "ports": [f"{LATE_ADDRESS}:8098:80"]})
    assert f"until it gets {LATE_ADDRESS}:8098" in compose("up -d", "SEXTANT_COMPOSE_HOST_IPS=1").err
    if restarts_node:
        engine.restart_node()
    until(lambda: fetch(engine, "127.0.0.1:28098") == "hello")
    until(lambda: f"{compose.name}-web-1 is not published at {LATE_ADDRESS}:8098" in warnings(engine))
    assert "as the machine lacks that address" in sextant(engine, "why -A").out
    change_address("add")
    until(lambda: fetch(engine, f"{LATE_ADDRESS}:8098") == "hello")
    assert compose("port web 80").lines == [f"{LATE_ADDRESS}:8098"]
    assert fetch(engine, "127.0.0.1:28098") == ""
    until(lambda: "is not published" not in warnings(engine))


def test_a_services_log_is_bounded_unless_it_says_otherwise(engine, compose):
    flood = {"image": IMAGE, "command": ["sh", "-c", "yes $(printf %01000d 0) | head -n 80000"]}
    compose.define(usual=flood, roomy=flood | {"logging": {"options": {"max-size": "1g"}}})
    compose("up -d")
    until(lambda: set(compose.states().values()) == {"exited"}, 120)
    sizes = {}
    for name, row in compose.containers().items():
        (folder,) = (engine.cluster.data_dir / "runtime/docker/containers").glob(f"{row['ID']}*")
        sizes[name] = sum(file.stat().st_size for file in folder.glob("output-v1.log*"))
    assert 40 << 20 <= sizes["usual"] <= 51 << 20
    assert sizes["roomy"] > 80_000_000


@pytest.mark.parametrize(
    "damage", [b"\0" * 100, b"2027-01-01T00:00:00.000000000Z std" + b"\0" * 200_000], ids=["zeros", "cut"]
)
def test_the_line_after_a_power_cut_is_shown(engine, damage):
    container = engine.cli(f"create {IMAGE} echo line").out.strip()
    engine.cli(f"start -a {container}")
    with (engine.cluster.data_dir / "runtime/docker/containers" / container / "output-v1.log").open("ab") as log:
        log.write(damage)
    engine.cli(f"start -a {container}")
    assert engine.cli(f"logs {container}").lines == ["line", "line"]


def test_inspect_says_that_there_is_no_such_object(engine):
    assert "no such object: nothing" in engine.cli("inspect nothing").err.lower()


def test_a_pod_reaches_a_published_port_at_its_gateway_unless_that_is_for_loopback(engine):
    assert engine.cli(f"run -d -p 18083:80 -p 127.0.0.1:18084:80 {IMAGE} sh -c '{SERVER[2]}'").code == 0
    until(lambda: fetch(engine, "127.0.0.1:18084") == "hello")
    script = "for port in 18083 18084; do wget -qO- http://10.88.0.1:$port/ 2>/dev/null || echo refused; done"
    pod = {"name": "caller", "image": IMAGE, "command": ["sh", "-c", script], "imagePullPolicy": "Never"}
    manifest = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "caller"}}
    manifest["spec"] = {"containers": [pod], "restartPolicy": "Never"}
    assert (
        engine.cluster.run([sys.executable, "-m", "sextant", "create", "-f", "-"], stdin=json.dumps(manifest)).code == 0
    )
    until(lambda: len(sextant(engine, "logs caller").lines) == 2)
    assert sextant(engine, "logs caller").lines == ["hello", "refused"]
