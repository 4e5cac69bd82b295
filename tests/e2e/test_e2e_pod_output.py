"""Pods' output in a cluster of two nodes whose ``telemetry.yaml`` was edited, and a collector under faults."""

import asyncio
import contextlib
import json
import subprocess
import sys
from pathlib import Path

import pytest

from sextant._cluster.defaults.config_files import telemetry_configuration
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._tools.simulation.cluster import Cluster as ApiOnly
from sextant._tools.simulation.cluster import ClusterOptions
from tests.support.clusters import CHECKOUT, Cluster, Kubectl, needs_kubectl, needs_node, network_namespace, until
from tests.support.pod_output import cri_lines
from tests.support.waits import becomes

pytestmark = [*needs_kubectl, *needs_node, pytest.mark.long, pytest.mark.timeout(400)]

POD = """
apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  nodeName: {node}
  restartPolicy: Never
  containers:
    - {{name: app, image: "sextant.local/hello:1", command: [sh, -c, "echo ERROR from {name}; echo '  more'"]}}
"""


def test_the_output_of_deleted_pods_of_every_node_is_kept(tmp_path):
    layout = Layout(tmp_path / "data").create()
    save_settings(layout, ClusterSettings())
    file = telemetry_configuration(layout)
    file.write_text(edited := file.read_text().replace("max_size_mib: 256", "max_size_mib: 64"))
    layout.cluster_file.unlink()
    with network_namespace() as prefix:
        cluster = Cluster(tmp_path, prefix)
        try:
            cluster.start("--only", "node,telemetry", "--port", "6443", "--node-name", "node", "--nodes", "2")
            subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
            assert cluster.sextant("image load", str(tmp_path / "hello.tar"), timeout=100).code == 0
            kubectl = Kubectl(cluster, "default")
            kubectl.ok("wait --for=create serviceaccount/default --timeout=30s")
            for name, node in (("first", "node"), ("second", "node-2")):
                kubectl.apply(POD.format(name=name, node=node))
                kubectl.ok(f"wait pod/{name} --for=jsonpath={{.status.phase}}=Succeeded --timeout=90s", timeout=100)
                kubectl.ok(f"delete pod {name}")
                command = [sys.executable, "-m", "sextant", "logs", name]
                assert until(lambda command=command: cluster.run(command).out) == f"ERROR from {name}\n  more\n"
            records = kubectl.ok_json("get --raw /telemetry/v1/logs?query=level:error")["logs"]
            assert [record["resource"]["k8s.node.name"] for record in records] == ["node-2", "node"]
            assert "Forbidden" in kubectl.fails("get --raw /telemetry/v1/logs --as=nobody")
            assert cluster.run(["curl", "-s", "http://127.0.0.1:16686/api/v1/logs"]).json == {"logs": []}
            until(lambda: not list(layout.root.glob("**/logs/pods/*")))
            assert file.read_text() == edited
        finally:
            cluster.stop()


@contextlib.contextmanager
def small_disk(directory):
    """Yield the command prefix of a mount namespace with 8 MiB at ``directory``, and the path that leads there."""
    script = 'mount -t tmpfs -o size=8m none "$0" && echo ready && exec sleep infinity'
    with subprocess.Popen(["unshare", "--mount", "sh", "-c", script, directory], stdout=subprocess.PIPE) as holder:
        try:
            assert holder.stdout.readline() == b"ready\n"
            yield ["nsenter", f"--mount=/proc/{holder.pid}/ns/mnt"], Path(f"/proc/{holder.pid}/root{directory}")
        finally:
            holder.kill()


class Collector:
    """A collector's process with one pod, whose lines are numbers."""

    def __init__(self, directory, kubeconfig, prefix=()):
        self.directory, self.prefix, self.written = directory, prefix, 0
        self.log = directory / "pods" / "shop_web_1" / "app" / "0.log"
        self.log.parent.mkdir(parents=True)
        store, socket = str(directory / "store"), str(directory / "socket")
        receiver = {"auth_type": "kubeConfig", "kube_config_path": str(kubeconfig), "directory": store}
        config = {
            "receivers": {"pod_logs": receiver | {"log_directories": [f"{directory}/pods"]}},
            "exporters": {"explorer": {"directory": store, "endpoint": "127.0.0.1:0", "private_socket": socket}},
            "service": {
                "telemetry": {"metrics": {"level": "none"}},
                "pipelines": {"logs": {"receivers": ["pod_logs"], "exporters": ["explorer"]}},
            },
        }
        (directory / "config.json").write_text(json.dumps(config))

    @contextlib.asynccontextmanager
    async def running(self):
        """Run the process, and kill it at the end."""
        command = [
            *self.prefix,
            sys.executable,
            "-m",
            "sextant",
            "run",
            "otelcol",
            f"--config={self.directory}/config.json",
        ]
        with (self.directory / "collector.log").open("ab") as log:
            process = await asyncio.create_subprocess_exec(*command, stderr=log)
        try:
            yield
            assert process.returncode is None
        finally:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await process.wait()

    def write(self, count):
        with self.log.open("ab") as file:
            file.write(cri_lines("\n".join(f"{self.written + n} {'x' * 90}" for n in range(count)), age=0))
        self.written += count

    async def stored(self):
        client, numbers, after = HttpClient(f"unix://{self.directory}/socket"), [], "0-0"
        with contextlib.suppress(TransportError):  # it is starting
            while after:
                reply = await client.request("POST", f"/api/v1/output?stream=1&limit=1000&after={after}", body=b"null")
                page = json.loads(reply.body)
                numbers += [int(body.split()[0]) for _, body in page["lines"]]
                after = page["next"]
        await client.close()
        return numbers

    async def catch_up(self):
        async def is_complete():
            return self.written - 1 in await self.stored()

        await becomes(is_complete, seconds=120, pause=1)
        return await self.stored()


@pytest.fixture
async def kubeconfig():
    async with ApiOnly(ClusterOptions(controllers=(), scheduler=False, listen=True)) as cluster:
        yield cluster.kubeconfig


async def test_bursts_of_twenty_thousand_lines_and_a_kill(tmp_path, kubeconfig):
    async def has_begun():
        return len(await collector.stored()) > 20_000

    collector = Collector(tmp_path, kubeconfig)
    async with collector.running():
        collector.write(20_000)
        assert await collector.catch_up() == list(range(20_000))
        collector.write(40_000)
        await becomes(has_begun, seconds=120, pause=0.2)
    collector.write(10)
    async with collector.running():
        numbers = await collector.catch_up()
    assert set(numbers) == set(range(collector.written))
    assert numbers.count(0) == 1


async def test_a_full_disk_delays_lines_but_loses_none(tmp_path, kubeconfig):
    (tmp_path / "store").mkdir()
    with small_disk(tmp_path / "store") as (prefix, disk):
        collector = Collector(tmp_path, kubeconfig, prefix)
        async with collector.running():
            collector.write(100)
            await collector.catch_up()
            with pytest.raises(OSError, match="No space left"):
                (disk / "filler").write_bytes(bytes(9 << 20))
            collector.write(3000)
            await becomes(lambda: "output is not being stored" in (tmp_path / "collector.log").read_text(), seconds=120)
            assert await collector.stored() == list(range(100))
            (disk / "filler").unlink()
            assert await collector.catch_up() == list(range(3100))
            collector.write(30_000)
            assert len(await collector.catch_up()) < 10_000  # it leaves the rest of the disk to others
