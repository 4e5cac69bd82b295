"""Discovery over files, HTTP and DNS, as real files and servers give targets."""

import asyncio
import struct
from pathlib import Path

import orjson
import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.registry import Registry
from sextant._shared.promlib.config.decode import load
from sextant._shared.promlib.discovery.catalog import (
    BUILTIN,
    UnsupportedDiscoveryError,
    discoverers,
    sections,
    static_groups,
)
from sextant._shared.promlib.discovery.dns import DnsDiscoverer
from sextant._shared.promlib.discovery.dns_client import ResolutionError, ResolverSettings, resolve
from sextant._shared.promlib.discovery.dns_messages import Record
from sextant._shared.promlib.discovery.file import FileDiscoverer
from sextant._shared.promlib.discovery.http import HttpDiscoverer
from sextant._shared.promlib.discovery.settings import DnsDiscovery, FileDiscovery, HttpDiscovery
from sextant._shared.promlib.discovery.target_group import TargetGroup
from sextant._shared.promlib.discovery.target_group_json import read_groups
from sextant._shared.promlib.scrape.config import ScrapeOnlyConfig
from sextant._shared.wire.http.messages import Request, Response
from tests.support.waits import until


class Found:
    """Remembers the last group of each source."""

    def __init__(self) -> None:
        self.groups: dict[str, TargetGroup] = {}

    def __call__(self, groups) -> None:
        self.groups.update((group.source, group) for group in groups)

    def addresses(self) -> list[str]:
        return sorted(target["__address__"] for group in self.groups.values() for target in group.targets)


async def test_files_are_followed_while_they_change(tasks, tmp_path: Path) -> None:
    first, second = tmp_path / "a.json", tmp_path / "b.yml"
    first.write_text('[{"targets": ["a:1"], "labels": {"x": "y"}}, {"targets": ["a:2"]}]')
    found = Found()
    settings = load(f"{{files: ['{tmp_path}/*.json', '{tmp_path}/*.yml'], refresh_interval: 20ms}}", FileDiscovery)
    tasks(FileDiscoverer(settings).run(found, SystemClock()))
    await until(lambda: found.addresses() == ["a:1", "a:2"])
    assert found.groups[f"{first}:0"].labels == {"x": "y", "__meta_filepath": str(first)}
    second.write_text("- targets: [b:1]\n")
    first.write_text('[{"targets": ["a:3"]}]')
    await until(lambda: found.addresses() == ["a:3", "b:1"])
    first.write_text('[{"targets": "nonsense"}]')
    second.unlink()
    await until(lambda: found.addresses() == ["a:3"])


async def test_a_server_is_asked_and_what_it_drops_is_gone(serve, tasks) -> None:
    answers = [[{"targets": ["a:1"]}, {"targets": ["b:1"], "labels": {"x": "y"}}], [{"targets": ["c:1"]}]]
    asked: list[Request] = []

    async def answer(request: Request) -> Response:
        asked.append(request)
        document = answers[min(len(asked), len(answers)) - 1]
        return Response(200, [("content-type", "application/json; charset=utf-8")], orjson.dumps(document))

    url, found = await serve(answer), Found()
    settings = load(f"{{url: '{url}/targets', refresh_interval: 50ms}}", HttpDiscovery)
    tasks(HttpDiscoverer(settings).run(found, SystemClock()))
    await until(lambda: found.addresses() == ["a:1", "b:1"] or len(asked) > 1)
    await until(lambda: found.addresses() == ["c:1"])
    assert asked[0].headers.get("x-prometheus-refresh-interval-seconds") == "0.05"
    assert found.groups[f"{url}/targets:0"].labels == {"__meta_url": f"{url}/targets"}


async def test_the_credentials_of_the_servers_url_are_sent(serve, tasks) -> None:
    async def answer(request: Request) -> Response:
        if request.headers.get("authorization") != "Basic YW5uOnB3":
            return Response(401)
        return Response(200, [("content-type", "application/json")], b'[{"targets": ["a:1"]}]')

    url, found = (await serve(answer)).replace("//", "//ann:pw@"), Found()
    tasks(HttpDiscoverer(load(f"{{url: '{url}/targets'}}", HttpDiscovery)).run(found, SystemClock()))

    await until(lambda: found.addresses() == ["a:1"])


def encoded(name: str) -> bytes:
    return b"".join(bytes([len(label)]) + label.encode() for label in name.split(".") if label) + b"\0"


RECORDS = {
    ("_web._tcp.example.test.", 33): [struct.pack(">HHH", 1, 2, 8080) + encoded("host.example.test")],
    ("host.example.test.", 1): [bytes([10, 0, 0, 1]), bytes([10, 0, 0, 2])],
    ("host.example.test.", 28): [bytes(15) + b"\1"],
    ("many.example.test.", 1): [bytes([10, 0, 1, number]) for number in range(200)],
}


def reply_to(question: bytes, *, by_stream: bool) -> bytes:
    number, *_ = struct.unpack_from(">6H", question)
    at, labels = 12, []
    while size := question[at]:
        labels.append(question[at + 1 : at + 1 + size].decode())
        at += 1 + size
    (type_,) = struct.unpack_from(">H", question, at + 1)
    name = ".".join(labels) + "."
    if name.startswith("broken"):
        return struct.pack(">6H", number, 0x8182, 0, 0, 0, 0)
    records = RECORDS.get((name, type_))
    is_cut = not by_stream and records is not None and len(records) > 100
    flags = 0x8180 | (0 if records is not None else 3) | (0x0200 if is_cut else 0)
    answers = [] if is_cut else records or []
    body = b"".join(b"\xc0\x0c" + struct.pack(">HHIH", type_, 1, 60, len(data)) + data for data in answers)
    return struct.pack(">6H", number, flags, 1, len(answers), 0, 0) + question[12 : at + 5] + body


class DatagramServer(asyncio.DatagramProtocol):
    def connection_made(self, transport) -> None:
        self.transport = transport

    def datagram_received(self, data: bytes, addr) -> None:
        self.transport.sendto(b"\0\1nonsense", addr)
        self.transport.sendto(reply_to(data, by_stream=False), addr)


@pytest.fixture
async def resolver():
    async def stream(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        size = int.from_bytes(await reader.readexactly(2), "big")
        reply = reply_to(await reader.readexactly(size), by_stream=True)
        writer.write(len(reply).to_bytes(2, "big") + reply)
        writer.close()

    server = await asyncio.start_server(stream, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1]
    loop = asyncio.get_running_loop()
    transport, _ = await loop.create_datagram_endpoint(DatagramServer, local_addr=("127.0.0.1", port))
    yield ResolverSettings(("127.0.0.1",), port, search=("example.test",))
    transport.close()
    server.close()


async def test_dns_records_become_targets(resolver: ResolverSettings, tasks) -> None:
    found = Found()
    for text in (
        "{names: [_web._tcp.example.test]}",
        "{names: [host], type: A, port: 9100}",
        "{names: [host.example.test], type: AAAA, port: 9100}",
    ):
        tasks(DnsDiscoverer(load(text, DnsDiscovery), resolver).run(found, SystemClock()))
    await until(lambda: found.addresses() == ["10.0.0.1:9100", "10.0.0.2:9100", "[::1]:9100", "host.example.test:8080"])
    assert found.groups["_web._tcp.example.test"].targets[0] == {
        "__address__": "host.example.test:8080",
        "__meta_dns_name": "_web._tcp.example.test",
        "__meta_dns_srv_record_target": "host.example.test.",
        "__meta_dns_srv_record_port": "8080",
    }


async def test_long_answers_come_by_a_stream_and_unknown_names_have_none(resolver: ResolverSettings) -> None:
    assert len(await resolve("many.example.test", "A", resolver)) == 200
    assert await resolve("nobody.example.test", "A", resolver) == ()
    assert await resolve("host", "A", resolver) == (Record("A", "10.0.0.1"), Record("A", "10.0.0.2"))
    with pytest.raises(ResolutionError, match="response code 2"):
        await resolve("broken.example.test.", "A", resolver)


def test_the_settings_of_the_system_are_read(tmp_path: Path) -> None:
    file = tmp_path / "resolv.conf"
    file.write_text("# remark\nnameserver 10.0.0.53\nsearch a.test b.test\noptions ndots:2 rotate\n")
    settings = ResolverSettings.read(file)
    assert list(settings.names("x.y")) == ["x.y.a.test", "x.y.b.test", "x.y"]
    assert list(settings.names("x.y.z")) == ["x.y.z", "x.y.z.a.test", "x.y.z.b.test"]
    assert list(settings.names("x.")) == ["x."]


def test_what_is_not_carried_out_is_read_and_says_what_to_use() -> None:
    registry = Registry(BUILTIN)
    text = "scrape_configs: [{job_name: a, nomad_sd_configs: [{server: 'x:1'}], static_configs: [{targets: ['a:1']}]}]"
    (job,) = load(text, ScrapeOnlyConfig, sections(registry)).scrape_configs
    assert static_groups(job.discovery)[0].targets == ["a:1"]
    with pytest.raises(UnsupportedDiscoveryError, match=r"nomad_sd_configs is not supported.*http_sd_configs"):
        list(discoverers(job.discovery, registry))


def test_labels_in_yaml_are_texts_as_written():
    text = b"- {targets: [a], labels: {port: 9100, version: 1.10, live: yes}}"
    (group,) = read_groups(text, is_yaml=True, source=str, labels={})
    assert group.labels == {"port": "9100", "version": "1.10", "live": "yes"}


def test_a_kind_that_is_not_carried_out_leaves_the_others() -> None:
    registry = Registry(BUILTIN)
    text = "scrape_configs: [{job_name: a, nomad_sd_configs: [{server: 'x:1'}], file_sd_configs: [{files: [a.yml]}]}]"
    (job,) = load(text, ScrapeOnlyConfig, sections(registry)).scrape_configs
    found = discoverers(job.discovery, registry)
    assert next(found)[0] == "file/0"
    with pytest.raises(UnsupportedDiscoveryError):
        next(found)
