"""Engines for tests, each on a host of its own: network and mount namespaces, an empty ``/run`` and no route out.

On that host, port 5000 is a registry. It is the engine's mirror of Docker Hub, and has the stand-ins of ``images``.
"""

import contextlib
import json
import os
import shlex
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.clusters import CHECKOUT, Cluster, Result, until
from tests.support.docker.client import Client
from tests.support.docker.images import IMAGE, fill_registry, write
from tests.support.peers import PEERS, peer
from tests.support.rootless import BECOME, OUTSIDE, USER, preparation, why_not_rootless

# These are not on PATH, where Sextant's builder and its `docker` link would find them in every test.
DOCKER = PEERS / "docker/usr/bin/docker"
DOCKERD = PEERS / "docker/usr/sbin/dockerd"
MIRROR = f"{OUTSIDE}:5000"
ROOTS_PREPARATION = f"ip link set lo up; ip address add {OUTSIDE}/32 dev lo; echo ready; exec sleep infinity"
# Nothing listens at the name server's address, so the lookup of an outside name fails at once.
ISOLATION = """
resolver=$(readlink -m /etc/resolv.conf)
mount -t tmpfs -o size=256m,mode=755 none /run
[ -e "$resolver" ] || install -D /dev/null "$resolver"
echo nameserver {address} >/run/resolv.test
mount --bind /run/resolv.test "$resolver"
echo 0 >/proc/sys/net/ipv4/icmp_ratemask
mount --make-rshared /
"""


def installed(program: Path) -> str:
    return str(program) if program.exists() else pytest.skip("dockerd is not installed")


class Engine(Client):
    """The engine in the folder ``root``. ``cluster`` runs programs on its host, also if the engine is Docker's."""

    def __init__(self, root: Path) -> None:
        super().__init__(root / "data/run/docker.sock")
        holder = (root / "host.pid").read_text()
        self.network_namespace = Path(f"/proc/{holder}/ns/net")
        prefix = ["nsenter", f"--target={holder}", "--net", "--mount"]
        if root.owner() == USER:
            prefix += [*BECOME, "env", f"HOME={root}", "PYTHONDONTWRITEBYTECODE=1"]
        prefix += ["env", f"--chdir={CHECKOUT}"]
        prefix += [f"--unset={name}" for name in os.environ if name.lower().endswith("_proxy")]
        self.cluster = Cluster(root, prefix)
        self.variables = {"DOCKER_HOST": f"unix://{self.socket}", "DOCKER_CONFIG": str(root / "client")}

    def cli(self, line: str, stdin: str = "") -> Result:
        """Run Docker's own client."""
        return self.cluster.run([installed(DOCKER), *shlex.split(line)], stdin=stdin, env=self.variables)

    def answers(self) -> bool:
        try:
            return self.request("GET", "/_ping").status == 200
        except ConnectionError, FileNotFoundError:
            return False

    def pull_first_image(self) -> None:
        until(self.answers, what="the engine answers")
        self.ok("POST", "/images/create", fromImage=IMAGE)

    def restart_node(self) -> None:
        """Kill the process of Sextant's engine, and wait for the one that the supervisor starts."""
        process = self.cluster.pid_of("node")
        os.kill(process, signal.SIGKILL)
        until(lambda: not Path(f"/proc/{process}").exists())
        until(self.answers, 120, "the engine answers again")


@contextlib.contextmanager
def serving(command: list[str], log: Path, ready: str) -> Iterator[subprocess.Popen]:
    """Run a program, from when its log says ``ready``."""
    with log.open("w") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        try:
            until(lambda: ready in log.read_text() or process.poll() is not None, what=f"{ready!r} in {log}")
            assert process.poll() is None, log.read_text()
            yield process
        finally:
            process.terminate()


@contextlib.contextmanager
def host(root: Path, *, is_rootless: bool = False) -> Iterator[Engine]:
    """Make a host with its registry, for an engine that is yet to start."""
    fill_registry(root / "registry")
    storage = {"filesystem": {"rootdirectory": str(root / "registry")}}
    (root / "registry.yaml").write_text(json.dumps({"version": "0.1", "storage": storage, "http": {"addr": ":5000"}}))
    registry = [peer("docker-registry"), "serve", str(root / "registry.yaml")]
    script = preparation(root) if is_rootless else ROOTS_PREPARATION
    with serving(["unshare", "--net", "--mount", "sh", "-ec", script], root / "host.log", "ready\n") as holder:
        (root / "host.pid").write_text(str(holder.pid))
        as_root = Engine(root).cluster.prefix
        subprocess.run([*as_root, "sh", "-ec", ISOLATION.format(address=OUTSIDE)], check=True)
        if is_rootless:
            shutil.chown(root, USER, USER)
        with serving([*as_root, *registry], root / "registry.log", "listening on"):
            yield Engine(root)


@contextlib.contextmanager
def sextant_on(
    engine: Engine, systems: str = "control-plane,node", more_programs: Path | None = None
) -> Iterator[None]:
    cluster = engine.cluster
    cluster.data_dir.mkdir(mode=0o700)
    write(cluster.data_dir / "certs.d/docker.io/hosts.toml", f'server = "http://{MIRROR}"\n'.encode())
    subprocess.run(["chown", "-R", f"--reference={cluster.root}", cluster.data_dir], check=True)
    path = [os.environ["PATH"], *([str(more_programs)] if more_programs else [])]
    if cluster.root.owner() != USER:  # it gets Docker's init program, and the engine without root does without
        programs = cluster.root / "init"
        programs.mkdir()
        (programs / "docker-init").symlink_to(DOCKER.with_name("docker-init"))
        path.append(str(programs))
    cluster.prefix += ["env", f"PATH={':'.join(path)}"]
    try:
        cluster.start("--only", systems, "--node-name", "node-1")
        yield
    finally:
        cluster.stop()


@contextlib.contextmanager
def docker_on(engine: Engine) -> Iterator[None]:
    root = engine.cluster.root
    engine.socket.parent.mkdir(parents=True)
    settings = {
        "hosts": [engine.variables["DOCKER_HOST"]],
        "data-root": str(engine.cluster.data_dir),
        "registry-mirrors": [f"http://{MIRROR}"],
        "insecure-registries": [MIRROR],
    }
    (root / "daemon.json").write_text(json.dumps(settings))
    path = f"PATH={DOCKER.parent}:{DOCKERD.parent}:{os.environ['PATH']}:/usr/sbin:/sbin"
    command = [*engine.cluster.prefix, path, installed(DOCKERD), "--config-file", str(root / "daemon.json")]
    with serving(command, root / "dockerd.log", "API listen on"):
        yield


@contextlib.contextmanager
def running(start, *, is_rootless: bool = False) -> Iterator[Engine]:
    with (
        tempfile.TemporaryDirectory(prefix="engine-") as root,
        host(Path(root), is_rootless=is_rootless) as engine,
        start(engine),
    ):
        engine.pull_first_image()
        yield engine


def our_engine() -> contextlib.AbstractContextManager[Engine]:
    return running(sextant_on)


def rootless_engine() -> contextlib.AbstractContextManager[Engine]:
    return running(sextant_on, is_rootless=True)


def real_engine() -> contextlib.AbstractContextManager[Engine]:
    return running(docker_on)


@pytest.fixture(scope="module")
def docker(group_resources) -> Engine:
    """Sextant's engine, with ``IMAGE``."""
    return group_resources.enter(our_engine)


@pytest.fixture(scope="module")
def rootless_docker(group_resources) -> Engine:
    """Sextant's engine of an ordinary user, with ``IMAGE``."""
    if reason := why_not_rootless():
        pytest.skip(reason)
    return group_resources.enter(rootless_engine)


@pytest.fixture(scope="module")
def real_docker(group_resources) -> Engine:
    """Docker's engine, with ``IMAGE``."""
    return group_resources.enter(real_engine)
