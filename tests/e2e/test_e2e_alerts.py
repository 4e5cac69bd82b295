"""Alerts reach a person: the real Alertmanager, between a cluster and a mock mail server and webhook."""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from playwright.async_api import expect

from sextant._cluster.confinement.sandbox import is_confined
from sextant._cluster.ha.alertmanager_gossip import PEER_TIMEOUT_SECONDS
from sextant._cluster.layout import Layout
from sextant._cluster.supervision.process_status import Phase, load_states
from sextant._shared.foundation.files.atomic import write_atomic
from tests.support.alert_destinations import COMMAND, HTTP_PORT, SMTP_PORT, needs_alertmanager, received
from tests.support.browsers import page_in_network, require_sound
from tests.support.clusters import (
    CHECKOUT,
    IMAGE,
    Cluster,
    Kubectl,
    needs_kubectl,
    needs_node,
    network_namespace,
    until,
)
from tests.support.demos import assert_shown
from tests.support.ha_cluster import SEXTANT, HaCluster

pytestmark = [*needs_kubectl, *needs_node, needs_alertmanager, pytest.mark.long, pytest.mark.timeout(900)]

WEBHOOK = f"http://127.0.0.1:{HTTP_PORT}"
SHOP = f"""
apiVersion: apps/v1
kind: Deployment
metadata: {{name: shop}}
spec:
  selector: {{matchLabels: {{app: shop}}}}
  template:
    metadata: {{labels: {{app: shop}}}}
    spec:
      containers:
        - name: shop
          image: {IMAGE}
          command: [sh, -c, "touch /state/serving; exec sleep 9999"]
          readinessProbe: {{exec: {{command: [ls, /state/serving]}}, periodSeconds: 1}}
          volumeMounts: [{{name: state, mountPath: /state}}]
      volumes: [{{name: state, emptyDir: {{}}}}]
"""


def with_examples_filled_in(default: str, password_file: Path) -> str:
    """Return the default configuration with its three examples uncommented and aimed at the mocks."""
    text = re.sub(r"(?m)^    # ", "    ", default).replace("group_wait: 30s", "group_wait: 1s")
    text = text.replace("smtp.example.com:587", f"127.0.0.1:{SMTP_PORT}\n        require_tls: false")
    text = text.replace("auth_password: PASSWORD", f"auth_password_file: {password_file}")
    text = re.sub(r"https://hooks\.slack\.com\S+", f"{WEBHOOK}/slack", text)
    secret = f"\n        http_config: {{authorization: {{credentials_file: {password_file}}}}}"
    return text.replace("https://example.com/alerts", f"{WEBHOOK}/hook{secret}")


def hasten(layout: Layout) -> None:
    """Edit the cluster's rules as a user may, so that none waits for minutes."""
    file = layout.root / "metrics/cluster-alerts.yaml"
    file.write_text(re.sub(r"for: \d+m", "for: 15s", file.read_text()))


def query(machine, expression: str) -> list[dict[str, str]]:
    command = ["curl", "-s", "--noproxy", "*", "127.0.0.1:9090/api/v1/query", "--data-urlencode", f"query={expression}"]
    done = machine.run(command) if isinstance(machine, Cluster) else machine.run(*command)
    return [series["metric"] for series in done.json["data"]["result"]]


def state_of(cluster: Cluster):
    return next(state for state in load_states(Layout(cluster.data_dir).parts_file) if state.name == "alertmanager")


@pytest.fixture
def cluster(tmp_path):
    with network_namespace() as prefix:
        cluster = Cluster(tmp_path, prefix)
        with cluster.running([*COMMAND, str(tmp_path / "messages")]):
            try:
                yield cluster
            finally:
                cluster.stop()


async def test_a_stopped_workload_is_reported_by_mail_and_to_a_webhook(cluster, tmp_path):
    messages, file, password = tmp_path / "messages", cluster.data_dir / "alertmanager.yaml", tmp_path / "password"
    cluster.start("--with", "alertmanager", "--node-name", "node-1")
    assert is_confined(state_of(cluster).pid)
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", tmp_path / "hello.tar"], check=True)
    assert cluster.sextant("image load", str(tmp_path / "hello.tar")).code == 0
    kubectl = Kubectl(cluster, "default")
    kubectl.apply(SHOP)
    nowhere = cluster.sextant("alerts test", timeout=90)
    assert (nowhere.code, "its receiver 'default' has no destination" in nowhere.err) == (1, True), nowhere
    kubectl.ok("rollout status deployment/shop --timeout=90s", timeout=100)

    async with page_in_network(cluster, tmp_path) as page:
        await page.goto(cluster.sextant("console", "--print-url", timeout=90).out.strip().replace("/#", "/overview#"))
        notice = page.locator(".undelivered")
        await expect(notice).to_contain_text("Alerts go nowhere: Alertmanager has no destination", timeout=90_000)
        await page.screenshot(path=tmp_path / "overview.png", full_page=True)
        await page.get_by_role("link", name="Alerts").click()
        await expect(page.get_by_role("heading", name="Alerts", level=1)).to_be_visible(timeout=60_000)
        await expect(notice).to_be_visible(timeout=60_000)
        await page.screenshot(path=tmp_path / "alerts.png")
        await require_sound(page)

        password.write_text("secret")
        write_atomic(file, with_examples_filled_in(file.read_text(), password))  # as editors do: a new inode
        test = cluster.sextant("alerts test", timeout=120)
        assert (test.code, test.lines) == (0, ["email: delivered", "slack: delivered", "webhook: delivered"]), test
        assert [len(received(messages, kind, "This is a test")) for kind in ("mail", "/slack", "/hook")] == [1, 1, 1]
        await expect(notice).to_have_count(0, timeout=90_000)

    until(
        lambda: not query(cluster, "ALERTS or up == 0"), what="a healthy cluster has no alert, not even a pending one"
    )
    hasten(Layout(cluster.data_dir))
    kubectl.ok("exec deployment/shop -- rm /state/serving")
    for kind in ("mail", "/hook", "/slack"):
        until(lambda kind=kind: received(messages, kind, "Deployment default/shop has no ready pod"), 180, kind)


def test_the_last_valid_configuration_outlasts_a_typo_and_a_restart(cluster, tmp_path):
    messages = tmp_path / "messages"
    file, template = cluster.data_dir / "alertmanager.yaml", cluster.data_dir / "own.tmpl"
    working = f"""
        templates: [own.tmpl]
        route: {{receiver: a, group_wait: 0s, group_by: [alertname]}}
        receivers:
        - name: a
          slack_configs: [{{api_url_file: {cluster.data_dir}/url, title: 1.10, text: '{{{{ template "own" }}}}'}}]
    """
    files = {file: working, template: '{{ define "own" }}kept words{{ end }}'}
    cluster.data_dir.mkdir()
    (cluster.data_dir / "url").write_text(f"{WEBHOOK}/slack")
    for path, text in files.items():
        path.write_text(text)
    cluster.start("--only", "control-plane,alertmanager")
    until((cluster.data_dir / "alertmanager.valid-v1.yaml").exists, 60)

    for path in files:
        path.write_text("{{ typo")
    until(lambda: "previous configuration stays" in cluster.sextant("status").err, 60)
    cluster.stop()
    cluster.start("--only", "control-plane,alertmanager")
    for command in ("status", "alerts test"):
        assert "runs with the last valid one" in cluster.sextant(command).err
    assert cluster.run(["amtool", "--alertmanager.url=http://127.0.0.1:9093", "alert", "add", "Fire"]).code == 0
    until(lambda: received(messages, "/slack", "kept words"), 60)
    assert received(messages, "/slack", "1.10")

    file.write_text(working)
    until(lambda: re.search("own.tmpl.*last valid one", cluster.sextant("status").err), 60)
    template.write_text(files[template])
    until(lambda: "alertmanager.yaml" not in cluster.sextant("status").err, 60)
    assert state_of(cluster).restarts == 0


def test_a_broken_configuration_is_explained_and_harms_nothing(cluster, tmp_path):
    file = cluster.data_dir / "alertmanager.yaml"
    working = "route: {receiver: a, group_by: [alertname]}\n"
    working += f"receivers: [{{name: a, webhook_configs: [{{url: '{WEBHOOK}/hook'}}]}}]\n"
    cluster.data_dir.mkdir()
    file.write_text(working.replace("webhook_configs", "webhooks"))
    started = cluster.sextant("up", "--detach", "--only", "control-plane,alertmanager", timeout=200)
    assert started.code == 0, started.err
    for output in (started.err, cluster.sextant("status").out, cluster.sextant("alerts test").err):
        assert re.search(rf"{file} is invalid: .*line 2: field webhooks not found", output), output

    file.write_text(working)
    until(lambda: state_of(cluster).phase is Phase.READY, 120)
    for _ in range(2):  # the second is not held back as a repetition
        sent = cluster.sextant("alerts test", timeout=120)
        assert sent.lines == ["webhook: delivered"]
        warning, _, progress = sent.err.partition("\n")
        assert "the metrics server does not run" in warning
        assert_shown("get-alerts.md", "sextant alerts test", progress + sent.out)

    file.write_text(working.replace("receiver: a", "receiver: b"))
    refused = cluster.sextant("alerts test", timeout=120)
    assert refused.code == 1
    assert re.search('previous configuration stays: .*undefined receiver "b"', refused.err), refused

    file.write_text(working.replace("}]}]", f"}}, {{url: '{WEBHOOK}/refusing'}}]}}]"))
    half = cluster.sextant("alerts test", timeout=120)
    assert (half.code, bool(re.match("webhook: delivered to 1 of 2: .*403", half.out))) == (1, True), half

    file.write_text(working.replace(str(HTTP_PORT), str(HTTP_PORT + 1)))
    closed = cluster.sextant("alerts test", timeout=120)
    assert (closed.code, bool(re.match("webhook: not delivered: .*connection refused", closed.out))) == (1, True), (
        closed
    )

    before = state_of(cluster)
    os.kill(before.pid, signal.SIGKILL)  # its child must not keep the port
    until(lambda: (state := state_of(cluster)).phase is Phase.READY and state.pid != before.pid, 120)
    time.sleep(2)
    assert state_of(cluster).restarts == before.restarts + 1


def test_a_lost_control_plane_is_reported_once(tmp_path):
    flags = ("--without", "node,mesh,telemetry,console", "--with", "alertmanager")
    config = "route: {receiver: a, group_by: [alertname, control_plane], group_wait: 1s}\n"
    config += f"receivers: [{{name: a, webhook_configs: [{{url: '{WEBHOOK}/hook'}}]}}]\n"
    messages = tmp_path / "messages"
    with network_namespace() as lan, contextlib.ExitStack() as stack:
        subprocess.run([*lan, *"ip link add lan up type bridge".split()], check=True)  # noqa: SIM905 - a command line
        first, second, third = hosts = HaCluster(tmp_path, lan).control_planes
        for host in hosts:
            stack.callback(host.power_off)
            host.power_on()
            host.succeed(
                "sh", "-c", '(cd "$0"; sleep infinity | "$@") >/dev/null 2>&1 &', str(CHECKOUT), *COMMAND, str(messages)
            )
        (first.layout.root / "alertmanager.yaml").write_text(config)
        first.sextant("up", "--ha", "--detach", "--advertise-address", first.address, *flags)
        join = first.sextant("token", "create", "--control-plane", "--print-join-command").split()
        for host in (second, third):
            host.sextant(*join[1:], "--without=node")
        for host in hosts:
            wanted = "count(member:etcd_peer_connected:bool == 1) == 2 and on () alertmanager_cluster_members == 3"
            until(lambda host=host, wanted=wanted: query(host, wanted), 150, host.logs())
            until(lambda host=host: not query(host, "ALERTS or up == 0"), what="a healthy cluster has no alert")
            assert query(host, 'instance:etcd_quota_used:ratio{job="etcd"} < 0.1')
            hasten(host.layout)

        # etcd may count a peer twice after a join. As a follower it then misses the loss, which the leader reports.
        witnesses = [host for host in (second, third) if not query(host, "etcd_network_active_peers > 1")]
        first.power_off()
        for host in witnesses:
            until(lambda host=host: query(host, 'ALERTS{alertname="etcdMembersDown", alertstate="firing"}'), 150)
        until(lambda: received(messages, "/hook", "etcdMembersDown"), 150, second.logs())
        time.sleep(2 * PEER_TIMEOUT_SECONDS + 5)  # the other Alertmanager's turn comes after at most two peer time-outs
        (message,) = received(messages, "/hook", "etcdMembersDown")
        assert len(json.loads(message)["alerts"]) == 1
        assert third.run(*SEXTANT, "alerts", "test").lines == ["webhook: delivered"]

        second.power_off()
        for name in ("etcdNoLeader", "etcdInsufficientMembers"):
            until(lambda name=name: received(messages, "/hook", name), 180, third.logs())
