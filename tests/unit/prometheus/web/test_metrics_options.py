"""What flags add to a server: features, functions in Python, passwords, a cluster's objects."""

import base64
import errno
import os

import bcrypt
import orjson
import pytest
import yaml

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.kube.client.resources import DEPLOYMENTS
from sextant._shared.wire.http.accept import TCPListener
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer
from sextant._systems.prometheus.notifier.storage_alert import StorageAlert
from sextant._tools.simulation.cluster import Cluster, ClusterOptions

pytestmark = pytest.mark.timeout(180)
FUNCTIONS = """
import os
from sextant.metrics.functions import range_function, vector_function

@range_function
def spread(times, values):
    return values.max() - values.min()

@vector_function
def misbehave(labels, values, how):
    while how[0] == 1:
        pass
    return os._exit(1) if how[0] == 2 else {}["key"]
"""


@pytest.mark.slow
async def test_a_function_that_misbehaves_fails_its_query_alone(serving, tmp_path):
    (tmp_path / "own.py").write_text(FUNCTIONS)
    async with serving(f"--query.functions={tmp_path}/own.py") as client:
        for how, timeout, error in ((3, 99, "function misbehave: KeyError"), (1, 0.3, "timed out"), (2, 99, "exited")):
            _, answer = await client.get("/api/v1/query", query=f"misbehave(up, {how})", timeout=timeout)
            assert error in answer["error"]
        assert (await client.found("sum(spread(up[1h]))"))[0]["value"][1] == "1"


async def test_costs_are_estimated_and_limited(serving):
    async with serving("--enable-feature=query-cost", config="global: {query_max_series: 3}") as client:
        assert await client.data("query_cost", query="up[10m]") == {"estimate": {"seriesTouched": 2, "samplesRead": 20}}
        assert (await client.data("query", query="up[10m]", cost="true"))["cost"]["actual"]["samplesRead"] == 4
        for form, kind in (
            ({"query": "up + up"}, "cost_limit"),
            ({"query": "up[10m]", "max_samples_read": 3}, "cost_limit"),
            ({"query": "up", "max_series": 4}, "bad_data"),
        ):
            assert (await client.get("/api/v1/query", **form))[1]["errorType"] == kind


async def test_features_of_scraping(serving, caplog):
    born = int(SystemClock().now()) - 60
    body = f"# TYPE a_bytes counter\n# UNIT a_bytes bytes\na_bytes_total 7\na_bytes_created {born}\n# EOF\n".encode()

    async def expose(_request):
        return Response(200, [("content-type", "application/openmetrics-text; version=1.0.0")], body)

    features = "--enable-feature=created-timestamp-zero-ingestion,type-and-unit-labels,extra-scrape-metrics,old-ui"
    async with StandaloneHost("target") as host:
        target = HttpServer(expose, [TCPListener("127.0.0.1", 0)])
        await target.start(host)
        job = {
            "job_name": "a",
            "scrape_interval": "1s",
            "static_configs": [{"targets": [f"127.0.0.1:{target.addresses[0][1]}"]}],
        }
        async with serving(features, config=yaml.dump({"scrape_configs": [job]})) as client:
            (series,) = await client.found('a_bytes_total{__type__="counter", __unit__="bytes"}[1h]')
            await client.found(f"scrape_body_size_bytes == {len(body)}")
        await target.stop()
    assert (series["values"][0], series["values"][1][1]) == ([born, "0"], "7")
    assert "old-ui is not supported" in caplog.text


async def test_every_path_needs_the_password(serving, tmp_path):
    file = tmp_path / "web.yml"
    file.write_text(f"basic_auth_users: {{admin: {bcrypt.hashpw(b'secret', bcrypt.gensalt(4)).decode()}}}")

    async def status(path, login):
        headers = [("authorization", f"Basic {base64.b64encode(login).decode()}")]
        return (await client.http.request("GET", path, headers=headers)).status

    async with serving(f"--web.config.file={file}") as client:
        for path in ("/metrics", "/query", "/api/v1/labels"):
            logins = (b"admin:secret", b"admin:wrong", b"other:secret", b"")
            assert [await status(path, login) for login in logins] == [200, 401, 401, 401]
        file.write_text("basic_auth_user: {}")
        assert await status("/metrics", b"admin:secret") == 500


@pytest.mark.slow
async def test_search_the_query_log_and_the_description_of_the_api(serving, tmp_path):
    async with serving("--enable-feature=search-api", config=f"global: {{query_log_file: {tmp_path}/log}}") as client:
        _, lines = await client.get("/api/v1/search/metric_names", **{"search[]": "u"})
        assert orjson.loads(lines.splitlines()[0])["results"] == [{"name": "up"}]
        assert "/query_range" in yaml.safe_load((await client.get("/api/v1/openapi.yaml"))[1])["paths"]
        await client.found("up")
    assert orjson.loads((tmp_path / "log").read_text())["params"]["query"] == "up"


@pytest.mark.slow
async def test_a_cluster_tells_of_its_objects_and_of_itself(serving):
    container = {"name": "c", "image": "i", "resources": {"requests": {"cpu": "250m"}}}
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [container]}}
    spec = {"selector": {"matchLabels": {"a": "b"}}, "template": template}
    async with Cluster(ClusterOptions(listen=True)) as cluster:
        await cluster.client().create(DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": spec}, "default")
        async with serving(f"--kube-state.kubeconfig={cluster.kubeconfig}") as client:
            wanted = [
                'kube_deployment_spec_replicas{namespace="default",deployment="web"} 1',
                'phase="Pending"} 1',
                'unit="core"} 0.25',
            ]
            while wanted:
                await SystemClock().sleep(0.1)
                _, text = await client.get("/metrics/kube-state")
                wanted = [line for line in wanted if line not in text]
        own = (await cluster.client().transport.request("GET", "/metrics")).body.decode()
    for line in ('apiserver_request_total{code="201",group="apps"', "workqueue_depth{", "etcd_disk_wal_fsync_duration"):
        assert line in own


def test_a_full_disk_fires_an_alert_until_there_is_room():
    sent, full = [], os.strerror(errno.ENOSPC)
    alert = StorageAlert(lambda _expr, alerts: sent.extend(alerts), "here")
    for now, problem in ((1000, ""), (1001, full), (1002, full), (1070, full), (1071, ""), (1200, "")):
        alert.update(problem, now)
    assert [(one.last_sent_at, bool(one.resolved_at)) for one in sent] == [(1001, False), (1070, False), (1071, True)]


@pytest.mark.parametrize(
    ("flag", "config", "message"),
    [
        ("--enable-feature=use-start-timestamps", "", "use-start-timestamps is not supported"),
        ("--log.level=info", "scrape_configs: [{job_name: a, nomad_sd_configs: [{}]}]", "nomad_sd_configs is not"),
    ],
)
async def test_what_would_change_results_unnoticed_is_refused(serving, flag, config, message):
    with pytest.raises(SextantError, match=message):
        async with serving(flag, config=config):
            pytest.fail("the server has started")
