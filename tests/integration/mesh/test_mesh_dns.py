"""The DNS proxy and the automatic addresses of ServiceEntries."""

import asyncio
import ipaddress
import json
import socket
import struct

import pytest

from sextant._systems.mesh.generate.config_generator import snapshot_for
from sextant._systems.mesh.inject.pods import InjectionConfig, inject
from sextant._systems.mesh.model.auto_addresses import auto_address
from sextant._systems.mesh.model.service_registry import services_in
from sextant._systems.mesh.model.workloads import Workload
from sextant._systems.mesh.xds.documents import document_of
from sextant._systems.mesh.xds.resources import LISTENER
from sextant._tools.testkit.ports import free_port
from tests.support.meshes import ENVOY, needs_envoy, obj, world_of
from tests.support.waits import becomes

pytestmark = needs_envoy
A, AAAA = 1, 28


def entry(host, more="resolution: DNS", name=None, **meta):
    ports = "ports: [{number: 5432, name: tcp, protocol: TCP}]"
    return obj("ServiceEntry", f"hosts: ['{host}'], {ports}, {more}", name or host.strip("*."), **meta)


def addresses(world):
    return {service.hostname: auto_address(world, service) for service in services_in(world, "")}


async def lookup(port, host, kind=A):
    """Return the last address of the answer, "" if there is none, or None if nothing answers."""
    name = b"".join(bytes([len(label)]) + label.encode() for label in f"{host}.".split("."))
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.setblocking(False)
        client.connect(("127.0.0.1", port))
        client.send(struct.pack("!6H", 7, 0x100, 1, 0, 0, 0) + name + struct.pack("!HH", kind, 1))
        try:
            answer = await asyncio.wait_for(asyncio.get_running_loop().sock_recv(client, 512), 5)
        except ConnectionRefusedError, TimeoutError:
            return None
    return ipaddress.ip_address(answer[-4 if kind == A else -16 :]) if answer[7] else ""


def test_a_patch_of_every_listener_spares_the_dns_proxy():
    keepalive = "socket_options: [{level: 6, name: 4, int_value: 60, state: STATE_PREBIND}]"  # only TCP has it
    patch = obj(
        "EnvoyFilter", f"configPatches: [{{applyTo: LISTENER, patch: {{operation: MERGE, value: {{{keepalive}}}}}}}]"
    )
    listeners = snapshot_for(world_of(entry("db.test"), patch), Workload(captures_dns=True), ())[LISTENER].resources
    assert [name for name, found in listeners.items() if "socket_options" not in document_of(found)] == ["dns"]


def test_no_entry_takes_the_name_of_a_service():
    fixed = "addresses: [198.51.100.7]"
    world = world_of(
        obj("Service", "clusterIP: 10.96.0.9, ports: [{port: 80}]", "web"),
        entry("web.default.svc.cluster.local"),
        entry("*.default.svc.cluster.local", fixed, "other/it"),
        entry("*.local", fixed),
        entry("unspecified.test", "addresses: [0.0.0.0]"),
        entry("db.vms.svc.cluster.local", fixed),
    )
    listener = document_of(snapshot_for(world, Workload(captures_dns=True), ())[LISTENER].resources["dns"])
    table = listener["listener_filters"][0]["typed_config"]["value"]["server_config"]["inline_dns_table"]
    assert [domain["name"] for domain in table["virtual_domains"]] == ["db.vms.svc.cluster.local"]


async def test_envoy_resolves_the_hosts_that_a_sidecar_imports():
    world = world_of(
        entry("db.test"),
        entry("*.fixed.test", "addresses: [198.51.100.7, 198.51.100.0/24]"),
        entry("passed.test", "resolution: NONE"),
        entry("declined.test", labels={"networking.istio.io/enable-autoallocate-ip": "false"}),
        entry("hidden.test", "resolution: DNS, exportTo: ['.']", "other/it"),
    )
    listener, port = (
        document_of(snapshot_for(world, Workload(captures_dns=True), ())[LISTENER].resources["dns"]),
        free_port(),
    )
    listener["address"]["socket_address"]["port_value"] = port
    document = json.dumps({"static_resources": {"listeners": [listener]}})
    flags = ("--disable-hot-restart", "--concurrency", "1", "-l", "error", "--config-yaml")
    envoy = await asyncio.create_subprocess_exec(ENVOY, *flags, document)
    try:
        automatic = ipaddress.ip_address(addresses(world)["db.test"])
        await becomes(lambda: lookup(port, "db.test"), automatic)
        assert (await lookup(port, "db.test", AAAA)).ipv4_mapped == automatic
        assert str(await lookup(port, "a.fixed.test")) == "198.51.100.7"
        assert [await lookup(port, f"{name}.test") for name in ("passed", "declined", "hidden")] == ["", "", ""]
    finally:
        envoy.kill()
        await envoy.wait()


def test_hosts_on_one_port_get_a_listener_each_only_with_dns_capture():
    world = world_of(entry("a.test"), entry("b.test"))

    def names(**fields):
        return {
            name for name in snapshot_for(world, Workload(**fields), ())[LISTENER].resources if "virtual" not in name
        }

    assert names() == {"0.0.0.0_5432"}
    assert names(captures_dns=True) == {"dns", *(f"{address}_5432" for address in addresses(world).values())}


def test_addresses_are_distinct_and_stay_when_entries_are_added():
    entries = [entry(f"h{number}.test", creationTimestamp=f"{number:04}") for number in range(600)]
    before, after = addresses(world_of(*entries[:300])), addresses(world_of(*entries))
    assert before.items() <= after.items()
    assert len(set(after.values())) == 600
    assert all(ipaddress.ip_address(address) in ipaddress.ip_network("240.240.0.0/16") for address in after.values())


@pytest.mark.parametrize("value", [True, False])
def test_only_a_pod_that_asks_for_it_has_its_queries_captured(value):
    annotations = {"proxy.istio.io/config": f"proxyMetadata: {{ISTIO_META_DNS_CAPTURE: '{value}'}}"}
    pod = obj("Pod", "containers: [{name: app}]", annotations=annotations)
    spec = inject(world_of(), InjectionConfig(), pod, "default")["spec"]
    assert ("udp dport 53" in spec["initContainers"][0]["command"][1]) == value
    assert "dnsConfig" not in spec
