"""Which ports a project's container may have, and how a system lends its own."""

import socket
import sys
from ipaddress import IPv4Address, IPv4Network

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.port_table import port_table
from sextant._cluster.settings import ClusterSettings
from sextant._shared.foundation.unix_sockets import short_address
from sextant._shared.kube.kinds.projects import PUBLISHES_ANNOTATION
from sextant._shared.wire.lent_ports import hand_over, is_own, mark_as_own
from sextant._shared.wire.relayed import relay_source, relayed_sender
from sextant._systems.containers.docker.container import Container
from sextant._systems.containers.docker.model.extension import ContainerExtension
from sextant._systems.containers.docker.model.ports import Binding
from sextant._systems.containers.docker.networks.port_rights import Access, PortRights, is_kept_from_projects
from sextant._systems.kubernetes.node.net.ownership import Ownership
from sextant._tools.compose import ports

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has a node")


def test_ports_are_free_lent_or_kept_as_their_systems_run(tmp_path):
    def access(port, image="app", host_ip="", added=(), is_of_project=True):
        table = port_table(ClusterSettings(added=added), Layout(tmp_path))
        container = Container("id", "web", 0, "", {"Image": image, "Env": None}, {})
        container.extension = ContainerExtension(namespace="shop", project="shop") if is_of_project else None
        rights = PortRights(container, table, Ownership.configured(filter(is_kept_from_projects, table), {}))
        try:
            return rights.access(Binding(80, "tcp", host_ip, range(port, port + 1)), port)
        except OSError:
            return None

    assert access(9090) is access(8008, added=("inference",)) is Access.BORROWED
    assert access(9093) is access(2379) is access(5000, is_of_project=False) is Access.FULL
    assert (access(8008), access(5000)) == (Access.NO_OWN_CLIENTS, Access.NO_REGISTRY_REQUESTS)
    assert {access(6443), access(7470), access(5000, "registry:2"), access(5000, added=("registry",))} == {None}
    assert {access(port, host_ip="::1") for port in (5000, 8008, 9090)} == {None}


@pytest.mark.parametrize(("is_marked", "is_borrowed"), [(False, True), (True, True), (False, False)])
def test_only_other_programs_connections_go_to_a_borrower(tmp_path, is_marked, is_borrowed):
    with (
        socket.create_server(("127.0.0.1", 0)) as system,
        socket.socket(socket.AF_UNIX) as borrower,
        socket.socket() as client,
    ):
        with short_address(tmp_path / "borrower") as address:
            borrower.bind(address)
        if is_borrowed:
            borrower.listen()
        if is_marked:
            mark_as_own(client)
        client.connect(system.getsockname())
        connection, (peer, _) = system.accept()
        with connection:
            assert hand_over(connection, peer, tmp_path / "borrower") == (is_borrowed and not is_marked)


def test_a_relayed_container_is_known_by_its_address_and_never_as_a_pod():
    pods = IPv4Network("10.88.0.0/16")
    for address in ("10.88.0.7", "10.5.0.2", "10.192.16.2", "172.28.0.2", "192.168.9.2", "198.19.0.2"):
        source = relay_source(address, pods)
        assert is_own(source)
        assert str(relayed_sender(IPv4Address(source), pods)) == address
    stranger = relayed_sender(IPv4Address(relay_source("10.216.0.1", pods)), pods)  # ends as the node's address does
    assert stranger not in pods
    assert not stranger.is_loopback


def test_the_ports_of_workloads_outlast_their_down(tmp_path):
    metadata = {"name": "web-port-9090", "annotations": {PUBLISHES_ANNOTATION: "web"}}
    service = {"metadata": metadata, "spec": {"ports": [{"port": 8081, "protocol": "TCP"}]}}
    ports.remember(tmp_path, "default", "shop", [service, {"metadata": {"name": "db-2"}}])
    ports.remember(tmp_path, "default", "shop", [])
    assert ports.extension(tmp_path, "default", "shop", "web")["Former"] == {"9090/tcp": 8081}
    assert ports.extension(tmp_path, "other", "shop", "web")["Former"] == {}
