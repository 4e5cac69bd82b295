"""What a pod's author, or a caller without credentials, can make the metrics server do."""

import json
import threading
from contextlib import asynccontextmanager
from urllib.parse import urlencode

import pytest

from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.lifecycle import running
from sextant._shared.foundation.registry import Registry
from sextant._shared.kube.client.resources import PODS, SERVICEACCOUNTS
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.prometheus.flags import parse
from sextant._systems.prometheus.promql import ParseError
from sextant._systems.prometheus.promql.syntax import lexer, parser
from sextant._systems.prometheus.server import MetricsServer
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.egress import allow
from tests.support.waits import becomes, until

ANNOTATION = "__meta_kubernetes_pod_annotation_"
FOREIGN = [("origin", "http://evil.example")]


@asynccontextmanager
async def prometheus(tmp_path, config, *flags, host=""):
    (tmp_path / "prometheus.yml").write_text(json.dumps(config))
    places = [f"--config.file={tmp_path / 'prometheus.yml'}", f"--storage.tsdb.path={tmp_path / 'data'}"]
    server = MetricsServer(parse([*places, "--web.listen-address=127.0.0.1:0", *flags]), Registry(BUILTIN_FACTORIES))
    async with running({"metrics": server}):
        client = HttpClient(f"http://127.0.0.1:{server.addresses[0][1]}", host=host)
        try:
            yield client
        finally:
            await client.close()


@asynccontextmanager
async def mocked(response=None):
    async def answer(request):
        paths.append(request.path)
        return Response(302, [("location", response)]) if response else Response(200, [("content-type", "text/plain")])

    paths, server = [], HttpServer(answer, [TCPListener()])
    async with running({"mock": server}):
        yield server.addresses[0][1], paths


@pytest.fixture
async def cluster():
    async with Cluster(ClusterOptions((), scheduler=False, listen=True)) as started:
        await started.client().create(SERVICEACCOUNTS, {"metadata": {"name": "default"}}, "default")
        yield started


async def run_pod(cluster, annotations, address="127.0.0.2"):
    document = {
        "metadata": {"name": "p", "annotations": annotations},
        "spec": {"containers": [{"name": "c", "image": "unused"}]},
    }
    pod = await cluster.client().create(PODS, document, "default")
    await cluster.client().update_status(PODS, {**pod, "status": {"podIP": address, "podIPs": [{"ip": address}]}})


def discovering(cluster, *rules):
    discovery = [{"role": "pod", "kubeconfig_file": str(cluster.kubeconfig)}]
    return {"kubernetes_sd_configs": discovery, "relabel_configs": list(rules)}


def scraping(cluster, *rules):
    job = {"job_name": "pods", "scrape_interval": "100ms", **discovering(cluster, *rules)}
    return {"scrape_configs": [job]}


def address_from(*labels, **more):
    return {"source_labels": list(labels), "separator": ":", "target_label": "__address__", **more}


async def fails_with(client, text):
    async def errors():
        targets = json.loads((await client.request("GET", "/api/v1/targets")).body)["data"]["activeTargets"]
        found = [target["lastError"] for target in targets]
        return text in str(found) or found

    await becomes(errors, seconds=20)


async def test_a_port_annotation_cannot_name_another_server(cluster, tmp_path):
    config = scraping(cluster, address_from("__meta_kubernetes_pod_ip", f"{ANNOTATION}port"))
    async with mocked() as (port, paths), prometheus(tmp_path, config) as client:
        await run_pod(cluster, {"port": f"1@127.0.0.1:{port}"})
        await fails_with(client, "invalid port")
    assert paths == []


async def test_an_address_annotation_reaches_loopback_only_by_the_allow_list(cluster, tmp_path):
    config = scraping(cluster, address_from(f"{ANNOTATION}address"))
    async with mocked() as (port, paths), prometheus(tmp_path, config) as client:
        await run_pod(cluster, {"address": f"localhost:{port}"})
        await fails_with(client, "is a loopback address")
        assert paths == []
        await allow(cluster.client(), f"127.0.0.1:{port}")
        await until(lambda: paths)


async def test_an_address_of_the_configuration_is_scraped_but_its_redirect_is_checked(cluster, tmp_path):
    async with mocked() as (other, paths), mocked(f"http://127.0.0.1:{other}/") as (port, _):
        config = scraping(cluster, address_from(replacement=f"127.0.0.1:{port}"))
        async with prometheus(tmp_path, config) as client:
            await run_pod(cluster, {})
            await fails_with(client, f"127.0.0.1:{other} is a loopback address")
    assert paths == []


@pytest.mark.parametrize(
    ("address", "text"),
    [("127.0.0.2:1@127.0.0.1:PORT", "%40"), ("127.0.0.1:PORT#", "%23"), ("127.0.0.1:PORT", "is a loopback address")],
)
async def test_alerts_do_not_go_where_an_annotation_says(cluster, tmp_path, caplog, address, text):
    (tmp_path / "rules.yml").write_text("groups: [{name: g, interval: 100ms, rules: [{alert: A, expr: vector(1)}]}]")
    alerting = {"alertmanagers": [discovering(cluster, address_from(f"{ANNOTATION}address"))]}
    config = {"rule_files": ["rules.yml"], "alerting": alerting}
    async with mocked() as (port, paths), prometheus(tmp_path, config, "--rules.alert.resend-delay=100ms"):
        await run_pod(cluster, {"address": address.replace("PORT", str(port))})
        await until(lambda: any(text in getattr(record, "err", "") for record in caplog.records), 20)
    assert paths == []


async def test_dropped_targets_do_not_show_a_pods_manifest(cluster, tmp_path):
    async def dropped():
        return (await client.request("GET", "/api/v1/targets?state=dropped")).body

    async def is_listed():
        return b"visible" in await dropped()

    manifests = ("kubectl.kubernetes.io/last-applied-configuration", "kapp.k14s.io/original")
    await run_pod(cluster, {**dict.fromkeys(manifests, "DB_PASSWORD=MARKER"), "a": "visible"})
    async with prometheus(tmp_path, scraping(cluster, {"action": "drop"})) as client:
        await becomes(is_listed)
        assert b"MARKER" not in await dropped()


@pytest.mark.parametrize(
    ("flags", "host", "headers", "status"),
    [
        ((), "evil.example:9090", [], 403),
        ((), "", FOREIGN, 403),
        ((), "metrics.localhost", [("origin", "http://localhost:3000")], 200),
        (("--web.cors.origin=http://evil.example",), "", FOREIGN, 200),
        (("--web.external-url=http://metrics.example",), "metrics.example", FOREIGN, 200),
    ],
)
async def test_other_sites_are_served_only_where_a_flag_says_so(tmp_path, flags, host, headers, status):
    async with prometheus(tmp_path, {}, *flags, host=host) as client:
        assert (await client.request("GET", "/api/v1/targets", headers=headers)).status == status


@pytest.mark.parametrize("text", ["(" * 200_000, "-" * 200_000, "a b" + " c" * 100_000], ids=["(", "-", "names"])
def test_a_query_is_scanned_only_as_far_as_its_first_error(monkeypatch, text):
    made, token = [], lexer.Token
    monkeypatch.setattr(lexer, "Token", lambda *fields: made.append(fields) or token(*fields))
    for read in (parser.parse, parser.parse_selector):
        with pytest.raises(ParseError):
            read(text)
    assert len(made) < 2000


@pytest.mark.parametrize(
    ("path", "name"),
    [("query_exemplars", "query"), ("query", "query"), ("series", "match[]"), ("labels", "match[]")],
)
async def test_long_queries_are_parsed_off_the_event_loop(tmp_path, monkeypatch, path, name):
    def spy(self, *arguments):
        threads.append(threading.current_thread())
        begin(self, *arguments)

    threads, begin = [], parser._Parser.__init__
    async with prometheus(tmp_path, {}) as client:
        monkeypatch.setattr(parser._Parser, "__init__", spy)
        form = [("content-type", "application/x-www-form-urlencoded")]
        body = urlencode({name: "(" * 200_000}).encode()
        assert (await client.request("POST", f"/api/v1/{path}", headers=form, body=body)).status == 400
    assert threads
    assert threading.current_thread() not in threads
