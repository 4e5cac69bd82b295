"""The program kube-controller-manager: its flags, its credentials and its port."""

from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.client.endpoint import client_for, connect
from sextant._shared.kube.client.kubeconfig import ClientConfig, single_user, write
from sextant._shared.kube.client.resources import (
    CLUSTERROLES,
    DEPLOYMENTS,
    EVENTS,
    LEASES,
    NODES,
    PODS,
    SERVICEACCOUNTS,
)
from sextant._shared.wire.http.server import TCPListener
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.etcd.local import local_engine
from sextant._systems.kubernetes.apiserver.assembly import FeaturesConfig
from sextant._systems.kubernetes.apiserver.factory import CompleteApiServer, ServerConfig
from sextant._systems.kubernetes.apiserver.features import Feature
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._systems.kubernetes.apiserver.server import ApiServerConfig
from sextant._systems.kubernetes.controllers.builtin import CONTROLLERS
from sextant._systems.kubernetes.controllers.program.flags import kube_controller_manager
from sextant._systems.kubernetes.controllers.program.names import ABSENT, ALIASES
from sextant._systems.kubernetes.controllers.program.standalone import Standalone
from sextant._tools.simulation.builder import Blueprint, build_cluster
from sextant._tools.simulation.clock import SimulationClock
from sextant._tools.simulation.workers import Workers
from sextant._tools.testkit.ports import free_port
from tests.support.waits import becomes

UNUSED_SERVER = "--master=https://api.invalid"


def configured(*arguments):
    systems = {}
    kube_controller_manager(arguments, lambda given, **_: systems.update(given))
    return systems["kube-controller-manager"]


def test_controllers_are_chosen_by_present_and_former_names():
    names = configured(
        UNUSED_SERVER, "--controllers=*,bootstrapsigner,-ttl,-job,-selinux-warning", "--controllers=-podgc"
    )
    assert set(CONTROLLERS) - set(names.controllers.controllers) == {
        "job-controller",
        "ttl-controller",
        "pod-garbage-collector-controller",
    }
    assert set(ALIASES.values()) <= {*CONTROLLERS, *ABSENT}
    assert ABSENT.isdisjoint(CONTROLLERS)


def test_flags_reach_the_controllers(capsys):
    config = configured(
        UNUSED_SERVER,
        "--leader-elect-lease-duration=1m",
        "--node-monitor-grace-period=2m",
        "--concurrent-job-syncs=9",
        "--cluster-name=kubernetes",
    )
    assert (config.lease.name, config.lease.lease_seconds) == ("kube-controller-manager", 60)
    assert (config.controllers.node_grace_seconds, config.controllers.concurrency) == (120, {"job": 9})
    assert "--cluster-name has no effect" in capsys.readouterr().err
    assert configured(UNUSED_SERVER, "--leader-elect=false").lease is None


@pytest.mark.parametrize(
    ("flags", "text"),
    [
        ("--nope", "unknown flag: --nope"),
        ("--controllers=jobs", "unknown controllers ['jobs']"),
        ("--controllers=selinux-warning", "selinux-warning-controller is not implemented"),
        ("--allocate-node-cidrs", "needs --cluster-cidr"),
        ("--allocate-node-cidrs --cluster-cidr=10.0.0.0/8,11.0.0.0/8", "different IP family"),
        ("--allocate-node-cidrs --cluster-cidr=10.0.0.0/25", "must be 25 to 32, not 24"),
        ("--allocate-node-cidrs --cluster-cidr=fd00::/32", "must be 32 to 48, not 64"),
        ("--allocate-node-cidrs --cluster-cidr=fd00::/56 --node-cidr-mask-size-ipv4=24", "single-stack IPv6"),
        ("--allocate-node-cidrs --cluster-cidr=10.0.0.0/8,fd00::/56 --node-cidr-mask-size=24", "dual-stack"),
        ("--cidr-allocator-type=CloudAllocator", "RangeAllocator"),
        ("--leader-elect-lease-duration=1s", "renew deadline < lease duration"),
        ("--cluster-signing-key-file=ca.key", "belong together"),
        ("--cluster-signing-key-file=absent.key --cluster-signing-cert-file=absent.crt", "absent.crt"),
        ("--concurrent-job-syncs=0", "greater than 0"),
    ],
)
def test_wrong_flags(flags, text, capsys):
    assert kube_controller_manager([UNUSED_SERVER, *flags.split()], None) == 1
    assert text in capsys.readouterr().err


@pytest.mark.ci
async def test_it_works_with_kubeadms_flags_and_rights(tmp_path):
    pki, engine = ClusterPKI(tmp_path / "pki", SystemClock()), local_engine(tmp_path / "store", SystemClock())
    serving, own, port = pki.server([]), pki.controller_manager(), free_port()
    listener = TCPListener("127.0.0.1", 0, ServerTLS(str(serving.certificate), str(serving.key), str(pki.ca_file)))
    api = CompleteApiServer(ServerConfig(ApiServerConfig([listener]), FeaturesConfig(pki)), engine)
    admin = client_for(api, "admin", ("system:masters",))

    async def pods():
        return len((await admin.list(PODS, "default"))["items"])

    async with running({"store": engine, "apiserver": api}, {"apiserver": ("store",)}):
        url, keys = f"https://127.0.0.1:{api.server.addresses[0][1]}", (own.certificate, own.key)
        write(tmp_path / "config", single_user(url, "own", pki.ca_bundle(), *(file.read_bytes() for file in keys)))
        config = configured(
            *(f"--{name}={tmp_path / 'config'}" for name in ("kubeconfig", "authentication-kubeconfig")),
            *(f"--{name}={pki.ca_file}" for name in ("root-ca-file", "client-ca-file", "cluster-signing-cert-file")),
            f"--cluster-signing-key-file={pki.ca_key_file}",
            f"--secure-port={port}",
            "--controllers=*,bootstrapsigner,tokencleaner",
            "--use-service-account-credentials=true",
        )
        template = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "app", "image": "app:1"}]}}
        spec = {"replicas": 3, "selector": {"matchLabels": {"a": "b"}}, "template": template}
        await admin.create(DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": spec}, "default")
        async with running({"manager": Standalone(config)}):
            await becomes(pods, 3)
            assert await admin.get(SERVICEACCOUNTS, "deployment-controller", "kube-system")
            prober = connect(ClientConfig(f"https://127.0.0.1:{port}", insecure=True))
            assert (await prober.transport.request("GET", "/healthz")).status == 200
            assert (await prober.transport.request("GET", "/metrics")).status in {401, 403}
            await prober.close()
        assert not (await admin.get(LEASES, "kube-controller-manager", "kube-system"))["spec"].get("holderIdentity")


@pytest.mark.parametrize("name", ["route", "node-route-controller", "cloud-node-lifecycle", "podcheckpoint-controller"])
def test_a_controller_that_only_upstream_has_can_be_disabled(name):
    assert set(configured(UNUSED_SERVER, f"--controllers=*,-{name}").controllers.controllers) == set(CONTROLLERS)


def test_service_is_the_former_name_of_the_load_balancer_controller():
    assert configured(UNUSED_SERVER, "--controllers=service").controllers.controllers == ("service-lb-controller",)


@asynccontextmanager
async def managed(directory, *flags):
    """Run the configured controllers beside an API server that, like kube-apiserver, aggregates no roles."""
    clock, config = SimulationClock(), configured(UNUSED_SERVER, *flags).controllers
    server = ServerConfig(ApiServerConfig(), FeaturesConfig(features=[Feature.BOOTSTRAP], authorization=False))
    create = partial(Workers, clock=clock, directory=directory, controllers=config, scheduler=None)
    async with AsyncExitStack() as stack:
        api, workers = await build_cluster(stack, Blueprint(directory, server, create), clock)
        yield client_for(api, "admin", ("system:masters",)), workers


@pytest.mark.slow
async def test_nodes_get_the_free_cidrs_of_each_family(tmp_path):
    ranges = "--cluster-cidr=fd00::/56,10.0.0.0/22", "--service-cluster-ip-range=10.0.0.16/28"
    async with managed(tmp_path, "--controllers=nodeipam", "--allocate-node-cidrs", *ranges) as (client, workers):
        for name, spec in [("a", {"podCIDR": "10.0.2.0/23"}), ("b", {}), ("c", {})]:
            await client.create(NODES, {"metadata": {"name": name}, "spec": spec})
            await workers.settle()
        found = [node["spec"].get("podCIDRs") for node in (await client.list(NODES))["items"]]
        assert found == [["10.0.2.0/23"], ["fd00::/64", "10.0.1.0/24"], None]
        await client.delete(NODES, "a")
        await workers.advance(15)
        assert (await client.get(NODES, "c"))["spec"]["podCIDRs"][1] == "10.0.2.0/24"
        assert {event["reason"] for event in (await client.list(EVENTS))["items"]} == {"CIDRNotAvailable"}


@pytest.mark.slow
async def test_aggregated_roles_follow_the_roles_that_they_select(tmp_path):
    rule = {"apiGroups": ["example.com"], "resources": ["widgets"], "verbs": ["get"]}
    metadata = {"name": "widgets", "labels": {"rbac.authorization.k8s.io/aggregate-to-view": "true"}}
    async with managed(tmp_path, "--controllers=clusterrole-aggregation") as (client, workers):
        await client.create(CLUSTERROLES, {"metadata": metadata, "rules": [rule, rule]})
        await workers.settle()
        assert (await client.get(CLUSTERROLES, "admin"))["rules"].count(rule) == 1
        await client.delete(CLUSTERROLES, "widgets")
        await workers.settle()
        assert rule not in (await client.get(CLUSTERROLES, "admin"))["rules"]
