"""An operator's chart is upgraded and rolled back in real pods while a client writes, on Sextant and on Kubernetes."""

import compileall
import contextlib
import py_compile
import shutil
import sys
from collections import Counter
from pathlib import Path

import pytest

import sextant
from sextant._tools.dev.scaffold import client_wheel, pins
from tests.support.clusters import Cluster, Kubectl, Lines, needs_kubectl, needs_node, network_namespace, until
from tests.support.disks_operator import app, writer
from tests.support.original_control_plane import ORIGINALS, original_control_plane
from tests.support.peers import needs_peer

pytestmark = [*needs_node, *needs_kubectl, needs_peer("helm"), pytest.mark.long, pytest.mark.timeout(1200)]

IMAGE = "sextant.local/disks:1"


@contextlib.contextmanager
def own_control_plane(cluster):
    try:
        cluster.start("--only", "node", "--port", "6443", "--node-name", "node-1")
        yield
    finally:
        cluster.stop()


@pytest.fixture(
    params=[
        pytest.param(own_control_plane, id="sextant"),
        pytest.param(original_control_plane, id="kubernetes", marks=needs_peer(*ORIGINALS)),
    ]
)
def cluster(request, tmp_path):
    with network_namespace() as prefix, request.param(found := Cluster(tmp_path, prefix)):
        yield found


def build_image(cluster):
    """Build the image of all releases, from the small distribution."""
    folder = cluster.root / "image"
    for path, data in client_wheel.contents(Path(sextant.__file__).parent).items():
        (folder / path).parent.mkdir(parents=True, exist_ok=True)
        (folder / path).write_bytes(data)
    shutil.copy(app.__file__, folder)
    compileall.compile_dir(folder, quiet=1, invalidation_mode=py_compile.PycInvalidationMode.UNCHECKED_HASH)
    libraries = [pin.partition("=")[0] for pin in pins.installed_versions(client_wheel.REQUIREMENTS)]
    (folder / "image.yaml").write_text(
        f"host: {{python: {libraries}}}\nfiles: [{{from: ., to: /app}}]\nentrypoint: [python3, /app/app.py]\n"
    )
    built = cluster.sextant("image build", "--load", "-t", IMAGE, str(folder), timeout=300)
    assert built.code == 0, built.err


def write_chart(cluster, number):
    chart = cluster.root / f"chart-{number}"
    app.release(number).main(["manifests", "--image", IMAGE, f"--env=RELEASE={number}", f"--chart={chart}"])
    return str(chart)


def test_no_write_fails_through_upgrades_and_rollbacks(cluster):
    kubectl, system = Kubectl(cluster, "default"), Kubectl(cluster, "system")
    build_image(cluster)
    charts = [write_chart(cluster, number) for number in range(3)]

    def helm(*arguments):
        done = cluster.run(["helm", *arguments, "-n", "system", "--wait", "--timeout=150s"], timeout=200)
        assert done.code == 0, done.err + system("logs deploy/disks").out + system("describe pods").out

    def webhooks():
        found = kubectl.get("validatingwebhookconfigurations,mutatingwebhookconfigurations")["items"]
        return {entry["name"].partition(".")[0] for one in found for entry in one["webhooks"]}

    def runs(number, versions, names):
        def state():
            served = " ".join(sorted(kubectl.path("crd disks.example.com", "{.spec.versions[*].name}").split()))
            reconciled = kubectl("get disks.v1.example.com old -o jsonpath={.status.release}").out
            return len(system.get("pods")["items"]), served, webhooks(), reconciled

        until(lambda: state() == (2, versions, names, str(number)), 120, what=f"release {number} runs")
        written = len(lines.seen)
        until(lambda: len(lines.seen) > written + 20)

    def outcomes(subject):
        return Counter(line.strip().partition(" ")[2] for line in lines.seen if line.startswith(f"{subject} "))

    kubectl.ok("create namespace system")
    kubectl.ok("label namespace system pod-security.kubernetes.io/enforce=restricted")
    helm("install", "disks", charts[0])
    with cluster.running([sys.executable, writer.__file__]) as process:
        lines = Lines(process)
        runs(0, "v1", set())
        helm("upgrade", "disks", charts[2])
        runs(2, "v1 v2", {"limit", "round-up", "no-zero", "stamp"})
        helm("rollback", "disks", "1")
        runs(0, "v1", set())
        helm("upgrade", "disks", charts[1])
        runs(1, "v1", {"limit", "round-up"})
        unchecked = outcomes("huge")["ok"]
        helm("upgrade", "disks", charts[2])
        runs(2, "v1 v2", {"limit", "round-up", "no-zero", "stamp"})
        assert kubectl.path("configmap settings", "{.data.stamp}") == "2"
        helm("rollback", "disks")
        runs(1, "v1", {"limit", "round-up"})
        assert process.poll() is None, process.stderr.read()
    expected = {"old ok", "settings ok", "huge ok", "huge refused", "new ok", "new refused"}
    assert set(map(str.strip, lines.seen)) == expected, Counter(lines.seen)
    assert outcomes("huge")["ok"] == unchecked, "a webhook that both releases have was not in force"
    until(lambda: kubectl.path("disks.v1.example.com new", "{.status.release}") == "1")
    kubectl.apply(
        "{apiVersion: example.com/v1, kind: Disk, metadata: {name: new}, spec: {size: 2}}",
        "--server-side",
        "--force-conflicts",
    )

    helm("uninstall", "disks")
    until(lambda: not webhooks())
    assert {disk["metadata"]["name"] for disk in kubectl.get("disks")["items"]} == {"old", "new", "huge"}
    helm("install", "disks", charts[0])
