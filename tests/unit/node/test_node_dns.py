"""DNS: the codec on bytes, the zone's names, the server over UDP and TCP."""

import asyncio
import struct
from typing import Any, Self

import pytest
from dns.message import from_wire, make_query
from hypothesis import given
from hypothesis import strategies as st

from sextant._shared.foundation.lifecycle import StandaloneHost, running
from sextant._systems.kubernetes.node.dns import message as dns
from sextant._systems.kubernetes.node.dns.server import DNSServer
from sextant._systems.kubernetes.node.dns.zone import Zone, build_zone


def parse_answers(reply):
    return [record for record in dns.parse_reply(reply).records if record.type in (dns.A, dns.AAAA, dns.CNAME)]


def ask(name: str, kind: int, *, edns: int = 0) -> bytes:
    question = dns.encode_name(name) + struct.pack("!HH", kind, 1)
    opt = b"\0" + struct.pack("!HHIH", dns.OPT, edns, 0, 0) if edns else b""
    return struct.pack("!6H", 77, 0x0100, 1, 0, 0, int(bool(edns))) + question + opt


def service(name: str, address: str, ports: list[dict[str, Any]], **spec: Any) -> dict[str, Any]:
    return {"metadata": {"name": name, "namespace": "d"}, "spec": {"clusterIP": address, "ports": ports, **spec}}


def endpoint_slice(name: str, endpoints: list[dict[str, Any]], port: int = 8080) -> dict[str, Any]:
    labels = {"kubernetes.io/service-name": name}
    ports = [{"name": "http", "port": port, "protocol": "TCP"}]
    return {"metadata": {"name": name, "namespace": "d", "labels": labels}, "endpoints": endpoints, "ports": ports}


HTTP = [{"name": "http", "port": 80, "protocol": "TCP"}]


@pytest.fixture
def zone() -> Zone:
    pods = [{"addresses": [f"10.88.0.{n}"], "hostname": f"pod-{n}", "conditions": {"ready": n != 9}} for n in (5, 6, 9)]
    return build_zone(
        "cluster.local",
        1,
        [
            service("web", "10.96.0.20", HTTP),
            service("db", "None", HTTP),
            service("out", "", [], type="ExternalName", externalName="Example.com"),
            service("idle", "None", HTTP),
            service("six", "None", HTTP),
            service("", "10.96.0.10", HTTP) | {"metadata": {"name": "kube-dns", "namespace": "kube-system"}},
        ],
        [
            endpoint_slice("db", pods),
            endpoint_slice("web", [{"addresses": ["10.88.0.7"], "hostname": "web-0"}]),
            endpoint_slice("six", [{"addresses": ["fd00::"]}]),
        ],
    )


def look_up(zone: Zone, name: str, kind: int) -> tuple[int, list[dns.Record]]:
    answer = zone.answer(dns.parse_query(ask(name, kind)))
    assert answer is not None
    return answer.rcode, list(answer.records)


@pytest.mark.parametrize(
    ("name", "kind", "rcode", "count"),
    [
        ("web.d.svc.cluster.local", dns.A, dns.NOERROR, 1),
        ("WEB.d.svc.Cluster.Local", dns.A, dns.NOERROR, 1),
        ("web.d.svc.cluster.local", dns.AAAA, dns.NOERROR, 0),
        ("_http._tcp.web.d.svc.cluster.local", dns.SRV, dns.NOERROR, 1),
        ("_tcp.web.d.svc.cluster.local", dns.SRV, dns.NXDOMAIN, 0),
        ("db.d.svc.cluster.local", dns.SRV, dns.NOERROR, 2),
        ("web-0.web.d.svc.cluster.local", dns.A, dns.NOERROR, 1),
        ("idle.d.svc.cluster.local", dns.A, dns.NXDOMAIN, 0),
        ("fd00--0.six.d.svc.cluster.local", dns.AAAA, dns.NOERROR, 1),
        ("none.d.svc.cluster.local", dns.TXT, dns.NXDOMAIN, 0),
        ("web.d.svc.cluster.local", dns.TXT, dns.NOERROR, 0),
        ("x.out.d.svc.cluster.local", dns.A, dns.NXDOMAIN, 0),
        ("_http._tcp.out.d.svc.cluster.local", dns.SRV, dns.NXDOMAIN, 0),
        ("*.d.svc.cluster.local", dns.A, dns.NXDOMAIN, 0),
        ("any.d.svc.cluster.local", dns.A, dns.NXDOMAIN, 0),
        ("ns.dns.cluster.local", dns.A, dns.NOERROR, 1),
        ("cluster.local", 252, dns.REFUSED, 0),
        ("db.d.svc.cluster.local", dns.A, dns.NOERROR, 2),
        ("pod-5.db.d.svc.cluster.local", dns.A, dns.NOERROR, 1),
        ("pod-9.db.d.svc.cluster.local", dns.A, dns.NXDOMAIN, 0),
        ("_http._tcp.db.d.svc.cluster.local", dns.SRV, dns.NOERROR, 2),
        ("none.d.svc.cluster.local", dns.A, dns.NXDOMAIN, 0),
        ("d.svc.cluster.local", dns.A, dns.NOERROR, 0),
        ("out.d.svc.cluster.local", dns.A, dns.NOERROR, 1),
        ("10-88-0-5.d.pod.cluster.local", dns.A, dns.NOERROR, 1),
        ("10-88-0-500.d.pod.cluster.local", dns.A, dns.NXDOMAIN, 0),
        ("10-88-0-05.d.pod.cluster.local", dns.A, dns.NXDOMAIN, 0),
        ("20.0.96.10.in-addr.arpa", dns.PTR, dns.NOERROR, 1),
        ("dns-version.cluster.local", dns.TXT, dns.NOERROR, 1),
        ("cluster.local", dns.SOA, dns.NOERROR, 1),
    ],
)
def test_names(zone: Zone, name: str, kind: int, rcode: int, count: int) -> None:
    found, records = look_up(zone, name, kind)
    assert (found, len(records)) == (rcode, count)


@pytest.mark.parametrize(
    ("name", "kind", "lines"),
    [
        (
            "db.d.svc.cluster.local",
            "SRV",
            [
                "db.d.svc.cluster.local. 30 IN SRV 0 50 8080 pod-5.db.d.svc.cluster.local.",
                "db.d.svc.cluster.local. 30 IN SRV 0 50 8080 pod-6.db.d.svc.cluster.local.",
                "pod-5.db.d.svc.cluster.local. 30 IN A 10.88.0.5",
                "pod-6.db.d.svc.cluster.local. 30 IN A 10.88.0.6",
            ],
        ),
        ("7.0.88.10.in-addr.arpa", "PTR", ["7.0.88.10.in-addr.arpa. 30 IN PTR web-0.web.d.svc.cluster.local."]),
        (
            "cluster.local",
            "NS",
            [
                "cluster.local. 30 IN NS kube-dns.kube-system.svc.cluster.local.",
                "kube-dns.kube-system.svc.cluster.local. 30 IN A 10.96.0.10",
            ],
        ),
        (
            "idle.d.svc.cluster.local",
            "A",
            ["cluster.local. 30 IN SOA ns.dns.cluster.local. hostmaster.cluster.local. 1 7200 1800 86400 30"],
        ),
    ],
)
def test_records(zone: Zone, name: str, kind: str, lines: list[str]) -> None:
    query = dns.parse_query(make_query(name, kind).to_wire())
    reply = from_wire(dns.build_reply(query, zone.answer(query)), one_rr_per_rrset=True)
    assert [str(rrset) for rrset in (*reply.answer, *reply.authority, *reply.additional)] == lines


async def test_a_later_version_of_edns_is_refused(zone: Zone) -> None:
    server = DNSServer("127.0.0.1", 0, lambda: zone)
    async with running({"dns": server}):
        reply = from_wire(await udp(server.port, make_query("web.d.svc.cluster.local", "A", use_edns=1).to_wire()))
    assert (reply.rcode(), reply.edns, reply.answer) == (16, 0, [])


@given(st.binary(max_size=300))
def test_limiting_ttls_keeps_the_length_of_any_reply(data: bytes) -> None:
    reply = struct.pack("!6H", 1, 0x8180, 1, 2, 0, 0) + data
    assert len(dns.limit_ttls(reply, 30)) == len(reply)


def test_names_of_others_are_not_ours(zone: Zone) -> None:
    assert zone.answer(dns.parse_query(ask("example.com", dns.A))) is None
    assert zone.answer(dns.parse_query(ask("9.9.9.9.in-addr.arpa", dns.PTR))) is None


def test_negative_answers_carry_the_soa(zone: Zone) -> None:
    answer = zone.answer(dns.parse_query(ask("none.d.svc.cluster.local", dns.A)))
    assert answer is not None
    assert [record.type for record in answer.authority] == [dns.SOA]


def test_a_reply_over_the_limit_is_truncated() -> None:
    query = dns.parse_query(ask("a.cluster.local", dns.A))
    many = [dns.address_record(query.name, f"10.0.0.{n}") for n in range(100)]
    reply = dns.build_reply(query, dns.Answer(dns.NOERROR, many), limit=query.udp_size)
    flags = int.from_bytes(reply[2:4], "big")
    assert len(reply) <= 512
    assert flags & 0x0200
    assert len(parse_answers(reply)) == 29
    assert len(dns.build_reply(query, dns.Answer(dns.NOERROR, many))) > 1600


@pytest.mark.parametrize(("offered", "used"), [(0, 512), (100, 512), (1000, 1000), (4096, 4096), (65535, 65507)])
def test_edns_size_is_bounded(offered: int, used: int) -> None:
    assert dns.parse_query(ask("a.b", dns.A, edns=offered)).udp_size == used


@pytest.mark.slow
@given(st.binary(max_size=300))
def test_garbage_is_refused_not_crashed_on(data: bytes) -> None:
    try:
        dns.parse_query(data)
    except dns.DNSFormatError:
        return


async def udp(port: int, data: bytes) -> bytes:
    loop = asyncio.get_running_loop()
    reply: asyncio.Future[bytes] = loop.create_future()

    class Client(asyncio.DatagramProtocol):
        def datagram_received(self, data: bytes, addr: Any) -> None:
            reply.set_result(data)

    transport, _ = await loop.create_datagram_endpoint(Client, remote_addr=("127.0.0.1", port))
    transport.sendto(data)
    try:
        async with asyncio.timeout(5):
            return await reply
    finally:
        transport.close()


async def test_server_over_udp_and_tcp(zone: Zone) -> None:
    server = DNSServer("127.0.0.1", 0, lambda: zone)
    async with StandaloneHost("dns") as host:
        await server.start(host)
        try:
            reply = await udp(server.port, ask("web.d.svc.cluster.local", dns.A))
            assert reply[-4:] == bytes([10, 96, 0, 20])
            outside = await udp(server.port, ask("example.com", dns.A))
            assert outside[3] & 0xF == dns.SERVFAIL
            reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
            query = ask("db.d.svc.cluster.local", dns.A)
            writer.write(len(query).to_bytes(2, "big") + query)
            size = int.from_bytes(await reader.readexactly(2), "big")
            assert int.from_bytes((await reader.readexactly(size))[6:8], "big") == 2
            writer.close()
            await writer.wait_closed()
        finally:
            await server.stop()


class Resolver:
    """A resolver of the world outside: answers from a table, over UDP only as far as 512 bytes go."""

    def __init__(self, records: dict[str, list[dns.Record]]) -> None:
        self.records = records
        self.asked: list[str] = []
        self._server: asyncio.Server | None = None
        self._udp: asyncio.DatagramTransport | None = None

    async def __aenter__(self) -> Self:
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        resolver = self

        class Datagrams(asyncio.DatagramProtocol):
            def connection_made(self, transport: Any) -> None:
                self.transport = transport

            def datagram_received(self, data: bytes, addr: Any) -> None:
                self.transport.sendto(resolver.reply(data, "udp"), addr)

        address = self._server.sockets[0].getsockname()
        self._udp, _ = await asyncio.get_running_loop().create_datagram_endpoint(Datagrams, local_addr=address)
        self.address = "{}:{}".format(*address)
        return self

    async def __aexit__(self, *_: object) -> None:
        assert self._server is not None
        assert self._udp is not None
        self._udp.close()
        self._server.close()
        await self._server.wait_closed()

    def reply(self, data: bytes, way: str) -> bytes:
        query = dns.parse_query(data)
        self.asked.append(way)
        answer = dns.Answer(dns.NOERROR, self.records.get(query.name, ()))
        return dns.build_reply(query, answer, limit=512 if way == "udp" else None)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        size = int.from_bytes(await reader.readexactly(2), "big")
        reply = self.reply(await reader.readexactly(size), "tcp")
        writer.write(len(reply).to_bytes(2, "big") + reply)
        writer.close()


async def tcp(port: int, data: bytes) -> bytes:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    writer.write(len(data).to_bytes(2, "big") + data)
    async with asyncio.timeout(5):
        reply = await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big"))
    writer.close()
    await writer.wait_closed()
    return reply


def addresses(name: str, count: int) -> list[dns.Record]:
    return [dns.address_record(name, f"192.0.2.{number}") for number in range(count)]


async def test_a_long_answer_of_others_is_had_over_tcp(zone: Zone) -> None:
    async with Resolver({"many.example": addresses("many.example", 60)}) as upstream, StandaloneHost("dns") as host:
        server = DNSServer("127.0.0.1", 0, lambda: zone, [upstream.address])
        await server.start(host)
        try:
            short = await udp(server.port, ask("many.example", dns.A))
            assert dns.is_truncated(short)
            whole = await tcp(server.port, ask("many.example", dns.A))
            assert len(parse_answers(whole)) == 60
            assert upstream.asked == ["udp", "tcp"]
        finally:
            await server.stop()


async def test_an_external_name_comes_with_its_addresses() -> None:
    def external(name: str, target: str) -> dict[str, Any]:
        return service(name, "", [], type="ExternalName", externalName=target)

    known = [
        service("web", "10.96.0.20", HTTP),
        external("out", "Shop.example"),
        external("inside", "web.d.svc.cluster.local"),
        external("twice", "out.d.svc.cluster.local"),
        external("round", "about.d.svc.cluster.local"),
        external("about", "round.d.svc.cluster.local"),
        external("nowhere", "none.example"),
    ]
    zone = build_zone("cluster.local", 1, known, [])
    shop = [dns.name_record("shop.example", dns.CNAME, "cdn.example"), *addresses("cdn.example", 50)]
    async with Resolver({"shop.example": shop}) as upstream, StandaloneHost("dns") as host:
        server = DNSServer("127.0.0.1", 0, lambda: zone, lambda: [upstream.address])
        await server.start(host)

        async def types(name: str, kind: int = dns.A) -> list[int]:
            reply = await tcp(server.port, ask(f"{name}.d.svc.cluster.local", kind))
            assert reply[3] & 0xF == dns.NOERROR
            return [record.type for record in parse_answers(reply)]

        try:
            assert await types("out") == [dns.CNAME, dns.CNAME, *([dns.A] * 50)]
            assert await types("inside") == [dns.CNAME, dns.A]
            assert await types("twice") == [dns.CNAME, dns.CNAME, dns.CNAME, *([dns.A] * 50)]
            assert await types("round") == []
            assert await types("nowhere") == [dns.CNAME]
            assert await types("out", dns.TXT) == []
            reply = await udp(server.port, ask("inside.d.svc.cluster.local", dns.A))
            assert reply[-4:] == bytes([10, 96, 0, 20])
        finally:
            await server.stop()


@pytest.mark.slow
@given(st.binary(max_size=300))
def test_a_damaged_reply_is_refused_not_crashed_on(data: bytes) -> None:
    try:
        parse_answers(struct.pack("!6H", 1, 0x8180, 1, 3, 0, 0) + data)
    except dns.DNSFormatError:
        return


def test_a_slice_of_names_does_not_break_the_zone() -> None:
    slices = [endpoint_slice("db", [{"addresses": [one]}]) for one in ("db.example.com", "10.88.0.5")]
    zone = build_zone("cluster.local", 1, [service("db", "None", HTTP)], slices)
    assert [one.data for one in look_up(zone, "db.d.svc.cluster.local", dns.A)[1]] == [bytes([10, 88, 0, 5])]


@pytest.mark.parametrize(
    "question",
    [b"\xc0\x0c", b"\x01a" * 30_000, b"\x40" + bytes(65_000)],
    ids=["pointer loop", "long name", "long label"],
)
def test_a_name_past_the_limits_is_refused(question: bytes) -> None:
    with pytest.raises(dns.DNSFormatError, match="bad label"):
        dns.parse_query(struct.pack("!6H", 1, 0, 1, 0, 0, 0) + question + bytes(5))


async def over_tcp(zone, name: str, count: int) -> list[bytes]:
    """Send ``count`` queries at once on one connection, and return the replies."""
    server, query = DNSServer("127.0.0.1", 0, zone), ask(name, dns.A)
    async with running({"dns": server}):
        reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
        writer.write((len(query).to_bytes(2, "big") + query) * count)
        replies = [await reader.readexactly(int.from_bytes(await reader.readexactly(2), "big")) for _ in range(count)]
        writer.close()
        await writer.wait_closed()
    return replies


@pytest.mark.slow
async def test_an_answer_too_long_for_tcp_keeps_the_records_that_fit() -> None:
    pods = [{"addresses": [f"10.88.{n >> 8}.{n & 255}"]} for n in range(5000)]
    large = build_zone("cluster.local", 1, [service("db", "None", [])], [endpoint_slice("db", pods)])
    (reply,) = await over_tcp(lambda: large, "db.d.svc.cluster.local", 1)
    assert dns.is_truncated(reply)
    assert len(parse_answers(reply)) == (65535 - 40) // 16


async def test_other_work_runs_between_pipelined_queries(zone: Zone) -> None:
    def watched() -> Zone:
        order.append("query")
        asyncio.get_running_loop().call_soon(order.append, "other")
        return zone

    order: list[str] = []
    await over_tcp(watched, "web.d.svc.cluster.local", 50)
    assert order == ["query", "other"] * 50


def test_an_external_name_that_dns_cannot_encode_does_not_exist() -> None:
    long = service("long", "", [], type="ExternalName", externalName=f"{'a' * 64}.example")
    answer = build_zone("cluster.local", 1, [long], []).answer(dns.parse_query(ask("long.d.svc.cluster.local", dns.A)))
    assert answer.rcode == dns.NXDOMAIN
