"""The receiver redis, against a server with a fixed reply, and against Redis itself where it is installed."""

import asyncio
import subprocess

from sextant._systems.collector.component import Signal
from sextant._systems.collector.receivers.redis.metrics import CATALOG
from sextant._tools.testkit.ports import free_port
from sextant._tools.testkit.telemetry import Sink
from sextant._tools.testkit.telemetry_data import items, resources
from tests.support.certificates import Authority
from tests.support.collectors import eventually
from tests.support.peers import peer
from tests.support.telemetry import receiving

INFO = """# Server
redis_version:7.0.15
uptime_in_seconds:100
used_memory:nan
used_cpu_sys:1.5
role:slave
latency_percentiles_usec_config|get:p50=2.000,p99.9=4.000
db3:keys=2,expires=1,avg_ttl=30
""".replace("\n", "\r\n").encode()
EVERYTHING = "{" + ", ".join(f"{name}: {{enabled: true}}" for name in CATALOG.measures) + "}"


async def scraped(config: str) -> Sink:
    sink = Sink()
    async with receiving(
        "redis", f"{{initial_delay: 1h, metrics: {EVERYTHING}, {config}}}", {Signal.METRICS: sink}
    ) as one:
        await one.scrape()
    return sink


def values(sink: Sink) -> dict[tuple, float]:
    return {
        (metric["name"][6:], *point.get("attributes", {}).values()): point.get("as_int", point.get("as_double"))
        for metric in items(sink.payloads[0])
        for point in (metric.get("gauge") or metric["sum"])["data_points"]
    }


async def test_fields_become_metrics_and_a_malformed_one_costs_only_itself(caplog):
    heard = []

    async def serve(reader, writer):
        heard.append(await reader.readuntil(b"p w\r\n"))
        writer.write(b"+OK\r\n")
        await reader.readuntil(b"all\r\n")
        writer.write(b"$%d\r\n%b\r\n" % (len(INFO), INFO))
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        sink = await scraped(f"endpoint: '127.0.0.1:{server.sockets[0].getsockname()[1]}', username: u, password: p w")
    assert heard == [b"*3\r\n$4\r\nAUTH\r\n$1\r\nu\r\n$3\r\np w\r\n"]
    assert resources(sink.payloads[0]) == [{"redis.version": "7.0.15"}]
    assert values(sink) == {
        ("uptime",): 100,
        ("cpu.time", "sys"): 1.5,
        ("role", "replica"): 1,
        ("cmd.latency", "config|get", "p50"): 2e-6,
        ("cmd.latency", "config|get", "p99.9"): 4e-6,
        ("db.keys", "3"): 2,
        ("db.expires", "3"): 1,
        ("db.avg_ttl", "3"): 30,
    }
    assert "Failed to parse a field" in caplog.text


async def test_redis_itself_gives_every_metric_of_a_primary(tmp_path, caplog):
    authority, port, path = Authority(tmp_path), free_port(), tmp_path / "s"
    options = f"--port 0 --bind 127.0.0.1 --unixsocket {path} --requirepass pw --dir {tmp_path} --tls-port {port}"
    options += f" --tls-cert-file {tmp_path}/server.pem --tls-key-file {tmp_path}/server.key --tls-auth-clients no"
    process = await asyncio.create_subprocess_exec(peer("redis-server"), *options.split(), stdout=subprocess.DEVNULL)
    try:
        await eventually(path.exists)
        reader, writer = await asyncio.open_unix_connection(path)
        writer.write(b"AUTH pw\r\nSET a 1\r\n")
        await reader.readexactly(10)
        writer.close()
        found = values(
            await scraped(f"endpoint: '127.0.0.1:{port}', password: pw, tls: {{ca_file: {authority.ca_file}}}")
        )
        assert not (await scraped(f"endpoint: {path}, transport: unix, password: wrong")).payloads
    finally:
        process.kill()
        await process.wait()
    assert CATALOG.measures.keys() - {f"redis.{name}" for name, *_ in found} == {"redis.replication.replica_offset"}
    assert found["db.keys", "0"] == found["cmd.calls", "set"] == 1
    assert "WRONGPASS" in caplog.records[-1].error
