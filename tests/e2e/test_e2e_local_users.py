"""Every port in the table of a cluster's ports, called by its owner and by another user of the machine."""

import json
import pwd
import re
import subprocess
import sys
from dataclasses import dataclass

import pytest

from sextant._cluster.ports import LISTENERS
from tests.support.browsers import LOOPBACK_ONLY, find_chromium
from tests.support.clusters import CHECKOUT, Cluster, Kubectl, needs_kubectl, needs_node, until
from tests.support.peers import needs_peer
from tests.support.rootless import BECOME, OUTSIDE, USER, ordinary_machine, why_not_rootless

pytestmark = [
    *needs_node,
    *needs_kubectl,
    needs_peer("etcd"),
    pytest.mark.timeout(400),
    pytest.mark.skipif(bool(why_not_rootless()), reason=why_not_rootless()),
    pytest.mark.xdist_group("local-users"),
]
STRANGER = 4711
REMEDY = f"sextant up --allow-user {STRANGER}"
BRIDGE = "10.88.0.1"
TLS_PORTS = {2379, 2380, 6443, 6444, 9094, 10250, 15012, 15017}
CLOSED_PORTS = {10257, 10259, 15010, 8880, 8843}
"""Those of ``sextant run``, and of Ingresses, which are an application's."""
DATA_PATHS = {6443: "/api/v1/secrets", 6444: "/api/v1/secrets", 10250: "/pods", 7470: "/data/api/v1/secrets"}
DATA_PATHS[15012] = "/v3/discovery:clusters"
EVENT_LISTENER = {
    "apiVersion": "triggers.tekton.dev/v1beta1",
    "kind": "EventListener",
    "metadata": {"name": "hooks"},
    "spec": {"triggers": [{"template": {"ref": "run"}}]},
}


@dataclass
class Machine:
    """A cluster of ``USER``, who has started it with sudo or without root."""

    cluster: Cluster
    enter: list[str]
    has_root: bool

    def run_as(self, user, *command):
        become = ["setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups"]
        return subprocess.run([*self.enter, *become, *command], capture_output=True, text=True, cwd="/", check=False)

    def call(self, user, url, *options):
        """Return the status, which is 0 without an answer, and the whole response."""
        quiet = ["--silent", "--include", "--insecure", "--noproxy", "*", "--max-time", "30"]
        text = self.run_as(user, "curl", "--disable", *quiet, *options, url).stdout
        return int(text.split()[1]) if text else 0, text

    def addresses_of(self, port):
        listing = self.run_as(0, "ss", "-Hltn", f"sport = :{port}").stdout
        return re.findall(rf"([\d.]+):{port}\b", listing)


@pytest.fixture(scope="module", params=["root", "rootless"])
def machine(request):
    subprocess.run([sys.executable, "-m", "compileall", "-q", CHECKOUT / "src"], check=True)
    has_root = request.param == "root"
    with ordinary_machine() as (home, enter):
        caller = ["env", f"SUDO_UID={owner()}"] if has_root else [*BECOME, "env", f"HOME={home}"]
        cluster = Cluster(home, [*enter, *caller, "PYTHONDONTWRITEBYTECODE=1"])
        several_machines = ["--ha", "--advertise-address", OUTSIDE] if has_root else []
        try:
            cluster.start("--port", "6443", "--with", "registry,inference,pipelines,alertmanager", *several_machines)
            machine, kubectl = Machine(cluster, enter, has_root), Kubectl(cluster, "default")
            (home / "listener.json").write_text(json.dumps(EVENT_LISTENER))
            kubectl.ok(f"apply -f {home / 'listener.json'}")
            until(lambda: machine.addresses_of(8089))
            yield machine
        finally:
            cluster.stop()


def owner():
    return pwd.getpwnam(USER).pw_uid


def ports_that_serve(whom):
    return {port for row in LISTENERS if row.serves == whom for port in row.ports}


def urls_of(machine, port):
    scheme = "https" if port in TLS_PORTS else "http"
    return [f"{scheme}://{address}:{port}{DATA_PATHS.get(port, '/')}" for address in machine.addresses_of(port)]


def test_the_table_has_every_port_and_few_are_open_to_everybody(machine):
    listening = {int(port) for port in re.findall(r":(\d+) +\S+:\*", machine.run_as(0, "ss", "-Hltn").stdout)}
    in_table = {port for row in LISTENERS if "TCP" in row.protocols for port in row.ports}
    of_several_machines = {2379, 2380, 2381, 6444, 9094}
    unopened = CLOSED_PORTS if machine.has_root else {*CLOSED_PORTS, *of_several_machines, 53}
    assert {port for port in listening if port < 32768} == in_table - unopened
    assert ports_that_serve("everybody") == {53, 8472, 8843, 8880}


def test_a_port_without_a_login_serves_only_the_owner(machine):
    urls = [url for port in sorted(ports_that_serve("allowed users")) for url in urls_of(machine, port)]
    assert len(urls) >= 13
    for url in urls:
        if re.search(rf"{BRIDGE}:80(08|33)", url):  # only pods are served here
            assert machine.call(STRANGER, url)[0] == 0, url
            continue
        for user in (0, owner()):
            status, text = machine.call(user, url)
            assert status not in (0, 403, 502), f"{url}: {text}"
        status, text = machine.call(STRANGER, url)
        assert (status, REMEDY in text) == (403, True), f"{url}: {text}"


def test_a_port_with_a_login_gives_another_user_nothing(machine):
    urls = [url for port in sorted(ports_that_serve("credentials")) for url in urls_of(machine, port)]
    assert len(urls) >= 4
    for url in urls:
        poll = ["--data", '{"node": {"id": "sidecar~10.88.0.9~a.default~default.svc.cluster.local"}}']
        status, text = machine.call(STRANGER, url, *(poll if ":15012" in url else []))
        assert status in (0, 401, 403), f"{url}: {text}"
        assert REMEDY not in text, url


def test_a_grpc_client_is_told_the_remedy(machine):
    url = "http://127.0.0.1:4317/opentelemetry.proto.collector.logs.v1.LogsService/Export"
    options = ["--http2-prior-knowledge", "--header", "content-type: application/grpc", "--request", "POST"]
    text = machine.call(STRANGER, url, *options)[1]
    assert "grpc-status: 7" in text
    assert REMEDY in text


def test_each_address_of_the_collector_knows_local_users_and_pages(machine):
    service = Kubectl(machine.cluster, "kube-system").ok("get service otel-collector -o jsonpath={.spec.clusterIP}")
    empty_export = ["--header", "content-type: application/json", "--data", "{}"]
    rebound = ["--header", "Host: evil.example:4318", "--header", "Origin: http://evil.example:4318"]
    for address in ("127.0.0.1", BRIDGE, service) if machine.has_root else ("127.0.0.1",):
        url = f"http://{address}:4318/v1/logs"
        until(lambda url=url: machine.call(owner(), url, *empty_export)[0] == 200)
        assert REMEDY in machine.call(STRANGER, url, *empty_export)[1]
        assert machine.call(owner(), url, *empty_export, *rebound)[0] == 403


def test_alertmanager_serves_no_other_site(machine):
    url = "http://127.0.0.1:9093/api/v2/silences"
    assert machine.call(owner(), url)[0] == 200
    assert machine.call(owner(), url, "--header", "Origin: http://evil.example")[0] == 403
    assert "access-control" not in machine.call(owner(), url, "--header", "Origin: http://localhost:3000")[1].lower()


def test_the_clusters_own_scrapes_are_served(machine):
    def healthy_jobs():
        body = machine.call(0, "http://127.0.0.1:9090/api/v1/targets")[1].partition("\n\n")[2]
        return {one["labels"]["job"] for one in json.loads(body)["data"]["activeTargets"] if one["health"] == "up"}

    expected = {"prometheus", "alertmanager", *(["etcd"] if machine.has_root else [])}
    until(lambda: expected <= healthy_jobs())


def test_the_owners_browser_opens_every_page(machine):
    home = machine.cluster.root
    flags = ["--headless", "--no-sandbox", "--disable-gpu", LOOPBACK_ONLY, f"--user-data-dir={home}/browser"]
    for port in (7470, 9090, 16686, 15014, 8008):
        url = f"http://127.0.0.1:{port}/"
        page = machine.run_as(owner(), "env", f"HOME={home}", find_chromium(), *flags, "--dump-dom", url).stdout
        assert "<main" in page, f"{url}: {page}"


def test_a_system_that_lends_its_port_still_serves_only_the_owner(machine):
    folder = machine.cluster.root / "shop"
    folder.mkdir()
    (folder / "compose.yaml").write_text(
        "services: {web: {image: sextant.local/hello:1, ports: ['127.0.0.1:9090:8080']}}"
    )
    archive = folder / "hello.tar"
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", archive], check=True)
    assert machine.cluster.sextant("image load", str(archive)).code == 0
    compose = [sys.executable, "-m", "sextant", "compose", "--project-directory", str(folder)]
    environment = {"SEXTANT_DATA_DIR": str(machine.cluster.data_dir)}
    try:
        started = machine.cluster.run([*compose, "up", "--detach"], env=environment)
        (spare,) = re.findall(r"whose server is at (\S+) meanwhile", started.err) or [started.err]
        until(lambda: machine.call(STRANGER, "http://127.0.0.1:9090/")[0] == 200)  # the application
        assert machine.call(owner(), f"http://{spare}/-/ready")[0] == 200
        assert REMEDY in machine.call(STRANGER, f"http://{spare}/-/ready")[1]
    finally:
        machine.cluster.run([*compose, "down", "--timeout", "0"], env=environment)


def test_the_owner_names_further_users_and_removes_them(machine):
    url = "http://127.0.0.1:9090/-/ready"
    assert str(STRANGER) in machine.cluster.sextant("up", "--detach", "--allow-user", str(STRANGER)).err
    assert machine.call(STRANGER, url)[0] == 200
    machine.cluster.start("--allow-user", "")
    assert machine.call(STRANGER, url)[0] == 403
    assert machine.call(owner(), url)[0] == 200
    assert "no such user" in machine.cluster.sextant("up", "--detach", "--allow-user", "nobody-here").err
