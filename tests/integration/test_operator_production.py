"""An operator's time limits, back-off and start against a busy API server, and its metrics and spans."""

import asyncio
import itertools
import json
import re
import subprocess
import sys
import threading
from dataclasses import replace

import prometheus_client
import pytest
from prometheus_client.parser import text_string_to_metric_families

from sextant._shared.foundation.instruments import PROCESS
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.controller.custom import CustomResource, crd, resource_type
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.controller.runner import Result, TerminalError
from sextant._shared.kube.client.leaderelection import LeaseSettings
from sextant._shared.kube.client.resources import CONFIGMAPS, CORE_EVENTS, CUSTOMRESOURCEDEFINITIONS, ResourceType
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import ClientResponse, Headers
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from tests.support.waits import becomes

CHILD = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "child"}, "data": {"a": "b"}}


@crd(group="example.com")
class Pump(CustomResource[dict[str, str], None]):
    pass


PUMPS = resource_type(Pump)


def pump(name="a", **spec):
    return {"apiVersion": "example.com/v1", "kind": "Pump", "metadata": {"name": name}, "spec": spec}


def failure(cluster, name="a"):
    conditions = cluster.call("GET", PUMPS.path("default", name)).get("status", {}).get("conditions", ())
    return "".join(condition["message"] for condition in conditions)


def test_a_function_that_hangs_fails_and_holds_up_no_other_object(cluster):
    app, done = Operator("pumps"), []

    @app.reconciler(Pump, timeout=0.1)
    async def reconcile(pump, _ctx):
        if pump.name == "a":
            await asyncio.Event().wait()
        done.append(pump.name)

    operator = cluster.start(app)
    cluster.apply(pump("a"), pump("b"))
    operator.settle()
    assert done == ["b"]
    assert "has not ended within 0.1 s" in failure(cluster)


@pytest.mark.parametrize("role", ["reconciler", "daemon"])
def test_the_first_success_after_failures_is_an_event_even_if_those_have_used_up_the_rate_limit(cluster, role):
    app, problems = Operator("pumps"), ["dry"]

    @getattr(app, role)(CONFIGMAPS, labels="pump")
    async def prime(_obj, ctx):
        if problems:
            for _ in range(30):
                ctx.event("Warning", "Dry", "no water")
            raise ValueError(problems[0])
        return Result(after=1)

    def recoveries():
        events = cluster.call("GET", CORE_EVENTS.path("default"))["items"]
        return [(one["type"], one["count"]) for one in events if one["reason"] == "Recovered"]

    operator = cluster.start(app)
    cluster.apply(CHILD | {"metadata": {"name": "a", "labels": {"pump": "a"}}})
    operator.advance(3, strict=False)
    assert recoveries() == []
    problems.clear()
    operator.advance(20)
    assert recoveries() == [("Normal", 1)]


def test_a_function_for_deletions_has_a_timeout_of_its_own(cluster):
    app, calls = Operator("pumps"), []

    @app.on_delete(Pump, timeout=0.1)
    async def forget(_pump, ctx):
        calls.append(ctx.retries)
        if not ctx.retries:
            await asyncio.Event().wait()

    operator = cluster.start(app)
    cluster.apply(pump())
    operator.settle()
    cluster.call("DELETE", PUMPS.path("default", "a"))
    operator.advance(5)
    assert calls == [0, 1]


def test_a_thread_that_has_timed_out_writes_nothing_and_is_not_joined_by_another(cluster):
    app, calls, release, ended = Operator("pumps"), [], threading.Event(), threading.Event()

    @app.reconciler(Pump, timeout=0.5)
    def reconcile(_pump, ctx):
        calls.append(ctx.retries)
        if len(calls) == 1:
            release.wait(60)
            try:
                ctx.apply(CHILD)
            finally:
                ended.set()

    operator = cluster.start(app)
    cluster.apply(pump())
    operator.advance(5)
    assert calls == [0]
    assert "still blocks its thread" in failure(cluster)
    release.set()
    assert ended.wait(60)
    operator.advance(60)
    assert (len(calls), failure(cluster)) == (2, "")
    with pytest.raises(StatusError, match="not found"):
        cluster.call("GET", CONFIGMAPS.path("default", "child"))


def test_a_functions_own_timeout_is_not_taken_for_the_limit(cluster):
    app = Operator("pumps")

    @app.reconciler(Pump)
    async def reconcile(_pump, _ctx):
        raise TimeoutError("the database")

    operator = cluster.start(app)
    cluster.apply(pump())
    operator.settle()
    assert failure(cluster) == "TimeoutError: the database"


@pytest.mark.parametrize(("options", "longest"), [({}, 300), ({"max_backoff": 20}, 20)])
def test_the_back_off_is_capped(cluster, options, longest):
    app, times = Operator("pumps"), []

    @app.reconciler(Pump, **options)
    async def reconcile(_pump, _ctx):
        times.append(operator.skipped_seconds)
        raise TimeoutError

    operator = cluster.start(app)
    cluster.apply(pump())
    operator.advance(5 * longest)
    assert max(later - earlier for earlier, later in itertools.pairwise(times)) == pytest.approx(longest)


def test_a_kind_of_a_bundled_system_is_served_to_an_operator_under_test(cluster):
    app, seen = Operator("routes"), []
    routes = ResourceType("gateway.networking.k8s.io", "v1", "httproutes", "HTTPRoute")
    app.reconciler(routes)(lambda route, _ctx: seen.append(route["metadata"]["name"]))
    operator = cluster.start(app)
    cluster.apply({"apiVersion": routes.api_version, "kind": "HTTPRoute", "metadata": {"name": "web"}, "spec": {}})
    operator.settle()
    assert seen == ["web"]


class Busy:
    """A transport that refuses the first request of each kind, without a Retry-After."""

    def __init__(self, inner, code):
        self._inner, self._code, self.refused = inner, code, set()

    def __getattr__(self, name):
        return getattr(self._inner, name)

    async def request(self, method, target, **options):
        if (method, target) in self.refused or method == "DELETE":
            return await self._inner.request(method, target, **options)
        self.refused.add((method, target))
        return ClientResponse(self._code, Headers([]), b"busy")


@pytest.mark.parametrize("code", [429, 504, 403])
async def test_the_start_outlasts_a_busy_server_but_not_a_refusal(code):
    app = Operator("pumps")
    app.reconciler(Pump)(lambda _pump, _ctx: None)
    app.validator(Pump)(lambda _pump, _request: None)
    async with Cluster(ClusterOptions.api_only()) as cluster:
        client = cluster.client()
        busy = Busy(client.transport, code)
        serving = app.serving(replace(client, transport=busy))
        if code == 403:
            with pytest.raises(StatusError):
                await serving.__aenter__()
            return
        async with serving:
            assert await client.get(CUSTOMRESOURCEDEFINITIONS, "pumps.example.com")
    assert len(busy.refused) >= 3


DASHBOARDS = """
    controller_runtime_active_workers controller_runtime_reconcile_errors_total controller_runtime_reconcile_total
    process_cpu_seconds_total process_resident_memory_bytes workqueue_adds_total workqueue_depth
    workqueue_queue_duration_seconds_bucket workqueue_retries_total workqueue_unfinished_work_seconds
    workqueue_work_duration_seconds_bucket
"""
"""What kubebuilder's Grafana dashboards query."""


async def test_metrics_have_controller_runtimes_names_and_the_authors_own(request):
    app, own = Operator("pumps"), prometheus_client.Counter("pumps_primed", "Pumps that were primed.")
    request.addfinalizer(lambda: prometheus_client.REGISTRY.unregister(own))
    app.validator(Pump)(lambda _pump, _request: None)

    @app.reconciler(Pump, concurrency=3)
    async def reconcile(pump, _ctx):
        own.inc()
        if pump.name == "hopeless":
            raise TerminalError("dry")
        if pump.name == "slow":
            await asyncio.Event().wait()
        return Result(after=3600) if pump.name == "later" else None

    async def scrape():
        text = (await http.request("GET", "/metrics")).body.decode()
        names = re.findall(r"^# TYPE (\S+)", text, re.MULTILINE)
        assert len(names) == len(set(names))
        return [sample for family in text_string_to_metric_families(text) for sample in family.samples]

    async def value(metric, **labels):
        samples = await scrape()
        return sum(one.value for one in samples if one.name == metric and labels.items() <= one.labels.items())

    async def results():
        kinds = ("success", "error", "requeue_after")
        return [await value("controller_runtime_reconcile_total", controller="Pump", result=kind) for kind in kinds]

    server = HttpServer(app._health, [TCPListener()])
    async with Cluster(ClusterOptions.api_only()) as cluster, running({"health": server}):
        client, http = cluster.client(), HttpClient(f"http://127.0.0.1:{server.addresses[0][1]}")
        requests = await value("controller_runtime_webhook_requests_total", code="200")
        task = asyncio.create_task(app.run(client, lease=LeaseSettings("default", "pumps", "me")))
        try:
            await becomes(lambda: value("leader_election_master_status", name="pumps"), 1)
            for name in ("slow", "good", "hopeless", "later"):
                await client.create(PUMPS, pump(name), "default")
            await becomes(results, [1, 1, 1])
            assert set(DASHBOARDS.split()) <= {sample.name for sample in await scrape()}
            assert await value("controller_runtime_terminal_reconcile_errors_total") == 1
            assert await value("controller_runtime_reconcile_time_seconds_count") == 3
            assert await value("controller_runtime_max_concurrent_reconciles") == 3
            assert await value("controller_runtime_active_workers") == 1
            assert await value("workqueue_longest_running_processor_seconds", name="Pump") > 0
            assert await value("controller_runtime_webhook_requests_total", code="200") == requests + 4
            assert await value("controller_runtime_webhook_requests_in_flight") == 0
            assert await value("rest_client_requests_total", method="PATCH") > 0
            queues = [one.labels for one in await scrape() if one.name.startswith("workqueue_")]
            assert {one.get("controller") for one in queues if one["name"] == "Pump"} == {"Pump"}
            assert await value("pumps_primed_total") == 4
        finally:
            task.cancel()
            await asyncio.wait([task])
        assert await value("leader_election_master_status", name="pumps") == 0
        await http.close()


async def test_requests_are_counted_by_the_servers_host_without_its_password():
    async with Cluster(ClusterOptions.api_only()) as cluster:
        await replace(cluster.client(), server="https://me:secret@api.test:6443/prefix").list(CONFIGMAPS, "default")
    series = {line.rpartition(" ")[0] for line in PROCESS.lines()}
    assert 'rest_client_requests_total{code="200",host="api.test:6443",method="GET"}' in series
    assert 'rest_client_request_duration_seconds_count{host="api.test:6443",verb="GET"}' in series


TRACED = """
import os
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import ConsoleSpanExporter, SimpleSpanProcessor
from sextant.client.controller import Operator
from sextant.client.resources import NAMESPACES, SECRETS

provider = TracerProvider()
exporter = ConsoleSpanExporter(formatter=lambda span: span.to_json(indent=None) + os.linesep)
provider.add_span_processor(SimpleSpanProcessor(exporter))
trace.set_tracer_provider(provider)
app = Operator("traced")

@app.reconciler(NAMESPACES, labels="kubernetes.io/metadata.name=default")
def reconcile(namespace, ctx):
    with trace.get_tracer("own").start_as_current_span("own"):
        ctx.get(SECRETS, "missing")
    raise KeyError("size")

app.main()
"""


def test_a_reconcile_and_its_api_calls_are_spans_and_its_traceback_has_lines(cluster):
    pytest.importorskip("opentelemetry.sdk")
    command = [sys.executable, "-c", TRACED, "run", f"--kubeconfig={cluster.kubeconfig}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            request, own, reconcile = (json.loads(process.stdout.readline()) for _ in range(3))
            assert "KeyError: 'size'\n" in iter(process.stderr.readline, "")
        finally:
            process.kill()
    assert [span["name"] for span in (request, own, reconcile)] == ["GET", "own", "Reconcile Namespace"]
    assert (request["parent_id"], own["parent_id"]) == (own["context"]["span_id"], reconcile["context"]["span_id"])
    assert request["attributes"]["url.full"].endswith("/api/v1/namespaces/default/secrets/missing")
    assert request["attributes"]["http.response.status_code"] == 404
    assert (reconcile["attributes"]["k8s.object.name"], reconcile["status"]["status_code"]) == ("default", "ERROR")


def test_neither_library_is_loaded_by_an_operator():
    program = "import sys, sextant.client.controller; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert {"opentelemetry", "prometheus_client"}.isdisjoint(loaded)


def test_the_command_migrate_reports_each_kind(cluster, capsys):
    app = Operator("pumps")
    app.reconciler(Pump)(lambda _pump, _ctx: None)
    command = ["migrate", f"--kubeconfig={cluster.kubeconfig}"]
    with pytest.raises(SystemExit, match=r"error: .* not found"):
        app.main(command)
    cluster.start(app)
    app.main(command)
    assert capsys.readouterr().out == "pumps.example.com: only v1 is stored\n"
