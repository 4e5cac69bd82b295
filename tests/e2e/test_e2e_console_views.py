"""The service graph, pipeline runs, models and outages in Chromium, on a console that is given its data sources."""

import contextlib
import itertools
import json
import re
import sys

import pytest
from playwright.async_api import expect

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.collector.component import Signal
from sextant._tools.testkit.ports import free_port
from sextant._tools.testkit.telemetry_data import exporter, payload
from tests.support.browsers import MARKUP, require_sound
from tests.support.clusters import Cluster, Kubectl, needs_kubectl, until
from tests.support.metrics_servers import OURS, TEXT, exposing, job, server

pytestmark = [*needs_kubectl, pytest.mark.long, pytest.mark.timeout(400)]
expect.set_options(timeout=60_000)

FROM_WEB = 'source_workload="web",source_workload_namespace="default"'
TO_CART = 'destination_service="cart.default.svc.cluster.local",destination_principal="spiffe://cart"'
SERIES = [
    # Istio's labels, without those of the scraped pod
    f'reporter="source",{FROM_WEB},{TO_CART},response_code="200"',
    f'reporter="source",{FROM_WEB},{TO_CART},response_code="503"',
    (
        'reporter="destination",source_workload="unknown",destination_service="web.default.svc.cluster.local",'
        'destination_workload="web",destination_workload_namespace="default",response_code="200"'
    ),
    # the labels of Sextant's mesh
    (
        'reporter="source",namespace="default",pod="cart-696cb7fc95-zk8z7",response_code="200",'
        'upstream_cluster="outbound|80||pay.default.svc.cluster.local"'
    ),
]
SPANS = [  # service, namespace, parent
    ("web", "default", 0),
    ("cart", "", 1),
    ("pay", "default", 1),
    ("cart", "books", 3),
]
TRACED_ROW = ["pay.default", "cart.books", "unknown", "traces"]
# Whether an arrow passes through a box.
CROSSES_A_BOX = """() => [...document.querySelectorAll(".edge > path:not(.lock)")].some((path) =>
    Array.from({ length: 99 }, (_, step) => path.getPointAtLength(path.getTotalLength() * step / 99)).some(({ x, y }) =>
        [...document.querySelectorAll(".node")].some((node) => {
            const [{ e, f }, { width, height }] = [node.transform.baseVal[0].matrix, node.getBBox()];
            return x > e + 2 && x < e + width - 2 && y > f && y < f + height;
        })))"""


@pytest.fixture(scope="module")
def admin(tmp_path_factory):
    """A cluster of this module's own, since the tests define kinds in it and stop it."""
    cluster = Cluster(tmp_path_factory.mktemp("console-views"))
    try:
        cluster.start("--only", "control-plane", "--port", str(free_port()))
        yield Kubectl(cluster, "default")
    finally:
        cluster.stop()


@contextlib.contextmanager
def console(admin, *flags):
    """Serve a console, and yield a function that returns the address of a path with the sign-in code."""
    with admin.cluster.running([sys.executable, "-m", "sextant", "console", "--print-url", *flags]) as process:
        link = process.stdout.readline().strip()
        yield lambda path: link.replace("/#", f"{path}#")


@pytest.fixture
async def traces(tmp_path):
    """The URL of a trace store that has one trace."""
    stage = exporter("explorer", f"{{directory: {tmp_path}, endpoint: '127.0.0.1:0'}}")
    now = round(SystemClock().now() * 1e9)
    async with StandaloneHost("explorer") as host:
        await stage.start(host)
        for number, (service, namespace, parent) in enumerate(SPANS, 1):
            span = {"trace_id": "1" * 32, "span_id": f"{number:016x}", "parent_span_id": f"{parent:016x}"}
            span |= {"name": "GET", "start_time_unix_nano": now, "end_time_unix_nano": now + 10**6}
            resource = {"service.name": service} | ({"k8s.namespace.name": namespace} if namespace else {})
            await stage.consume(payload(Signal.TRACES, [span], resource))
        yield f"http://127.0.0.1:{stage.http.address[1]}"
        await stage.stop()


async def test_the_graph_joins_mesh_metrics_and_traces_and_outlasts_the_metrics_server(admin, traces, page, tmp_path):
    def metrics_page(_):
        count = next(scrapes)
        return TEXT, [f"istio_requests_total{{{labels}}} {count}\n".encode() for labels in SERIES]

    async def rows(count):
        await expect(page.locator("tbody tr")).to_have_count(count)
        return sorted([(await row.locator("td").all_inner_texts())[:4] for row in await page.locator("tbody tr").all()])

    scrapes = itertools.count(1)
    page.set_default_timeout(90_000)
    admin.ok("create deployment web --image=web --replicas=0")
    with (
        exposing(metrics_page) as target,
        server(OURS, tmp_path / "metrics", {"scrape_configs": [job("mesh", target, scrape_interval="1s")]}) as metrics,
        console(admin, "--prometheus", f"http://{metrics.address}", "--traces", traces) as link,
    ):
        until(lambda: metrics.query("rate(istio_requests_total[1m])"))
        await page.goto(link("/graph"))
        assert await rows(5) == [
            ["cart.default", "pay.default", "no mTLS", "mesh"],
            TRACED_ROW,
            ["unknown", "web.default", "no mTLS", "mesh"],
            ["web.default", "cart.default", "mTLS", "mesh"],
            ["web.default", "pay.default", "unknown", "traces"],
        ]
        await expect(page.locator(".node.bad")).to_contain_text(re.compile("cart.default.*% errors"))
        assert not await page.evaluate(CROSSES_A_BOX)
        await require_sound(page)

        await page.get_by_role("link", name="Deployments").click()
        await page.get_by_role("link", name="web", exact=True).click()
        await expect(page.locator("[data-lane=Requests] .u-over")).to_be_visible()

        metrics.process.kill()
        metrics.process.wait()
        await page.get_by_role("link", name="Service graph").click()
        await expect(page.get_by_text("Without mesh metrics")).to_be_visible()
        assert TRACED_ROW in await rows(3)


def define(admin, group, version, *kinds):
    """Define kinds whose status is written with the object."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    for kind in kinds:
        spec = {"group": group, "scope": "Namespaced", "names": {"kind": kind, "plural": f"{kind.lower()}s"}}
        spec["versions"] = [{"name": version, "served": True, "storage": True, "schema": schema}]
        header = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
        admin.apply(json.dumps({**header, "metadata": {"name": f"{kind.lower()}s.{group}"}, "spec": spec}))
    admin.ok("wait --for=condition=Established crd --all")


def create_failed(admin, api_version, kind, metadata, condition, message, **status):
    status["conditions"] = [{"type": condition, "status": "False", "reason": "Failed", "message": message}]
    document = {"apiVersion": api_version, "kind": kind, "metadata": metadata, "status": status}
    return admin.ok_json("create -f - -o json", stdin=json.dumps(document))


async def test_failed_runs_and_models_say_why(admin, page):
    define(admin, "tekton.dev", "v1", "PipelineRun", "TaskRun")
    define(admin, "serving.kserve.io", "v1beta1", "InferenceService")
    tekton, skipped = "tekton.dev/v1", [{"name": "ship", "reason": "PipelineRun was stopping"}]
    run = create_failed(admin, tekton, "PipelineRun", {"name": "build"}, "Succeeded", "1 failed", skippedTasks=skipped)
    owner = {"apiVersion": tekton, "kind": "PipelineRun", "name": "build", "uid": run["metadata"]["uid"]}
    labels = {"tekton.dev/pipelineRun": "build", "tekton.dev/pipelineTask": "test"}
    task = {"name": "build-test", "labels": labels, "ownerReferences": [owner | {"controller": True}]}
    create_failed(admin, tekton, "TaskRun", task, "Succeeded", f"lint exited {MARKUP}")
    create_failed(admin, tekton, "PipelineRun", {"name": "typo"}, "Succeeded", "no such pipeline")
    create_failed(admin, "serving.kserve.io/v1beta1", "InferenceService", {"name": "eye"}, "Ready", "no such claim")
    page.set_default_timeout(90_000)
    with console(admin) as link:
        await page.goto(link("/pipelines"))
        await expect(page.get_by_role("row", name="typo")).to_contain_text("no such pipeline")
        badges = page.get_by_role("row", name="build").locator(".state")
        await expect(badges).to_have_text(["Failed", "test: Failed", "ship: Skipped"])
        await page.get_by_role("link", name="build", exact=True).click()
        await expect(page.get_by_role("row", name="Open the log")).to_contain_text(f"lint exited {MARKUP}")
        await expect(page.locator(".finding h3")).to_have_text([f"the TaskRun has failed: lint exited {MARKUP}"])
        await require_sound(page)
        await page.locator("nav a[href='/models']").click()
        await expect(page.get_by_role("row", name="eye")).to_contain_text("no such claim")


async def test_a_user_without_rights_a_used_link_and_an_outage(admin, page):
    page.set_default_timeout(90_000)
    with console(admin, "--as", "nobody") as link:
        await page.goto(link("/"))
        await expect(page.get_by_label("Problems").get_by_role("alert")).to_contain_text("without reading the pods")

        await page.goto(link("/kinds"))
        await page.get_by_role("button", name="Continue as nobody").click()
        await expect(page.get_by_role("heading", name="All kinds")).to_be_visible()

        admin.cluster.stop()
        await page.reload()
        await expect(page.get_by_role("heading", name="The cluster does not answer")).to_be_visible()
        admin.cluster.start()
        await expect(page.get_by_role("heading", name="All kinds")).to_be_visible()
