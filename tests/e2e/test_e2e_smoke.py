"""Smoke tests: one use of each program, started as a user starts it. They need neither root nor a peer."""

import contextlib
import json
import shlex
import subprocess
import sys
import urllib.request

import pytest

from sextant._tools.testkit.ports import free_port
from tests.support import metrics_servers
from tests.support.clusters import until

pytestmark = pytest.mark.quick

SEXTANT = [sys.executable, "-m", "sextant"]
DEPLOYMENT = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: web:1
"""


@contextlib.contextmanager
def running(*arguments):
    with subprocess.Popen([*SEXTANT, "run", *arguments]) as process:
        try:
            yield
        finally:
            process.kill()


def post(url, document):
    """Return the reply of a server, as soon as it listens."""
    request = urllib.request.Request(url, json.dumps(document).encode(), {"Content-Type": "application/json"})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def attempt():
        with contextlib.suppress(OSError), opener.open(request, timeout=30) as reply:
            return reply.read()

    return json.loads(until(attempt, what=url))


def in_test_cluster(folder, manifest, command):
    """Run a command of Sextant under ``sextant test``, a minute after the manifest was applied."""
    (folder / "app.yaml").write_text(manifest)
    script = f"{shlex.join(SEXTANT)} test advance 1m && {shlex.join(SEXTANT)} {command}"
    arguments = ["test", "--nodes", "1", "-f", "app.yaml", "--", "sh", "-c", script]
    return subprocess.run([*SEXTANT, *arguments], cwd=folder, capture_output=True, text=True, check=False)


def test_the_store_keeps_a_key_through_a_kill(tmp_path):
    url = f"http://127.0.0.1:{free_port()}"
    etcd = ["etcd", f"--data-dir={tmp_path}/data", f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
    with running(*etcd):
        post(f"{url}/v3/kv/put", {"key": "YQ==", "value": "Yg=="})
    with running(*etcd):
        assert post(f"{url}/v3/kv/range", {"key": "YQ=="})["kvs"][0]["value"] == "Yg=="


def test_a_scraped_sample_is_queried(tmp_path):
    with metrics_servers.exposing(lambda _path: (metrics_servers.TEXT, [b"orders 21\n"])) as target:
        config = {"scrape_configs": [metrics_servers.job("shop", target, scrape_interval="1s")]}
        with metrics_servers.server(metrics_servers.OURS, tmp_path / "data", config) as server:
            (sample,) = until(lambda: server.query("sum by (job) (orders) * 2"))
    assert (sample["metric"], sample["value"][1]) == ({"job": "shop"}, "42")


def test_the_collector_exports_what_it_receives(tmp_path):
    address = f"127.0.0.1:{free_port()}"
    exported = tmp_path / "logs.json"
    pipeline = {"receivers": ["otlp"], "exporters": ["file"]}
    config = {
        "receivers": {"otlp": {"protocols": {"http": {"endpoint": address}}}},
        "exporters": {"file": {"path": str(exported)}},
        "service": {"telemetry": {"metrics": {"level": "none"}}, "pipelines": {"logs": pipeline}},
    }
    (tmp_path / "collector.yaml").write_text(json.dumps(config))
    body = {"stringValue": "order placed"}
    with running("otelcol", f"--config={tmp_path}/collector.yaml"):
        post(f"http://{address}/v1/logs", {"resourceLogs": [{"scopeLogs": [{"logRecords": [{"body": body}]}]}]})
        logs = json.loads(until(exported.read_text))
    assert logs["resourceLogs"][0]["scopeLogs"][0]["logRecords"][0]["body"] == body


def test_a_deployment_gets_its_pods_under_sextant_test(tmp_path):
    done = in_test_cluster(tmp_path, DEPLOYMENT, "get pods -o json")
    assert done.returncode == 0, done.stderr
    pods = json.loads(done.stdout)["items"]
    assert [(pod["spec"]["nodeName"], pod["status"]["phase"]) for pod in pods] == [("node-1", "Running")] * 2


def test_plan_names_what_a_drain_would_stop(tmp_path):
    done = in_test_cluster(tmp_path, DEPLOYMENT, "plan --drain node-1")
    assert done.returncode == 1, done.stderr
    assert "! deployment/web in default: cannot be scheduled" in done.stdout
    assert "! restarts 2 pods with DOWNTIME" in done.stdout


def test_why_names_a_missing_secret(tmp_path):
    done = in_test_cluster(tmp_path, DEPLOYMENT + "        envFrom: [{secretRef: {name: db}}]\n", "why")
    assert done.returncode == 1, done.stderr
    assert "Secret db does not exist in namespace default" in done.stdout
