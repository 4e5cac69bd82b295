"""What each detector finds. No detector is used here that would look for a server by itself."""

import json
import socket
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from sextant._systems.collector.component import PROCESSOR, Signal
from sextant._systems.collector.confmap.decoding import InvalidError
from sextant._systems.collector.processors.resource_detection import factory
from sextant._systems.collector.processors.resource_detection.detection import Detection, DetectionFailedError
from sextant._systems.collector.processors.resource_detection.processor import ResourceDetection
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.http_stub import answering
from sextant._tools.testkit.telemetry import Sink, settings_for
from sextant._tools.testkit.telemetry_data import configured, payload, processor, resources


async def found(config: str, environ: dict[str, str] | None = None, root: Path = Path("/nowhere")) -> dict[str, Any]:
    _, values = configured(PROCESSOR, "resource_detection", config)
    return await Detection(values, settings_for("resource_detection"), environ or {}, root).detect()


QUICK = "retry: {enabled: false}"


async def test_environment() -> None:
    environ = {"OTEL_RESOURCE_ATTRIBUTES": "a=1, b.c = x%20y ,d="}
    assert await found("{}", environ) == {"a": "1", "b.c": "x y", "d": ""}
    only = "{env: {attributes: {included: ['b*', a], excluded: ['?']}}}"
    assert await found(only, environ) == {"b.c": "x y"}
    with pytest.raises(ExceptionGroup) as caught:
        await found(f"{{{QUICK}}}", {"OTEL_RESOURCE_ATTRIBUTES": "nothing"})
    assert caught.group_contains(DetectionFailedError, match="invalid resource format")


async def test_platforms_by_environment() -> None:
    heroku = await found("detectors: [heroku]", {"HEROKU_APP_ID": "1", "HEROKU_APP_NAME": "shop"})
    assert heroku == {"heroku.app.id": "1", "service.name": "shop", "cloud.provider": "heroku"}
    assert await found("detectors: [lambda]") == {}
    function = await found("detectors: [lambda]", {"AWS_LAMBDA_FUNCTION_NAME": "f", "AWS_REGION": "eu-1"})
    assert (function["faas.name"], function["cloud.region"], function["cloud.platform"]) == ("f", "eu-1", "aws_lambda")


def machine(root: Path) -> Path:
    texts = {
        "etc/machine-id": "abc\n",
        "etc/os-release": 'NAME="Ubuntu"\nVERSION="24.04 LTS"\nVERSION_ID="24.04"\n',
        "proc/cpuinfo": "vendor_id\t: Vendor\nmodel name\t: Fast\ncache size\t: 512 KB\n\nvendor_id\t: Other\n",
        "proc/net/fib_trie": "Local:\n  |-- 10.0.0.5\n     /32 host LOCAL\n  |-- 127.0.0.1\n     /32 host LOCAL\n",
        "proc/net/if_inet6": "fe800000000000000000000000000001 02 40 20 80 eth0\n",
        "sys/class/net/eth0/address": "02:42:ac:11:00:02\n",
        "sys/class/net/lo/address": "00:00:00:00:00:00\n",
    }
    for name, text in texts.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root


async def test_system(tmp_path: Path) -> None:
    names = [
        "host.id",
        "host.ip",
        "host.mac",
        "host.interface",
        "host.cpu.vendor.id",
        "host.cpu.cache.l2.size",
        "os.version",
    ]
    switches = ", ".join(f"{name}: {{enabled: true}}" for name in names)
    config = f"{{detectors: [system], system: {{hostname_sources: [os], resource_attributes: {{{switches}}}}}}}"
    result = await found(config, root=machine(tmp_path))
    assert result.pop("host.name")
    assert result == {
        "os.type": "linux",
        "host.id": "abc",
        "host.ip": ["10.0.0.5", "fe80::1"],
        "host.mac": ["02-42-AC-11-00-02"],
        "host.interface": ["eth0"],
        "host.cpu.vendor.id": "Vendor",
        "host.cpu.cache.l2.size": 512,
        "os.version": "24.04",
    }


async def test_servers_are_only_asked_where_the_configuration_says() -> None:
    document = {"region": "eu-1", "instanceId": "i-1", "instanceType": "big"}
    paths = {
        "/latest/api/token": "secret",
        "/latest/dynamic/instance-identity/document": json.dumps(document),
        "/latest/meta-data/hostname": "box",
        "/latest/meta-data/tags/instance": "team\nother\neks:cluster-name",
        "/latest/meta-data/tags/instance/eks:cluster-name": "shop",
        "/metadata/instance/compute": json.dumps({"resourceGroupName": "MC_group_shop_north"}),
        "/latest/meta-data/tags/instance/team": "red",
        "/info": json.dumps({"Name": "dock", "OSType": "Linux"}),
    }
    async with answering(paths) as server:
        result = await found(f"{{detectors: [ec2], ec2: {{endpoint: '{server.url}', tags: [^team$]}}}}")
        assert (result["cloud.region"], result["host.id"], result["host.name"]) == ("eu-1", "i-1", "box")
        assert result["ec2.tag.team"] == "red"
        assert server.requests[-1].headers.get("x-aws-ec2-metadata-token") == "secret"
        named = f"{{endpoint: '{server.url}', resource_attributes: {{k8s.cluster.name: {{enabled: true}}}}}}"
        for cloud, name in (("aws", "eks"), ("azure", "aks")):
            result = await found(f"{{detectors: [{name}], {name}: {named}}}")
            assert result == {"cloud.provider": cloud, "cloud.platform": f"{cloud}_{name}", "k8s.cluster.name": "shop"}
        result = await found("detectors: [docker]", {"DOCKER_HOST": server.url.replace("http", "tcp")})
        assert result == {"host.name": "dock", "os.type": "linux"}
        with pytest.raises(ExceptionGroup) as caught:
            await found(
                f"{{detectors: [gcp], gcp: {{endpoint: '{server.url}'}}, fail_on_missing_metadata: true, {QUICK}}}"
            )
        assert caught.group_contains(DetectionFailedError, match="answered 404")


@pytest.mark.slow
async def test_a_node_of_a_cluster(monkeypatch: pytest.MonkeyPatch) -> None:
    async with Cluster(ClusterOptions(listen=True)) as cluster:
        client = cluster.client()
        node = await client.call(
            "POST", "/api/v1/nodes", (), {"kind": "Node", "apiVersion": "v1", "metadata": {"name": "n1"}}
        )
        system = await client.call("GET", "/api/v1/namespaces/kube-system")
        monkeypatch.setenv("KUBECONFIG", str(cluster.kubeconfig))
        config = "{detectors: [k8snode], k8snode: {auth_type: kubeConfig}}"
        assert await found(config, {"K8S_NODE_NAME": "n1"}) == {
            "k8s.node.name": "n1",
            "k8s.node.uid": node["metadata"]["uid"],
            "k8s.cluster.uid": system["metadata"]["uid"],
        }
        assert await found(config) == {}


@pytest.mark.parametrize(("override", "expected"), [("true", {"a": "1", "b": "2"}), ("false", {"a": "own", "b": "2"})])
async def test_resources_get_what_was_found(override: str, expected: dict[str, str]) -> None:
    _, values = configured(PROCESSOR, "resource_detection", f"override: {override}")
    sink, settings = Sink(), settings_for("resource_detection")
    environ = {"OTEL_RESOURCE_ATTRIBUTES": "a=1,b=2"}
    stage = ResourceDetection(values, settings, sink, Detection(values, settings, environ))
    await stage.start(None)  # type: ignore[arg-type]
    await stage.consume(payload(Signal.LOGS, [{"body": "x"}], {"a": "own"}))
    assert resources(sink.payloads[0]) == [expected]


@pytest.mark.parametrize(
    ("config", "problem"),
    [
        ("detectors: [moon]", "invalid detector key: moon"),
        ("system: {resource_attributes: {x: {enabled: true}}}", "has invalid keys: x"),
        ("timeout: 0s", "retry.enabled requires either timeout > 0"),
    ],
)
async def test_mistakes(config: str, problem: str) -> None:
    with pytest.raises(InvalidError, match=problem):
        await found(config)


@pytest.mark.parametrize(
    ("config", "message"),
    [
        ("{detectors: [env, ecs], ecs: {resource_attributes: {}}}", "the detector ecs is not implemented"),
        ("{headers: {a: b}, proxy_url: 'http://127.0.0.1:1'}", "does not support headers, proxy_url"),
    ],
)
def test_what_would_not_be_detected_as_written_is_refused(config, message) -> None:
    with pytest.raises((ValueError, InvalidError), match=message):
        processor("resource_detection", config, Signal.TRACES, Sink())


def test_the_default_endpoints_are_the_collectors(monkeypatch) -> None:
    """No processor is made: a default address must never be dialled from a test."""

    def endpoints(text, **environ):
        monkeypatch.setattr(factory, "os", SimpleNamespace(environ=environ))
        config = factory.build(Signal.TRACES, configured(PROCESSOR, "resource_detection", text)[1], None, None)
        sections = {name: getattr(config, name) for name in (*clouds, "docker")}
        return {name: section.endpoint for name, section in sections.items() if section.endpoint}

    monkeypatch.setattr(factory, "ResourceDetection", lambda config, *_: config)
    clouds = ["ec2", "eks", "gcp", "azure", "aks"]
    assert endpoints("{}") == endpoints("detectors: [eks, aks]") == {}
    assert endpoints(f"detectors: {clouds}", KUBERNETES_SERVICE_HOST="k") == dict.fromkeys(
        clouds, "http://169.254.169.254"
    )
    assert endpoints("detectors: [docker]") == {"docker": "unix:///var/run/docker.sock"}
    assert endpoints("detectors: [ec2, gcp]", AWS_EC2_METADATA_DISABLED="True", GCE_METADATA_HOST="g:1") == {
        "gcp": "http://g:1"
    }
    assert endpoints("{detectors: [ec2], ec2: {endpoint: own}}") == {"ec2": "own"}


async def test_a_silent_or_absent_server_means_another_platform(tmp_path) -> None:
    assert await found(f"{{detectors: [docker], docker: {{endpoint: 'unix://{tmp_path}/none'}}, {QUICK}}}") == {}
    with socket.create_server(("127.0.0.1", 0)) as silent:
        config = f"detectors: [gcp], timeout: 50ms, gcp: {{endpoint: 'http://127.0.0.1:{silent.getsockname()[1]}'}}"
        assert await found(f"{{{config}}}") == {}
        with pytest.raises(ExceptionGroup):
            await found(f"{{{config}, fail_on_missing_metadata: true}}")
