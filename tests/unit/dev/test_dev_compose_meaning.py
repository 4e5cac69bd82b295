"""Compose's exact meaning: the translation, a project's place, and its ports."""

import socket
from contextlib import nullcontext
from ipaddress import IPv4Network
from unittest.mock import AsyncMock

import pytest

from sextant._shared.kube.apimachinery.labels import selector_from_label_selector
from sextant._shared.kube.client.project_ports import release_idle_ports
from sextant._shared.kube.client.resources import CONFIGMAPS, DEPLOYMENTS, SERVICES
from sextant._shared.kube.kinds.hostports import local_ports, local_udp_ports
from sextant._shared.kube.kinds.projects import PublishedPort, services_of
from sextant._systems.kubernetes.node.dns.zone import build_zone
from sextant._systems.kubernetes.node.net import policyrules
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.deploying import low_ports, ports
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests import workloads
from sextant._tools.project.pipeline.placement import Placer
from sextant._tools.project.records import find_project
from sextant._tools.project.workloads import isolation
from sextant._tools.project.workloads.completion import LocalNode, complete, restart_notes
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.ports import free_port


def options_of(folder, services="db: {image: x}", rest="", *, for_containers=False):
    folder.mkdir(exist_ok=True)
    (folder / "compose.yaml").write_text(f"services: {{{services}}}\n{rest}")
    return DevOptions(folder, folder.name, for_containers=for_containers)


def objects_of(options):
    translation = options.contents().compose
    complete(translation, translation.objects, {}, {"x": {}}, LocalNode("10.244.0.1"))
    workloads.mark_objects(translation.objects, options.name)
    return {workloads.describe(obj): obj for obj in translation.objects}


@pytest.mark.parametrize(
    ("keys", "annotation", "expected"),
    [
        ("", "restart", "no"),
        ("restart: 'no'", "restart", "no"),
        ("restart: 'on-failure:3'", "restart", "on-failure:3"),
        ("restart: unless-stopped", "restart", None),
        ("ports: [80]", "probe-until-ready", "true"),
        ("healthcheck: {test: x, interval: 2s, retries: 5, start_period: 7s}", "unhealthy-after", None),
        ("ulimits: {core: 0, nofile: {soft: 1, hard: 2}}", "ulimits", "core=0:0,nofile=1:2"),
    ],
)
def test_what_the_node_is_asked_for(tmp_path, keys, annotation, expected):
    workload = objects_of(options_of(tmp_path, f"a: {{image: x, {keys}}}"))["deployment/a"]
    assert workload["spec"]["template"]["metadata"]["annotations"].get(f"sextant.dev/{annotation}") == expected


def test_another_cluster_names_each_service_that_it_restarts_unasked_and_refuses_a_limit(tmp_path):
    services = "web: {image: x}, db: {image: x, restart: always}, once: {image: x, restart: 'no'}"
    translation = options_of(tmp_path, services).contents(is_local=False).compose
    note = "unlike in Compose, a service without 'restart' runs again when it ends (web)"
    assert restart_notes(translation, translation.objects, None) == [note]
    assert [(one.service, one.key) for one in translation.unmet] == [("once", "restart")]


@pytest.mark.parametrize("written", ["5000:80", "5000:80/udp"])
def test_a_port_that_the_file_names_is_given_or_refused(tmp_path, monkeypatch, written):
    monkeypatch.setattr(ports, "require_free", lambda *_: None)
    monkeypatch.setattr(ports, "_is_free_for_udp", lambda _: True)

    def deploy(name, live, **options):
        _, *services = objects_of(options_of(tmp_path / name, f"{name}: {{image: x, ports: ['{written}']}}")).values()
        ports.expose(services, {}, ports.LocalPorts(live, name, **options), None)
        return [obj for obj in services if obj["spec"].get("type") == "LoadBalancer"]

    first = deploy("shop", [])
    with pytest.raises(DevError, match=r"blog cannot be published at (UDP )?port 5000.*--any-port"):
        deploy("blog", first)
    assert deploy("blog", first, any_port=True)[0]["spec"]["ports"][0]["port"] == 8080


@pytest.mark.parametrize("written", ["8100:80", "8100:80/udp"])
def test_under_dev_a_renamed_service_keeps_its_port(tmp_path, monkeypatch, written):
    monkeypatch.setattr(ports, "require_free", lambda *_: None)
    monkeypatch.setattr(ports, "_is_free_for_udp", lambda _: True)

    def deploy(name, live):
        options = options_of(tmp_path / "shop", f"{name}: {{image: x, ports: ['{written}']}}")
        objects = list(objects_of(options).values())
        ports.expose(objects, {}, ports.LocalPorts(live, "shop"), None)
        return [obj for obj in objects if obj["spec"].get("type") == "LoadBalancer"]

    first = deploy("web", [])
    assert deploy("site", first)[0]["spec"]["ports"][0]["port"] == 8100


def low_services(folder, written):
    objects = objects_of(options_of(folder, f"a: {{image: x, ports: ['{written}']}}"))
    return low_ports.low_port_services(list(objects.values()))


@pytest.mark.parametrize(
    ("has_feature", "is_rootless", "cause"),
    [(True, False, ""), (True, True, "runs without root"), (False, False, "an older Sextant")],
)
async def test_a_low_port_is_refused_only_if_the_node_cannot_bind_it(
    tmp_path, monkeypatch, has_feature, is_rootless, cause
):
    monkeypatch.setattr(low_ports, "first_unprivileged_port", lambda: 443)
    monkeypatch.setattr(low_ports, "nodes_have", AsyncMock(return_value=has_feature))
    lowest = await low_ports.lowest_port(None, is_rootless=is_rootless)
    assert low_services(tmp_path, "80") == []
    web, secure = low_services(tmp_path, "80:80"), low_services(tmp_path, "443:443")
    with pytest.raises(DevError, match=f"port 80, .*{cause}.*--any-port takes 8080") if cause else nullcontext():
        low_ports.require_low_ports(web, lowest)
    low_ports.ask_for_low_ports(web + secure, lowest)
    assert local_ports(web[0]) | local_ports(secure[0]) == {
        80: 8080 if cause else 80,
        443: 443 if has_feature else 8443,
    }


@pytest.mark.parametrize("protocol", ["tcp", "udp"])
@pytest.mark.parametrize("is_taken", [False, True])
def test_a_user_who_may_not_bind_a_low_port_gets_it_from_the_node_if_it_is_free(
    tmp_path, monkeypatch, protocol, is_taken
):
    def bind(_socket, address):
        if address[1] < 1024:
            raise PermissionError

    def deploy(**options):
        services = low_services(tmp_path, f"80:80/{protocol}")
        low_ports.ask_for_low_ports(services, low_ports.LowestPort(1))
        ports.expose(services, {}, ports.LocalPorts([], "shop", **options), None)
        return list((local_ports(services[0]) | local_udp_ports(services[0])).values())

    monkeypatch.setattr(socket.socket, "bind", bind)
    monkeypatch.setattr(ports, "is_bound", lambda *_: is_taken)
    with pytest.raises(DevError, match=r"port 80.*(in use|taken).*--any-port") if is_taken else nullcontext():
        assert deploy() == [80]
    assert deploy(any_port=True) == [8080 if is_taken else 80]


@pytest.mark.parametrize(("protocol", "kind"), [("tcp", socket.SOCK_STREAM), ("udp", socket.SOCK_DGRAM)])
@pytest.mark.parametrize(("address", "is_bound"), [("127.0.0.1", True), ("127.0.0.53", False)])
def test_the_kernels_table_shows_who_has_a_port_of_loopback(protocol, kind, address, is_bound):
    with socket.socket(type=kind) as server:
        server.bind((address, free_port()))
        if protocol == "tcp":
            server.listen()
        assert low_ports.is_bound(server.getsockname()[1], protocol) == is_bound


def test_a_service_admits_those_of_its_project_that_share_a_network(tmp_path):
    services = "db: {image: x, networks: [back]}, api: {image: x, networks: [back, default]}, web: {image: x}"
    policy = objects_of(options_of(tmp_path, services, "networks: {back: }"))["networkpolicy/db-networks"]
    peer, *guests = policy["spec"]["ingress"][0]["from"]
    assert [list(guest["namespaceSelector"]["matchLabels"].values()) for guest in guests] == [["shared"]] * 2
    assert "namespaceSelector" not in peer
    selector = selector_from_label_selector(peer["podSelector"])
    for label in ("app.kubernetes.io/name", "sextant.dev/one-off"):
        assert [name for name in ("db", "api", "web") if selector.matches({label: name})] == ["db", "api"]


def admits(policy, port, namespace="default", **labels):
    """Whether a policy in ``default`` lets a pod through. Its labels are named by their last part."""
    keys = {"name": "app.kubernetes.io/name", "gateway": "gateway.networking.k8s.io/gateway-name"}
    labels = {keys.get(key, f"sextant.dev/{key.replace('_', '-')}"): value for key, value in labels.items()}
    pod = policyrules.PolicyPod(IPv4Network("10.88.0.9"), namespace, "node", labels, {})
    cluster = policyrules.Cluster([pod], {namespace: {"kubernetes.io/metadata.name": namespace}})
    return any(
        port in [entry["port"] for entry in rule.get("ports", [{"port": port}])]
        and (
            "from" not in rule or any(cluster.selected(one, "default") for one in rule["from"] if "ipBlock" not in one)
        )
        for rule in policy["spec"]["ingress"]
    )


def test_dev_keeps_out_other_projects_and_the_services_that_share_no_network(tmp_path):
    services = (
        "db: {image: x, networks: [back], ports: ['6543:5432']}, web: {image: x}, "
        "api: {image: x, networks: [back, default], ports: ['8000:80']}, edge: {image: x, networks: [proxy, default]}"
    )
    objects = objects_of(options_of(tmp_path, services, "networks: {back: , proxy: {name: proxy}}"))
    policies = db, api, edge = [objects[f"networkpolicy/{name}-networks"] for name in ("db", "api", "edge")]
    node = {
        "spec": {"podCIDR": "10.88.1.0/24"},
        "status": {"addresses": [{"type": "InternalIP", "address": "10.0.0.2"}]},
    }
    isolation.close_to_other_projects(policies, list(objects.values()), "shop", [node])
    for label in ("name", "one_off"):
        assert [name for name in ("api", "web") if admits(db, 1, project="shop", **{label: name})] == ["api"]
    assert [admits(db, 5432, **caller) for caller in ({"project": "blog"}, {"name": "web"})] == [True, False]
    for caller in ({}, {"project": "blog", "name": "web"}, {"namespace": "other", "project": "shop"}):
        assert [admits(api, 1, **caller), admits(api, 80, **caller), admits(edge, 1, **caller)] == [False, True, True]
    assert (admits(api, 1, "istio-system"), admits(api, 1, "infra", gateway="shared")) == (True, True)
    blocks = [peer["ipBlock"]["cidr"] for peer in api["spec"]["ingress"][0]["from"] if "ipBlock" in peer]
    assert blocks == ["10.0.0.2/32", "10.88.1.0/31"]


def test_ports_move_while_they_are_taken_and_then_return(tmp_path, monkeypatch):
    monkeypatch.setattr(ports, "require_free", lambda *_: None)
    monkeypatch.setattr(ports, "_is_free_for_udp", lambda _: True)

    def deploy(name, live):
        workload, *others = objects_of(
            options_of(tmp_path / name, f"{name}: {{image: x, ports: [5000, 5000/udp]}}")
        ).values()
        ports.expose(others, {}, ports.LocalPorts(live, name), None)
        return others, services_of([workload], [], others)[0].ports

    first, _ = deploy("shop", [])
    second, published = deploy("blog", first)
    assert published == [PublishedPort(8080, 5000, "tcp"), PublishedPort(8080, 5000, "udp")]
    assert deploy("blog", first + second)[1] == published
    assert [port.published for port in deploy("blog", second)[1]] == [5000, 5000]


@pytest.mark.slow
async def test_only_a_new_project_that_shares_no_volume_gets_a_namespace_of_its_own(tmp_path):
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        client = cluster.client()

        async def place(name, *text, for_containers=True):
            options = options_of(tmp_path / name, *text, for_containers=for_containers)
            record, _ = await Placer(client, options, "default").place()
            return record.namespace

        assert await place("shop", "db: {image: x}", "name: my_store") == "dev-shop"
        assert await find_project(client, tmp_path, "my_store") == await find_project(client, tmp_path / "shop")
        assert (await find_project(client, tmp_path / "shop")).namespace == "dev-shop"
        assert await find_project(client, tmp_path / "elsewhere/shop") is None
        assert await place("shop", for_containers=False) == "dev-shop"
        assert await place("proxy", "a: {image: x}", "networks: {default: {name: edge}}") == "dev-proxy"
        assert await place("cache", "a: {image: x, volumes: ['db:/v']}", "volumes: {db: {name: v}}") == "default"
        metadata = {"name": "sextant-dev.old", "namespace": "default", "labels": {"sextant.dev/record-of": "old"}}
        await client.create(CONFIGMAPS, {"metadata": metadata, "data": {"version": "1", "folder": f"{tmp_path}/old"}})
        assert await place("old") == "default"


@pytest.mark.parametrize(
    ("home", "asker", "is_found"),
    [
        ("shared", "shared", True),
        ("own", "shared", True),
        ("own", "own", False),
        ("", "shared", False),
        ("shared", "", False),
    ],
)
def test_a_name_crosses_namespaces_only_on_a_network_that_both_are_on(home, asker, is_found):
    label = "networks.sextant.dev/edge"
    service = {
        "metadata": {"name": "db", "namespace": "a", "labels": {label: "shared"}},
        "spec": {"clusterIP": "10.0.0.9"},
    }
    labels = {name: {label: value} if value else {} for name, value in (("a", home), ("b", asker))}
    assert bool(build_zone("local", 1, [service], [], labels, labels)._find("db.b.svc.local")) == is_found


@pytest.mark.slow
async def test_only_a_service_that_is_to_have_no_pods_gives_up_its_port(tmp_path):
    objects = objects_of(options_of(tmp_path / "shop", "a: {image: x, ports: [5000]}, b: {image: x, ports: [5000]}"))
    async with Cluster(ClusterOptions(controllers=(), scheduler=False)) as cluster:
        client, wanted = cluster.client(), [objects["service/b-port-5000"]]
        for resource, name in ((DEPLOYMENTS, "deployment/a"), (SERVICES, "service/a-port-5000")):
            objects[name]["metadata"]["namespace"] = "default"
            await client.create(resource, objects[name])
        assert await release_idle_ports(client, wanted) == (set(), {(5000, "tcp")})
        await client.patch(DEPLOYMENTS, "a", {"spec": {"replicas": 0}}, "default")
        assert await release_idle_ports(client, wanted, of_scaled_down=False) == (set(), {(5000, "tcp")})
        assert await release_idle_ports(client, wanted) == ({(5000, "tcp")}, set())


def test_a_secret_has_its_owner_and_mode(tmp_path):
    service = "a: {image: x, secrets: [{source: s, uid: '1', gid: '2', mode: 0400}]}"
    options = options_of(tmp_path, service, "secrets: {s: {file: compose.yaml}}")
    pod = objects_of(options)["deployment/a"]["spec"]["template"]
    [volume] = pod["spec"]["volumes"]
    assert volume["secret"]["defaultMode"] == 0o400
    assert pod["metadata"]["annotations"]["sextant.dev/file-owners"] == f"{volume['name']}=1:2"
    assert "secrets" not in " ".join(one.text for one in options.contents().compose.warnings)


@pytest.mark.parametrize(("uid", "is_local"), [("postgres", True), ("'70'", False)])
def test_a_secret_that_cannot_get_its_owner_is_refused(tmp_path, uid, is_local):
    service = f"a: {{image: x, secrets: [{{source: s, uid: {uid}, gid: '2', mode: 0400}}]}}"
    options = options_of(tmp_path, service, "secrets: {s: {file: compose.yaml}}")
    assert [one.key for one in options.contents(is_local=is_local).compose.unmet] == ["secrets"]


def test_a_networks_addresses_are_refused(tmp_path):
    service = "a: {image: x}"
    rest = "networks: {default: {ipam: {config: [{subnet: 10.1.0.0/24}]}}}"
    unmet = options_of(tmp_path, service, rest).contents().compose.unmet
    assert [one.key for one in unmet] == ["networks.default.ipam.config"]


def test_an_update_of_a_linked_service_restarts_its_user(tmp_path):
    options = options_of(tmp_path / "shop", "db: {image: x}, web: {image: x, links: [db]}")
    assert objects_of(options)["deployment/web"]["metadata"]["annotations"]["sextant.dev/restarts-with"] == "db"
