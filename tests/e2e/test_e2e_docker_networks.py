"""Docker's networks and published ports, as containers and the machine see them."""

import json
import secrets
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from sextant._shared.foundation.linux.netns import open_socket
from sextant._systems.kubernetes.node.dns import message as dns
from tests.support.clusters import needs_node, network_namespace, until
from tests.support.docker.images import IMAGE
from tests.support.rootless import OUTSIDE

pytestmark = [*needs_node, pytest.mark.long, pytest.mark.xdist_group("docker")]
SERVER = "mkdir -p /www; echo served >/www/page; httpd -p 80 -h /www; exec sleep 900"
SERVED = "served\n"


class Site:
    """Makes networks and containers, and remembers them for removal."""

    def __init__(self, engine) -> None:
        self.engine = engine
        self.paths: list[str] = []

    def network(self, **settings) -> str:
        name = f"net-{secrets.token_hex(4)}"
        self.engine.ok("POST", "/networks/create", {"Name": name, **settings})
        self.paths.append(f"/networks/{name}")
        return name

    def create(self, mode="bridge", endpoint=None, script=SERVER, **host_config) -> str:
        config = {"NetworkingConfig": {"EndpointsConfig": {mode: endpoint}}} if endpoint else {}
        if ports := host_config.get("PortBindings"):
            config["ExposedPorts"] = {port: {} for port in ports}
        name = f"net-{secrets.token_hex(4)}"
        self.engine.create(script, name=name, HostConfig={"NetworkMode": mode, **host_config}, **config)
        self.paths.insert(0, f"/containers/{name}")
        return name

    def start(self, *arguments, **settings) -> str:
        name = self.create(*arguments, **settings)
        self.engine.ok("POST", f"/containers/{name}/start")
        until(lambda: self.fetch(name, "127.0.0.1") == SERVED)
        return name

    def fetch(self, container: str, host: str) -> str:
        return self.engine.exec(container, f"timeout 3 wget -qO- http://{host}/page").out

    def settings(self, container: str) -> dict:
        return self.engine.inspect(container)["NetworkSettings"]

    def host_port(self, container: str, port: str = "80/tcp") -> int:
        return int(self.settings(container)["Ports"][port][0]["HostPort"])

    def socket(self, kind=socket.SOCK_STREAM):
        opened = open_socket(self.engine.network_namespace, socket.AF_INET, kind)
        opened.settimeout(20)
        return opened

    def is_served(self, port: int, address: str = "127.0.0.1") -> bool:
        with self.socket() as client, client.makefile() as reply:
            if client.connect_ex((address, port)):
                return False
            client.sendall(b"GET /page HTTP/1.0\r\n\r\n")
            return reply.read().endswith(SERVED)


@pytest.fixture
def site(request):
    site = Site(request.getfixturevalue(getattr(request, "param", "docker")))
    yield site
    for path in site.paths:
        site.engine.ok("DELETE", path, force="1")


with_and_without_root = pytest.mark.parametrize("site", ["docker", "rootless_docker"], indirect=True)


@with_and_without_root
def test_names_and_addresses_are_known_only_on_a_shared_network(site):
    front, back = site.network(), site.network()
    db, client = site.start(back, {"Aliases": ["db"]}), site.start(front)
    address = site.settings(db)["Networks"][back]["IPAddress"]
    assert site.fetch(client, "db") == site.fetch(client, address) == ""
    site.engine.ok("POST", f"/networks/{back}/connect", {"Container": client})
    for host in ("db", db, f"db.{back}", address):
        assert site.fetch(client, host) == SERVED
    assert site.engine.request("DELETE", f"/networks/{back}").status == 403
    site.engine.ok("POST", f"/networks/{back}/disconnect", {"Container": client})
    assert site.fetch(client, "db") == ""
    gateway = site.settings(client)["Networks"][front]["Gateway"]
    assert f"default via {gateway} dev eth0" in site.engine.exec(client, "ip route").out


@with_and_without_root
@pytest.mark.parametrize("servers", [[], [OUTSIDE]], ids=["the machine's", "its own"])
def test_other_names_go_to_a_name_server(site, servers):
    client = site.start(site.network(), Dns=servers)
    with site.socket(socket.SOCK_DGRAM) as server, ThreadPoolExecutor(1) as thread:
        server.bind((OUTSIDE, 53))
        lookup = thread.submit(site.engine.exec, client, "nslookup -type=a outside.test")
        data, sender = server.recvfrom(512)
        answer = dns.Answer(records=[dns.address_record("outside.test", "192.0.2.77")])
        server.sendto(dns.build_reply(dns.parse_query(data), answer), sender)
        assert "192.0.2.77" in lookup.result().out


def test_fixed_addresses_are_set_and_a_refused_connect_changes_nothing(site):
    network = site.network(IPAM={"Config": [{"Subnet": "10.77.0.0/24"}]}, Internal=True)
    fixed = {"IPAMConfig": {"IPv4Address": "10.77.0.9"}, "MacAddress": "02:00:00:00:00:09"}
    seen = site.engine.exec(site.start(network, fixed), "ip address; ip route").out
    assert "10.77.0.9/24" in seen
    assert "02:00:00:00:00:09" in seen
    assert "default via" not in seen
    second = site.start()
    before = site.settings(second)["Networks"]["bridge"]
    reply = site.engine.request("POST", f"/networks/{network}/connect", {"Container": second, "EndpointConfig": fixed})
    assert (reply.status, reply.message) == (403, "Address already in use")
    assert site.settings(second)["Networks"] == {"bridge": before}


def test_the_modes_none_host_and_container(site):
    def output(script, **host_config):
        return site.engine.run(script, HostConfig=host_config).out

    assert output("ip -o -4 address | wc -l", NetworkMode="none") == "1\n"
    assert OUTSIDE in output("ip address", NetworkMode="host")
    owner = site.start(site.network(), {"Aliases": ["owner"]})
    script = "wget -qO- 127.0.0.1/page owner/page; hostname"
    assert output(script, NetworkMode=f"container:{owner}") == site.engine.exec(owner, script).out


def test_a_container_that_has_left_all_networks_starts_without_one(site):
    name = site.create()
    site.engine.ok("POST", "/networks/bridge/disconnect", {"Container": name})
    site.engine.ok("POST", f"/containers/{name}/start")
    assert site.engine.exec(name, "ip -o -4 address | wc -l").out == "1\n"


def test_the_host_name_still_resolves_after_leaving_the_default_network(site):
    name = site.start()
    site.engine.ok("POST", "/networks/bridge/disconnect", {"Container": name})
    assert site.engine.exec(name, "hostname -i").code == 0


def test_a_host_name_with_a_domain_still_resolves_after_leaving_any_network(site):
    network = site.network()
    container = site.engine.start(SERVER, Hostname="web", Domainname="shop.test", HostConfig={"NetworkMode": network})
    site.paths.insert(0, f"/containers/{container}")
    site.engine.ok("POST", f"/networks/{network}/disconnect", {"Container": container})
    assert "\tweb.shop.test web\n" in site.engine.exec(container, "cat /etc/hosts").out


def test_a_renamed_container_has_a_name_on_the_default_network(site):
    web, client = site.start(), site.start(site.network())
    site.engine.ok("POST", "/networks/bridge/connect", {"Container": client})
    assert not site.fetch(client, web)
    site.engine.ok("POST", f"/containers/{web}/rename", name=f"{web}-2")
    site.engine.ok("POST", f"/containers/{web}-2/rename", name=web)
    assert site.fetch(client, web) == SERVED


def test_connect_mends_a_container_whose_network_was_recreated(site):
    network = site.network()
    name = site.start(network)
    site.engine.ok("POST", f"/containers/{name}/stop", t="0")
    site.engine.ok("DELETE", f"/networks/{network}")
    site.engine.ok("POST", "/networks/create", {"Name": network})
    assert site.engine.request("POST", f"/containers/{name}/start").status == 404
    site.engine.ok("POST", f"/networks/{network}/connect", {"Container": name})
    site.engine.ok("POST", f"/containers/{name}/start")


@pytest.mark.parametrize("mode", ["none", "host"])
def test_a_network_that_is_made_after_connect_is_checked_at_the_start(site, mode):
    container, network = site.create(mode, script="true"), f"net-{secrets.token_hex(4)}"
    site.engine.ok("POST", f"/networks/{network}/connect", {"Container": container})
    assert site.engine.request("POST", f"/containers/{container}/start").status == 404
    site.engine.ok("POST", "/networks/create", {"Name": network})
    site.paths.append(f"/networks/{network}")
    assert "cannot be connected" in site.engine.request("POST", f"/containers/{container}/start").message
    site.engine.ok("POST", f"/networks/{network}/disconnect", {"Container": container})
    site.engine.ok("POST", f"/containers/{container}/start")


def test_links_extra_hosts_and_dns_settings(site):
    child = site.start(PortBindings={"80/tcp": []})
    dns = {"Dns": [OUTSIDE], "DnsSearch": ["a.test"], "DnsOptions": ["ndots:2"]}
    parent = site.start(Links=[f"{child}:db"], ExtraHosts=["me:127.0.0.1"], **dns)
    assert site.fetch(parent, "db") == site.fetch(parent, "me") == site.fetch(parent, "$DB_PORT_80_TCP_ADDR") == SERVED
    assert site.engine.exec(parent, "echo $DB_PORT_80_TCP_PORT").out == "80\n"
    assert (
        f"nameserver {OUTSIDE}\nsearch a.test\noptions ndots:2\n"
        in site.engine.exec(parent, "cat /etc/resolv.conf").out
    )


@with_and_without_root
def test_published_ports_answer_on_the_machine_and_at_the_gateway(site):
    with site.socket() as taken:
        taken.bind(("127.0.0.1", 18300))
        taken.listen()
        bindings = [{"HostPort": "18300-18305"}, {"HostIp": OUTSIDE, "HostPort": "18310"}]
        web = site.start(PortBindings={"80/tcp": bindings})
        port = site.host_port(web)
        for wanted, text in ((18300, "address already in use"), (port, "port is already allocated")):
            late = site.create(PortBindings={"80/tcp": [{"HostPort": str(wanted)}]})
            reply = site.engine.request("POST", f"/containers/{late}/start")
            assert reply.status == 500
            assert text in reply.message
    assert site.is_served(port)
    assert site.is_served(18310, OUTSIDE)
    assert not site.is_served(18310)
    client = site.start(site.network(), ExtraHosts=["machine:host-gateway"])
    assert site.fetch(client, f"machine:{port}") == SERVED
    site.engine.ok("POST", f"/containers/{web}/stop", t="0")
    assert not site.is_served(port)


@with_and_without_root
def test_a_udp_port_is_published(site):
    seconds = 10**8 + secrets.randbelow(10**8)  # tells the process, whose number is another one without root
    name = site.start(script=SERVER.replace("900", str(seconds)), PortBindings={"69/udp": []}, PublishAllPorts=True)
    process = int(subprocess.check_output(["pgrep", "-fx", f"sleep {seconds}"]))
    netns = Path(f"/proc/{process}/ns/net")
    with open_socket(netns, socket.AF_INET, socket.SOCK_DGRAM) as server, site.socket(socket.SOCK_DGRAM) as client:
        server.settimeout(20)  # BusyBox has no UDP server
        server.bind(("", 69))
        client.sendto(b"echo", ("127.0.0.1", site.host_port(name, "69/udp")))
        server.sendto(*server.recvfrom(10))
        assert client.recv(10) == b"echo"


def test_a_port_is_on_loopback_by_default_and_follows_its_container_to_another_network(site):
    web = site.start(PortBindings={"80/tcp": [{}]})
    port = site.host_port(web)
    assert not site.is_served(port, OUTSIDE)
    site.engine.ok("POST", f"/networks/{site.network()}/connect", {"Container": web})
    site.engine.ok("POST", "/networks/bridge/disconnect", {"Container": web})
    assert site.is_served(port)
    assert site.fetch(web, web) == SERVED


def test_a_stopped_container_keeps_its_address(site):
    network = site.network()
    web = site.start(network)
    address = site.settings(web)["Networks"][network]["IPAddress"]
    site.engine.ok("POST", f"/containers/{web}/stop", t="0")
    client = site.start(network)
    site.engine.ok("POST", f"/containers/{web}/start")
    assert site.settings(web)["Networks"][network]["IPAddress"] == address
    until(lambda: site.fetch(client, web) == SERVED)


@with_and_without_root
def test_ports_and_names_return_after_a_kill_of_the_node(site):
    web = site.start(site.network(), PortBindings={"80/tcp": [{}]})
    before = site.settings(web)
    site.engine.restart_node()
    assert site.settings(web) == before
    assert site.is_served(site.host_port(web))
    assert site.fetch(web, web) == SERVED


def test_down_removes_bridges_and_rules_and_up_brings_the_network_back(site):
    network, cluster = site.network(), site.engine.cluster
    web = site.start(network, PortBindings={"80/tcp": [{"HostPort": "18320"}]}, Init=True)
    address = site.settings(web)["Networks"][network]["IPAddress"]
    listing = ["sh", "-ec", "ip link; nft list ruleset"]
    assert "sextant-dk" in cluster.run(listing).out
    cluster.stop()
    left = cluster.run(listing).out
    cluster.start("--only", "control-plane,node", "--node-name", "node-1")
    until(site.engine.answers)
    assert "sextant-dk" not in left
    site.engine.ok("POST", f"/containers/{web}/start")
    until(lambda: site.fetch(web, address) == SERVED)
    assert site.is_served(18320)


@pytest.mark.timeout(600)
def test_a_project_keeps_its_moved_port_and_its_callers_when_it_leaves_workloads(site, tmp_path):
    cluster, name = site.engine.cluster, f"net-{secrets.token_hex(4)}"
    server = {"image": IMAGE, "command": ["sh", "-c", SERVER], "stop_grace_period": "0s"}
    services = {f"{name}-web": server | {"ports": ["8008:80"]}, f"{name}-open": server | {"networks": ["shared"]}}
    document = {"name": name, "services": services, "networks": {"shared": {"name": name}}}
    (tmp_path / "compose.yaml").write_text(json.dumps(document))
    command = ["env", f"--chdir={tmp_path}", sys.executable, "-m", "sextant"]

    def sextant(line, *more) -> str:
        variables = {"SEXTANT_DATA_DIR": str(cluster.data_dir)}
        done = cluster.run([*command, *line.split(), *more], env=variables, timeout=300)
        assert done.code == 0, done.err
        return done.out

    sextant(f"create namespace {name}")
    stranger = {"containers": [{"name": "main", "image": IMAGE, "command": ["sleep", "900"]}]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "stranger"}, "spec": stranger}
    (tmp_path / "pod.json").write_text(json.dumps(pod))
    sextant(f"create -n {name} -f pod.json")
    try:
        sextant("dev --once --any-port")
        moved = int(sextant(f"compose port {name}-web 80").rpartition(":")[2])
        sextant("compose --any-port up -d")
        until(lambda: moved != 8008 and site.is_served(8008) and site.is_served(moved))
        namespace = site.engine.inspect(f"{name}-{name}-web-1")["Sextant"]["Namespace"]
        script = f"for one in web open; do nc -w 3 {name}-$one.{namespace} 80 -e true && echo $one; done; :"
        until(lambda: sextant(f"exec -n {name} stranger -- sh -c", script) == "open\n")
        with cluster.running([*command, "port-forward", "-n", namespace, f"service/{name}-web", "18008:80"]):
            until(lambda: site.is_served(18008))
    finally:
        sextant(f"delete namespace {name} --wait=false")
        sextant("compose down")


def test_a_server_sees_the_address_of_a_client_on_another_machine(docker, site):
    script = (
        "mkdir -p /www/cgi-bin; printf '#!/bin/sh\\necho; echo $REMOTE_ADDR' >/www/cgi-bin/peer; "
        "chmod +x /www/cgi-bin/peer; exec httpd -f -p 0.0.0.0:80 -h /www"
    )
    name = site.create(script=script, PortBindings={"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "18081"}]})
    docker.ok("POST", f"/containers/{name}/start")
    with network_namespace() as other:
        cable = f"ip link add lan up type veth peer eth0 netns {other[1].split('/')[2]}"
        assert docker.cluster.run(["sh", "-ec", f"{cable}; ip address add 198.51.100.1/24 dev lan"]).code == 0
        subprocess.run(
            [*other, "sh", "-ec", "ip address add 198.51.100.77/24 dev eth0; ip link set eth0 up"], check=True
        )

        def seen() -> str:
            curl = ["curl", "--noproxy", "*", "-sm", "3", "http://198.51.100.1:18081/cgi-bin/peer"]
            return subprocess.run([*other, *curl], capture_output=True, text=True, check=False).stdout.strip()

        until(seen)
        assert seen() == "198.51.100.77"
        docker.ok("POST", f"/containers/{name}/stop", t=0)
        until(lambda: "18081" not in docker.cluster.run(["nft", "list", "table", "inet", "sextant_docker"]).out)
