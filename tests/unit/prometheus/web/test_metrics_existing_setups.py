"""What existing Prometheus set-ups rely on: the mixin's self-metrics, snapshots as Prometheus blocks, and warnings."""

import asyncio
import gc
import json
import re
import subprocess
import tracemalloc

import pytest

from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost, running
from sextant._shared.foundation.registry import Registry
from sextant._shared.promlib.model.labels import labels_of
from sextant._shared.wire.http.messages import Response
from sextant._shared.wire.http.server import HttpServer, TCPListener
from sextant._systems.prometheus.flags import parse
from sextant._systems.prometheus.model.storage import Sample
from sextant._systems.prometheus.promql.series_notation import parse_histogram
from sextant._systems.prometheus.server import MetricsServer
from sextant._systems.prometheus.tsdb.prometheus.migration import ASIDE
from tests.support import metrics_servers
from tests.support.peers import find_peer, needs_peer
from tests.support.waits import becomes, until
from tests.unit.prometheus.tsdb.samples import layout
from tests.unit.prometheus.tsdb.test_metrics_prometheus_files import samples_record, series_record, write_wal
from tests.unit.prometheus.web.conftest import Client

MIXIN = """
build_info config_last_reload_successful engine_queries engine_queries_concurrent_max engine_query_duration_seconds
engine_query_duration_seconds_count notifications_alertmanagers_discovered notifications_errors_total
notifications_queue_capacity notifications_queue_length notifications_sent_total
remote_storage_queue_highest_sent_timestamp_seconds remote_storage_queue_highest_timestamp_seconds
remote_storage_samples_dropped_total remote_storage_samples_failed_total remote_storage_samples_in_total
remote_storage_samples_pending remote_storage_samples_retried_total remote_storage_samples_total
remote_storage_sent_batch_duration_seconds_bucket remote_storage_shard_capacity remote_storage_shards
remote_storage_shards_desired remote_storage_shards_max remote_storage_shards_min rule_evaluation_failures_total
rule_group_iterations_missed_total rule_group_rules sd_discovered_targets sd_kubernetes_failures_total
sd_refresh_failures_total target_interval_length_seconds_count target_interval_length_seconds_sum
target_metadata_cache_entries target_scrape_pool_exceeded_label_limits_total
target_scrape_pool_exceeded_target_limit_total target_scrapes_exceeded_body_size_limit_total
target_scrapes_exceeded_sample_limit_total target_scrapes_sample_duplicate_timestamp_total
target_scrapes_sample_out_of_bounds_total target_scrapes_sample_out_of_order_total target_sync_failed_total
target_sync_length_seconds_sum tsdb_clean_start tsdb_compactions_failed_total tsdb_head_chunks
tsdb_head_samples_appended_total tsdb_head_series tsdb_reloads_failures_total tsdb_wal_segment_current
"""
"""The metrics that Prometheus' mixin uses, less old aliases and the two of its WAL-based remote write."""


async def value(client, series):
    found = re.search(rf"(?m)^prometheus_{re.escape(series)} (\S+)$", (await client.get("/metrics"))[1])
    return found and float(found[1])


@needs_peer("promtool")
async def test_the_mixins_metrics_exist_and_count_failures(serving):
    late = []

    async def handle(request):
        if request.path == "/discovery":
            return Response(500)
        if request.path == "/late":  # each timestamp is before the last one
            late.append(client.now - len(late))
        pages = {"/twice": "a 1\na 2\n", "/late": f"a 1 {late and late[-1]}\nb 1 {client.now + 3_600_000}\n"}
        return Response(200, [("content-type", "text/plain; version=0.0.4")], pages.get(request.path, "").encode())

    async def missing():
        names = set(re.findall(r"(?m)^prometheus_(\w+)", (await client.get("/metrics"))[1]))
        return set(MIXIN.split()) - names

    async def is_counted(reason):
        return await value(client, f"target_scrapes_sample_{reason}_total") > 0

    peer = HttpServer(handle, [TCPListener("127.0.0.1", 0)])
    async with running({"peer": peer}), serving() as client:
        address = "{}:{}".format(*peer.addresses[0])
        jobs = [metrics_servers.job(name, address, f"/{name}") for name in ("twice", "late")]
        jobs.append({"job_name": "broken", "http_sd_configs": [{"url": f"http://{address}/discovery"}]})
        config = {
            "global": {"scrape_interval": "500ms", "evaluation_interval": "500ms"},
            "rule_files": ["rules.yml"],
            "scrape_configs": jobs,
            "alerting": {"alertmanagers": [{"static_configs": [{"targets": [address]}]}]},
            "remote_write": [{"url": f"http://{address}/write", "queue_config": {"batch_send_deadline": "10ms"}}],
        }
        (client.server.storage.directory.parent / "prometheus.yml").write_text(json.dumps(config))
        await client.server.reload()
        await becomes(missing, set(), pause=0.2)
        await becomes(lambda: value(client, 'sd_refresh_failures_total{config="broken",mechanism="http"}'), 1)
        for reason in ("duplicate_timestamp", "out_of_order", "out_of_bounds"):
            await becomes(lambda reason=reason: is_counted(reason), pause=0.2)
        assert await value(client, 'engine_query_duration_seconds{slice="inner_eval",quantile="0.9"}') > 0
        assert await value(client, "tsdb_clean_start") == 1
        _, page = await client.get("/metrics")
    lint = [find_peer("promtool"), "check", "metrics"]
    await asyncio.to_thread(subprocess.run, lint, input=page, text=True, check=True)


async def test_unnamed_queues_of_a_failing_receiver_have_their_own_series_and_one_warning_each(serving, caplog):
    async def refuse(_request):
        return Response(503)

    receiver = HttpServer(refuse, [TCPListener("127.0.0.1", 0)])
    async with running({"receiver": receiver}):
        queue = {"batch_send_deadline": "10ms", "min_backoff": "1ms", "max_backoff": "10ms"}
        url = f"http://127.0.0.1:{receiver.addresses[0][1]}/write"
        tenants = [{"url": url, "headers": {"X-Scope-OrgID": tenant}, "queue_config": queue} for tenant in "ab"]
        config = json.dumps({"remote_write": tenants})
        async with serving("--storage.remote.flush-deadline=10ms", config=config) as client:
            writers = client.server.writers.writers
            for writer in writers:
                writer.hear_samples([Sample(labels_of({"__name__": "orders"}), client.now, 1.0)])
            await until(lambda: all(writer.endpoint.statistics.requests > 3 for writer in writers))
            _, page = await client.get("/metrics")
            assert await value(client, "remote_storage_highest_timestamp_in_seconds") >= client.now / 1000
    assert len(set(re.findall(r'remote_name="([0-9a-f]{6})"', page))) == 2
    assert caplog.text.count("Failed to send batch") == 2


async def test_a_start_after_a_crash_is_not_clean(serving, tmp_path):
    (tmp_path / "data").mkdir()
    (tmp_path / "data/lock").write_text("1 metrics storage")
    async with serving() as client:
        assert await value(client, "tsdb_clean_start") == 0
    assert (tmp_path / "data/lock").read_text() == ""


async def test_the_pages_show_what_has_no_effect(serving):
    async with serving(config="runtime: {log_level: debug}") as client:

        async def texts():
            return [notification["text"][:30] for notification in await client.data("notifications")]

        await becomes(texts, ["runtime: log_level has no effe"])


@needs_peer("promtool")
@needs_peer("prometheus")
@pytest.mark.ci
async def test_prometheus_reads_a_snapshot_in_its_format(serving, tmp_path):
    snapshot_path = "/api/v1/admin/tsdb/snapshot"
    async with serving("--web.enable-admin-api", config="storage: {tsdb: {out_of_order_time_window: 1d}}") as client:
        client.add("orders", list(range(1000)))  # more than one block
        histogram, _ = parse_histogram("{{count:3 sum:6 buckets:[1 2]}}")
        assert not client.server.storage.append([Sample(labels_of({"__name__": "sizes"}), client.now, histogram)])
        await client.get("/api/v1/admin/tsdb/delete_series", "POST", **{"match[]": 'up{job="b"}'})
        assert (await client.get(snapshot_path, "POST", format="parquet"))[0] == 400
        _, answer = await client.get(snapshot_path, "POST", format="prometheus")
    (snapshot,) = (tmp_path / "data/snapshots").iterdir()
    assert snapshot.name == answer["data"]["name"]
    metas = [json.loads(path.read_text()) for path in snapshot.glob("*/meta.json")]
    assert len(metas) > 1
    assert all(meta["minTime"] // 7_200_000 == (meta["maxTime"] - 1) // 7_200_000 for meta in metas)

    def read():
        with metrics_servers.server([find_peer("prometheus")], snapshot, {}) as program:
            queries = (
                "sum_over_time(orders[1d])",
                "histogram_sum(last_over_time(sizes[1d]))",
                "count_over_time(up[1d])",
            )
            values = [[series["value"][1] for series in program.query(query)] for query in queries]
        return values, subprocess.check_output([find_peer("promtool"), "tsdb", "dump", snapshot], text=True)

    values, dump = await asyncio.to_thread(read)
    assert values == [["499500"], ["6"], ["2"]]
    assert len(dump.splitlines()) == 1003


async def test_no_query_and_no_rule_runs_until_prometheus_data_is_imported(tmp_path, monkeypatch):
    monkeypatch.setattr("sextant._systems.prometheus.tsdb.storage.MAINTENANCE_SECONDS", 0.01)
    (labels,) = layout("a")
    write_wal(tmp_path / "data/wal", series_record({1: labels}), samples_record([1], range(5)))
    (obstacle := tmp_path / "data" / ASIDE).touch()
    (tmp_path / "rules.yml").write_text("groups: [{name: g, rules: [{alert: Gone, expr: absent(up)}]}]")
    (tmp_path / "prometheus.yml").write_text("{global: {evaluation_interval: 10ms}, rule_files: [rules.yml]}")
    places = [f"--config.file={tmp_path}/prometheus.yml", f"--storage.tsdb.path={tmp_path}/data"]
    server = MetricsServer(parse([*places, "--web.listen-address=127.0.0.1:0"]), Registry(BUILTIN_FACTORIES))
    async with StandaloneHost("metrics", SystemClock()) as host:
        starting = asyncio.create_task(server.start(host))
        await until(lambda: server.addresses and server.storage.stats().failed_compactions > 5)
        client = Client(server)
        try:
            for path in ("/-/ready", "/api/v1/query?query=up", "/api/v1/labels", "/api/v1/label/job/values"):
                assert (await client.get(path))[0] == 503, path
            assert (await client.get("/-/healthy"))[0] == 200
            assert server.storage.stats().samples == 0  # no ALERTS
            obstacle.unlink()
            await starting
            assert (await client.get("/-/ready"))[0] == 200
            assert await client.data("series", **{"match[]": labels[0][1]}) == [dict(labels)]
            assert await client.found("ALERTS")
        finally:
            starting.cancel()
            await client.http.close()
            await server.stop()


@pytest.mark.slow
async def test_reloads_free_the_scrape_caches_without_the_garbage_collector(serving, tmp_path):
    page = "".join(f'm{{n="{number}"}} 1\n' for number in range(1000)).encode()

    async def target(_request):
        return Response(200, [("content-type", "text/plain")], page)

    async def memory_after_reload(limit):
        job = {"job_name": "a", "scrape_interval": "300ms", "sample_limit": limit, "static_configs": [group]}
        (tmp_path / "prometheus.yml").write_text(json.dumps({"scrape_configs": [job]}))
        await client.server.reload()
        reloaded, pool = SystemClock().now(), client.server.scrapes.pools["a"]
        await until(lambda: pool.active[0].state.last_scrape > reloaded and pool.active[0].state.health == "up")
        traces = (
            tracemalloc.take_snapshot()
            .filter_traces([tracemalloc.Filter(inclusive=True, filename_pattern="*/textparse/*")])
            .traces
        )
        return sum(trace.size for trace in traces)

    exporter = HttpServer(target, [TCPListener("127.0.0.1", 0)])
    async with running({"exporter": exporter}), serving() as client:
        group = {"targets": [f"127.0.0.1:{exporter.addresses[0][1]}"]}
        gc.disable()
        tracemalloc.start()
        try:
            sizes = [await memory_after_reload(limit) for limit in (2000, 2001, 2002)]
        finally:
            tracemalloc.stop()
            gc.enable()

    assert sizes[2] < 1.5 * sizes[0]
