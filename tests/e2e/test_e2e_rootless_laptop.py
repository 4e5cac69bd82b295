"""A rootless node on a laptop: a proxy on loopback, a shell's limit of open files, and a network that changes."""

import re
import resource
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.settings import lock_holder
from tests.e2e.test_e2e_rootless import BECOME, machine, why_not_rootless  # noqa: F401 - a fixture
from tests.support.clusters import CHECKOUT, Cluster, until
from tests.support.hosts import listening

pytestmark = [
    pytest.mark.long,
    pytest.mark.root,
    pytest.mark.xdist_group("rootless-laptop"),
    pytest.mark.timeout(400),
    pytest.mark.skipif(bool(why_not_rootless()), reason=why_not_rootless()),
]
PROXY_PORT = 3128


def as_root(prefix: list[str], script: str) -> None:
    subprocess.run([*prefix[: prefix.index(BECOME[0])], "sh", "-ec", script], check=True)


@pytest.fixture(scope="module")
def cluster(machine, tmp_path_factory):  # noqa: F811
    """A cluster whose machine has its own copy of /etc."""
    home, prefix = machine
    etc = tmp_path_factory.mktemp("machine") / "etc"
    as_root(prefix, f"cp -a /etc {etc}; mount --bind {etc} /etc")
    proxy = [f"HTTPS_PROXY=http://localhost:{PROXY_PORT}", "HTTP_PROXY=", "http_proxy="]
    cluster = Cluster(home, [*prefix, *proxy, "prlimit", "--nofile=1024:"])
    try:
        cluster.start("--only", "node")
        yield cluster
    finally:
        cluster.stop()


def apply_pod(cluster: Cluster, name: str, container: str) -> None:
    spec = f"{{restartPolicy: Never, containers: [{{name: main, {container}}}]}}"
    file = cluster.root / "pod.yaml"
    file.write_text(f"{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {spec}}}")
    applied = cluster.run([sys.executable, "-m", "sextant", "apply", "-f", str(file)])
    assert applied.code == 0, applied.err


def test_pulls_reach_a_proxy_on_loopback(cluster, machine):  # noqa: F811
    network = Path("/proc", machine[1][1].removeprefix("--target="), "ns/net")
    with listening(network, PROXY_PORT) as proxy:
        proxy.settimeout(100)
        apply_pod(cluster, "pulled", "image: registry.test/app")
        with proxy.accept()[0] as connection:
            assert connection.recv(25, socket.MSG_WAITALL) == b"CONNECT registry.test:443"
        report = cluster.sextant("doctor", timeout=100)
        assert re.search("saved HTTPS_PROXY +ok", report.out), report
        assert re.search("pod network +ok +tried", report.out), report


def test_the_doctor_calls_the_proxy_from_the_node(cluster, machine):  # noqa: F811
    network = Path("/proc", machine[1][1].removeprefix("--target="), "ns/net")
    saved = cluster.data_dir / "outbound.json"
    saved.write_text(saved.read_text().replace(str(PROXY_PORT), "3129"))
    with listening(network, 3129):
        assert re.search("cannot be reached: .*from the rootless node", cluster.sextant("doctor", timeout=100).out)


def test_containers_do_not_inherit_the_shells_limit_of_open_files(cluster):
    archive = cluster.root / "hello.tar"
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", archive], check=True)
    assert cluster.sextant("image load", str(archive)).code == 0
    apply_pod(cluster, "limit", "image: 'sextant.local/hello:1', command: [sh, -c, ulimit -n]")
    limit = until(lambda: cluster.run([sys.executable, "-m", "sextant", "logs", "limit"]).out, 100)
    assert int(limit) == min(resource.getrlimit(resource.RLIMIT_NOFILE)[1], 1 << 20)


@pytest.mark.parametrize("replace", ["mv next.conf resolv.conf", "ln -sf next.conf resolv.conf"])
def test_the_node_keeps_its_resolver(cluster, machine, replace):  # noqa: F811
    inside = Path(f"/proc/{lock_holder(Layout(cluster.data_dir).keeper_lock)}/root/etc/resolv.conf")
    as_root(machine[1], f"cd /etc; echo nameserver 127.0.0.53 >next.conf; {replace}")
    until(lambda: inside.read_text() == "nameserver 10.0.2.3\n")
