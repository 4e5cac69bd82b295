"""ServiceMonitors, PodMonitors and PrometheusRules, with the credentials and API server of ``sextant up``."""

import asyncio
import json
import os
from base64 import b64encode
from pathlib import Path
from types import SimpleNamespace

import pytest

from sextant._cluster import roles
from sextant._cluster.bundled.component import BundledConfig, BundledObjects
from sextant._cluster.defaults.monitoring_kinds import monitoring_definitions
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._cluster.systems import SYSTEMS
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.endpoint import client_for
from sextant._shared.kube.client.kubeconfig import single_user, write
from sextant._shared.kube.client.monitoring import POD_MONITORS, PROMETHEUS_RULES, SERVICE_MONITORS
from sextant._shared.promlib.discovery.target_group import TargetGroup
from sextant._shared.promlib.scrape.config import GlobalConfig
from sextant._shared.promlib.scrape.targets import discovered_labels, make_target
from sextant._shared.wire.egress import EgressPolicy
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.assembly import FeaturesConfig
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer, ServerConfig
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.apiserver.server import ApiServerConfig
from sextant._systems.prometheus.fallback_jobs import FallbackJobs
from sextant._systems.prometheus.monitors.credentials import AssetStore
from sextant._systems.prometheus.monitors.specs import RejectedError
from sextant._systems.prometheus.monitors.translation import JobContext, translate_monitor
from tests.support.egress import allow
from tests.support.peers import find_peer, needs_peer
from tests.support.waits import becomes

pytestmark = pytest.mark.slow

USER = "system:sextant:metrics"
CONFIG = "global: {scrape_interval: 2s, evaluation_interval: 200ms}"
META = "__meta_kubernetes_"
WEB = {"matchLabels": {"app": "web"}}


@pytest.fixture
async def cluster(tmp_path):
    pki, clock = ClusterPKI(tmp_path / "pki", SystemClock()), SystemClock()
    pki.ensure()
    pair, engine = pki.server(), local_engine(tmp_path / "store", clock)
    listener = TCPListener("127.0.0.1", 0, ServerTLS(str(pair.certificate), str(pair.key), str(pki.ca_file)))
    features = FeaturesConfig(pki, system_roles={USER: roles.METRICS}, fallback_definitions=monitoring_definitions())
    api = CompleteApiServer(ServerConfig(ApiServerConfig([listener]), features), engine)
    async with running({"store": engine, "apiserver": api}, {"apiserver": ("store",)}):
        url = "https://{}:{}".format(*api.server.addresses[0])
        for name, files in (("metrics", pki.client("metrics", USER)), ("admin", pki.admin())):
            certificate, key = files.certificate.read_bytes(), files.key.read_bytes()
            write(tmp_path / name, single_user(url, name, pki.ca_bundle(), certificate, key))
        admin, bundled = (client_for(api, "admin", ("system:masters",)) for _ in range(2))
        async with running({"bundled": BundledObjects(bundled, BundledConfig(has_metrics=True))}):
            yield SimpleNamespace(admin=admin, api=api, flag=f"--monitors.kubeconfig={tmp_path / 'metrics'}")


@pytest.fixture
async def exporter():
    """A target that records the path and the ``Authorization`` header of each request."""
    seen = []

    async def handle(request):
        seen.append((request.path, request.headers.get("authorization")))
        return Response(200, [("content-type", "text/plain; version=0.0.4")], b"orders_total 7\nnoise 1\n")

    server = HttpServer(handle, [TCPListener("127.0.0.1", 0)])
    async with running({"exporter": server}):
        yield SimpleNamespace(address="{}:{}".format(*server.addresses[0]), seen=seen)


async def create(cluster, resource, name, namespace="default", **fields):
    metadata = {"name": name, "labels": {"app": "web"}}
    obj = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **fields}
    return await cluster.admin.create(resource, obj, namespace)


async def create_service(cluster):
    await create(cluster, resources.SERVICES, "web", spec={"ports": [{"name": "metrics", "port": 80}]})
    subset = {"addresses": [{"ip": "192.0.2.7"}], "ports": [{"name": "metrics", "port": 80}]}
    await create(cluster, resources.ENDPOINTS, "web", subsets=[subset])


def endpoint_at(exporter, **fields):
    """Return an endpoint whose targets are all relabeled to the test's own exporter."""
    relabelings = [{"targetLabel": "__address__", "replacement": exporter.address}]
    return {"port": "metrics", "relabelings": relabelings, **fields}


async def warning(cluster, name):
    async def messages():
        events = (await cluster.admin.list(resources.EVENTS, "default"))["items"]
        return [f"{event['reason']}: {event['note']}" for event in events if event["regarding"]["name"] == name]

    while not (found := await messages()):
        await SystemClock().sleep(0.05)
    return found[0]


async def test_a_service_is_scraped_with_its_secret_once_the_egress_policy_allows_it(cluster, serving, exporter):
    await create_service(cluster)
    for name in ("login", "other"):
        await create(cluster, resources.SECRETS, name, data={"token": b64encode(b"made-up").decode()})
    endpoint = endpoint_at(
        exporter,
        interval=None,
        authorization={"credentials": {"name": "login", "key": "token"}},
        metricRelabelings=[{"sourceLabels": ["__name__"], "regex": "noise", "action": "Drop"}],
    )
    oauth2 = {
        "clientId": {"secret": {"name": "login", "key": "token"}},
        "clientSecret": {"name": "login", "key": "token"},
        "tokenUrl": f"http://{exporter.address}/token",
    }
    async with serving(cluster.flag, config=CONFIG) as client:

        async def denials():
            targets = (await client.data("targets"))["activeTargets"]
            return sorted(target["scrapePool"] for target in targets if "egress policy" in target["lastError"])

        spec = {"selector": WEB, "endpoints": [endpoint, endpoint_at(exporter, oauth2=oauth2, path="/second")]}
        await create(cluster, SERVICE_MONITORS, "web", spec=spec)
        await becomes(denials, ["serviceMonitor/default/web/0", "serviceMonitor/default/web/1"])
        assert exporter.seen == []

        await allow(cluster.admin, exporter.address)
        (series,) = await client.found('{job="web", __name__=~"orders_total|noise"}')
        wanted = {"job": "web", "namespace": "default", "service": "web", "endpoint": "metrics"}
        assert series["metric"] == {"__name__": "orders_total", "instance": exporter.address, **wanted}
        assert ("/metrics", "Bearer made-up") in exporter.seen
        with pytest.raises(StatusError, match="forbidden"):
            await client_for(cluster.api, USER).get(resources.SECRETS, "other", "default")

        await client.server.reload()
        assert len(client.server.scrapes.pools) == 2
        await cluster.admin.delete(SERVICE_MONITORS, "web", "default")
        await becomes(lambda: client.server.scrapes.pools, {})


async def test_rules_apply_and_invalid_objects_get_events(cluster, serving):
    await create(cluster, resources.SECRETS, "foreign", "kube-system", data={"token": "eA=="})
    foreign = {"bearerTokenSecret": {"name": "foreign", "key": "token", "namespace": "kube-system"}}
    rules = [{"record": "answer", "expr": 42}, {"alert": "High", "expr": "answer > 1", "for": "", "labels": None}]
    async with serving(cluster.flag, config=CONFIG) as client:
        await create(cluster, PROMETHEUS_RULES, "bad", spec={"groups": [{"name": "g", "rules": [{"expr": "1 +"}]}]})
        await create(cluster, POD_MONITORS, "secret", spec={"selector": WEB, "podMetricsEndpoints": [foreign]})
        group = {"name": "g", "rules": rules, "partial_response_strategy": "warn"}
        good = await create(cluster, PROMETHEUS_RULES, "good", spec={"groups": [group]})

        await client.found('ALERTS{alertname="High", alertstate="firing"}')
        (loaded,) = (await client.data("rules"))["groups"]
        assert loaded["file"] == f"default-good-{good['metadata']['uid']}.yaml"
        assert "could not parse expression" in await warning(cluster, "bad")
        assert "Secret 'foreign' not found in namespace 'default'" in await warning(cluster, "secret")
        assert await warning(cluster, "good") == (
            "UnsupportedField: not supported, and so without effect: spec.groups[0].partial_response_strategy"
        )
        await cluster.admin.delete(PROMETHEUS_RULES, "good", "default")
        await becomes(lambda: client.server.rules.groups, [])


@needs_peer("helm")
@pytest.mark.parametrize("folder", ["crds", "templates"])
async def test_a_chart_installs_its_own_crd_and_the_objects_stay(cluster, tmp_path, folder):
    await create(cluster, SERVICE_MONITORS, "web", spec={"selector": WEB, "endpoints": []})
    crd = monitoring_definitions()[0]
    crd["metadata"] = {"name": SERVICE_MONITORS.group_resource}
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["required"] = ["selector"]
    (tmp_path / "chart" / folder).mkdir(parents=True)
    (tmp_path / "chart" / folder / "crd.yaml").write_text(json.dumps(crd))
    (tmp_path / "chart/Chart.yaml").write_text("{apiVersion: v2, name: crds, version: 1.0.0}")
    places = {f"HELM_{name}_HOME": str(tmp_path / name) for name in ("CACHE", "CONFIG", "DATA")}
    arguments = ("install", "crds", tmp_path / "chart", "--wait", "--kubeconfig", tmp_path / "admin")
    helm = await asyncio.create_subprocess_exec(find_peer("helm"), *arguments, env=os.environ | places)
    assert await helm.wait() == 0

    async def names():
        return [item["metadata"]["name"] for item in (await cluster.admin.list(SERVICE_MONITORS))["items"]]

    with pytest.raises(StatusError, match=r"spec\.selector: Required"):
        await create(cluster, SERVICE_MONITORS, "invalid", spec={})
    assert await names() == ["web"]
    await cluster.admin.delete(resources.CUSTOMRESOURCEDEFINITIONS, SERVICE_MONITORS.group_resource)

    async def definitions():
        return (await cluster.admin.list(resources.CUSTOMRESOURCEDEFINITIONS))["items"]

    await becomes(definitions, [])
    assert await names() == []


async def translated(kind, **spec):
    defaults = GlobalConfig()
    defaults.check()
    obj = {"kind": kind, "metadata": {"name": "web", "namespace": "shop"}, "spec": {"selector": WEB, **spec}}
    return await translate_monitor(obj, AssetStore(None, "shop"), JobContext(Path("none"), defaults, EgressPolicy()))


async def test_a_pod_monitor_selects_and_labels_pods():
    selector = {**WEB, "matchExpressions": [{"key": "app.io/canary", "operator": "DoesNotExist"}]}
    (job,) = (
        await translated("PodMonitor", selector=selector, podTargetLabels=["app"], podMetricsEndpoints=[{"port": "m"}])
    ).jobs
    pod = {"namespace": "shop", "pod_name": "web-1", "pod_container_name": "c", "pod_container_port_name": "m"}
    pod |= {"pod_label_app": "web", "pod_labelpresent_app": "true"}

    def labels(**changes):
        found = {f"{META}{name}": value for name, value in (pod | changes).items()} | {"__address__": "pod:80"}
        target = make_target(job, discovered_labels(job, TargetGroup(""), found))
        return target and dict(target.labels)

    assert job.job_name == "podMonitor/shop/web/0"
    assert labels() == {
        "app": "web",
        "container": "c",
        "endpoint": "m",
        "instance": "pod:80",
        "job": "shop/web",
        "namespace": "shop",
        "pod": "web-1",
    }
    assert labels(pod_phase="Succeeded") is None
    assert labels(pod_label_app="webs") is None
    assert labels(pod_container_port_name="http") is None
    assert labels(pod_labelpresent_app_io_canary="true") is None


@pytest.mark.parametrize(
    ("namespaces", "is_trusted"), [({}, True), ({"any": True}, False), ({"matchNames": ["b"]}, False)]
)
async def test_only_the_own_namespaces_loopback_pods_are_trusted(namespaces, is_trusted):
    (job,) = (await translated("ServiceMonitor", namespaceSelector=namespaces, endpoints=[{}])).jobs
    assert (job.trusts_pod_ip, job.trusts_relabeling) == (is_trusted, False)


@pytest.mark.parametrize(
    ("endpoint", "reason"),
    [
        ({"bearerTokenFile": "token"}, "bearerTokenFile is not allowed"),
        ({"tlsConfig": {"caFile": "ca"}}, "caFile is not allowed"),
        ({"tlsConfig": {"keyFile": "key"}}, "keyFile is not allowed"),
        ({"proxyUrl": "http://proxy.invalid"}, "would bypass the egress policy"),
        ({"bearerTokenSecret": {"name": "../../other/secrets/login", "key": "k"}}, "is not the name of a Secret"),
        ({"interval": "5s", "scrapeTimeout": "6s"}, r"endpoints\[0\]: scrape timeout greater"),
        ({"relabelings": [{"regex": "("}]}, "error parsing regexp"),
        ({"port": 80}, r"spec\.endpoints\[0\]\.port"),
    ],
)
async def test_an_endpoint_is_rejected(endpoint, reason):
    with pytest.raises(RejectedError, match=reason):
        await translated("ServiceMonitor", endpoints=[endpoint])


def fallback_config(tmp_path, exporter, own=()):
    """Return a configuration whose included file has three jobs like the bundled ones."""
    labels = {
        "kube-state-metrics": {},
        "kubelet": {"job": "kubelet", "metrics_path": "/metrics"},
        "kubelet/cadvisor": {"job": "kubelet", "metrics_path": "/metrics/cadvisor"},
    }
    jobs = [
        {"job_name": name, "static_configs": [{"targets": [exporter.address], "labels": labels[name]}]}
        for name in labels
    ]
    (tmp_path / "bundled.json").write_text(json.dumps({"scrape_configs": jobs}))
    files = [str(tmp_path / "bundled.json")]
    return json.dumps({"global": {"scrape_interval": "1s"}, "scrape_config_files": files, "scrape_configs": own})


@pytest.fixture
def fallback_flags(tmp_path):
    """The flags that ``sextant up`` gives the metrics server about its bundled jobs."""
    layout = Layout(tmp_path / "cluster").create()
    save_settings(layout, ClusterSettings())
    (metrics,) = (system for system in SYSTEMS if system.name == "metrics")
    return [flag for flag in metrics.command(layout) if flag.startswith("--scrape.")]


async def test_a_bundled_job_is_suspended_while_a_monitor_scrapes_the_same(
    cluster, serving, exporter, tmp_path, fallback_flags
):
    def labelled(job, **fields):
        endpoint = endpoint_at(exporter, **fields)
        endpoint["relabelings"].append({"targetLabel": "job", "replacement": job})
        return endpoint

    await create_service(cluster)
    await allow(cluster.admin, exporter.address)
    async with serving(cluster.flag, *fallback_flags, config=fallback_config(tmp_path, exporter)) as client:

        def bundled():
            return {name for name in client.server.scrapes.pools if not name.startswith("serviceMonitor/")}

        endpoints = [labelled("kube-state-metrics"), labelled("kubelet", path="/metrics/cadvisor")]
        await create(cluster, SERVICE_MONITORS, "web", spec={"selector": WEB, "endpoints": endpoints})
        await becomes(bundled, {"kubelet"})
        assert (await warning(cluster, "web")).startswith("BundledPartReplaced: the bundled job kube")

        await allow(cluster.admin, "127.0.0.1:1")
        for endpoint in endpoints:
            endpoint["relabelings"][0]["replacement"] = "127.0.0.1:1"  # the monitor's targets are down
        await cluster.admin.patch(SERVICE_MONITORS, "web", {"spec": {"endpoints": endpoints}}, "default")
        await becomes(bundled, {"kube-state-metrics", "kubelet", "kubelet/cadvisor"})


async def test_a_tenants_monitor_suspends_no_bundled_job(
    cluster, serving, exporter, tmp_path, fallback_flags, monkeypatch
):
    monkeypatch.setattr("sextant._systems.prometheus.server.CHECK_SECONDS", 0.02)
    await create_service(cluster)
    await allow(cluster.admin, exporter.address)
    endpoint = endpoint_at(exporter)
    endpoint["relabelings"].append({"targetLabel": "job", "replacement": "kube-state-metrics"})
    await create(cluster, SERVICE_MONITORS, "web", spec={"selector": WEB, "endpoints": [endpoint]})
    async with serving(cluster.flag, *fallback_flags, config=fallback_config(tmp_path, exporter)) as client:
        await becomes(lambda: "kube-state-metrics" in client.server.scrapes.pools, False)
        baseline = {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}}
        await cluster.admin.patch(resources.NAMESPACES, "default", baseline)
        await becomes(lambda: "kube-state-metrics" in client.server.scrapes.pools)


@pytest.mark.parametrize(
    ("service", "health", "is_replaced"),
    [("kubernetes", "up", True), ("kubernetes", "unknown", False), ("apiserver", "up", False)],
)
def test_only_a_scraped_api_server_replaces_the_bundled_job(service, health, is_replaced):
    def pool(**labels):
        target = SimpleNamespace(labels=labels, all_labels=labels)
        return SimpleNamespace(active=[SimpleNamespace(target=target, state=SimpleNamespace(health=health))])

    pools = {"apiserver": pool(job="apiserver"), "monitor": pool(job="apiserver", service=service)}
    assert FallbackJobs().update({"apiserver"}, pools) is is_replaced


async def test_a_users_job_replaces_the_bundled_job_of_its_name(serving, exporter, tmp_path, fallback_flags):
    own = [{"job_name": "kube-state-metrics", "metrics_path": "/own", "static_configs": [{"targets": ["127.0.0.1:1"]}]}]
    async with serving(*fallback_flags, config=fallback_config(tmp_path, exporter, own)) as client:
        assert client.server.scrapes.pools["kube-state-metrics"].job.metrics_path == "/own"


async def test_the_service_accounts_files_serve_administrators_only(cluster, serving, fallback_flags, monkeypatch):
    monkeypatch.setattr("sextant._systems.prometheus.monitors.controller.REREAD_SECONDS", 0.2)
    api = SimpleNamespace(address="{}:{}".format(*cluster.api.server.addresses[0]))
    files = "/var/run/secrets/kubernetes.io/serviceaccount"
    tls = {"caFile": f"{files}/ca.crt", "serverName": "kubernetes"}
    endpoint = endpoint_at(api, scheme="https", bearerTokenFile=f"{files}/token", tlsConfig=tls)
    await create_service(cluster)
    await allow(cluster.admin, api.address)
    async with serving(cluster.flag, *fallback_flags, config=CONFIG) as client:
        await create(cluster, SERVICE_MONITORS, "web", spec={"selector": WEB, "endpoints": [endpoint]})
        assert (await client.found('up{job="web"}'))[0]["value"][1] == "1"
        shown = await client.data("scrape_pools/config", scrapePool="serviceMonitor/default/web/0")
        assert "PRIVATE KEY" not in str(shown)
        assert not client.server.scrapes.pools["serviceMonitor/default/web/0"].job.http.follow_redirects

        namespace = await cluster.admin.get(resources.NAMESPACES, "default")
        namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] = "baseline"
        await cluster.admin.update(resources.NAMESPACES, namespace)
        await becomes(lambda: client.server.scrapes.pools, {})
        assert "does not enforce Pod Security" in await warning(cluster, "web")


async def test_a_monitors_zero_does_not_lift_the_built_in_limits():
    (job,) = (await translated("ServiceMonitor", sampleLimit=0, bodySizeLimit="0", endpoints=[{"port": "m"}])).jobs
    assert not job.lifted_limits
