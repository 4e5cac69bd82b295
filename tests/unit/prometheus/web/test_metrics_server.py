"""A whole metrics server on a socket of its own: its files, its API, its pages."""

import asyncio
from urllib.parse import quote

import pytest

from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.lifecycle import StandaloneHost, running
from sextant._shared.foundation.registry import Registry
from sextant._systems.prometheus.flags import FlagError, parse, usage
from sextant._systems.prometheus.server import MetricsServer
from tests.support.waits import until


async def test_queries_answer_in_the_forms_of_the_api(client):
    found = await client.data("query", query="up == 1", time="1e10")
    assert found == {"resultType": "vector", "result": []}
    (one,) = (await client.data("query", query="up == 1"))["result"]
    assert one["metric"] == {"__name__": "up", "job": "a"}
    assert one["value"][1] == "1"
    now = SystemClock().now()
    found = await client.data("query_range", query="up", start=now - 25, end=now, step="5s")
    assert found["resultType"] == "matrix"
    assert {value for _, value in found["result"][0]["values"]} == {"0.5", "1"}
    assert (await client.data("query", query="1/0"))["result"][1] == "+Inf"
    assert (await client.data("query", query="'text'"))["result"][1] == "text"


@pytest.mark.parametrize(
    ("path", "parameters", "status", "error"),
    [
        ("query", {"query": "up("}, 400, 'invalid parameter "query": 1:4: parse error: unclosed left parenthesis'),
        ("query", {"query": "up", "limit": "-1"}, 400, 'invalid parameter "limit": limit must be non-negative'),
        ("query_range", {"query": "up", "start": 0, "end": 1, "step": 0}, 400, 'invalid parameter "step": zero or neg'),
        ("query_range", {"query": "up", "start": 0, "end": 1e6, "step": 1}, 400, "exceeded maximum resolution of 11,0"),
        (
            "query_range",
            {"query": "up[1m]", "start": 0, "end": 1, "step": 1},
            400,
            'invalid parameter "query": invalid',
        ),
        ("query", {"query": "up + on(x) up"}, 422, "found duplicate series for the match group"),
        ("query", {"query": "up", "time": "1e300"}, 400, 'invalid parameter "time"'),
        ("query", {"query": "up", "time": "1__0"}, 400, 'invalid parameter "time"'),
        ("series", {}, 400, "no match[] parameter provided"),
        ("labels", {"match[]": "{}"}, 400, "match[] must contain at least one non-empty matcher"),
        ("rules", {"group_next_token": "x"}, 400, 'invalid parameter "group_next_token": group_limit needs to be'),
    ],
)
async def test_refusals_are_in_prometheus_words(client, path, parameters, status, error):
    code, answer = await client.get(f"/api/v1/{path}", **parameters)
    assert code == status
    assert answer["status"] == "error"
    assert answer["error"].startswith(error)


async def test_series_and_labels(client):
    assert await client.data("labels") == ["__name__", "job"]
    assert await client.data("label/job/values") == ["a", "b"]
    assert await client.data("series", **{"match[]": 'up{job="a"}'}) == [{"__name__": "up", "job": "a"}]
    _, answer = await client.get("/api/v1/label/job/values", limit=1)
    assert (answer["data"], answer["warnings"]) == (["a"], ["results truncated due to limit"])


async def test_federation_adds_external_labels_to_the_newest_samples(client):
    _, text = await client.get("/federate", **{"match[]": 'up{job="a"}'})
    first, second = text.splitlines()
    assert first == "# TYPE up untyped"
    assert second.startswith('up{job="a",instance="",site="here"} 1 ')


async def test_rules_and_status_are_shown(client):
    (group,) = (await client.data("rules"))["groups"]
    assert [(rule["name"], rule["type"]) for rule in group["rules"]] == [
        ("job:up:sum", "recording"),
        ("Down", "alerting"),
    ]
    assert (await client.data("rules", **{"match[]": '{team="a"}'}))["groups"][0]["rules"][0]["name"] == "Down"
    assert "site: here" in (await client.data("status/config"))["yaml"]
    assert (await client.data("status/tsdb"))["headStats"]["numSeries"] == 2
    assert (await client.data("status/flags"))["query.timeout"] == "2m"
    assert (await client.data("targets"))["activeTargets"] == []


async def test_deleted_samples_are_gone(client):
    status, _ = await client.get("/api/v1/admin/tsdb/delete_series", "POST", **{"match[]": 'up{job="a"}'})
    assert status == 204
    assert len((await client.data("query", query="up"))["result"]) == 1


async def test_a_faulty_configuration_changes_nothing(client, tmp_path):
    (tmp_path / "prometheus.yml").write_text("globl: {}\n")
    status, text = await client.get("/-/reload", "POST")
    assert status == 500
    assert "field globl not found" in text
    assert "site: here" in (await client.data("status/config"))["yaml"]
    (tmp_path / "prometheus.yml").write_text("global: {external_labels: {site: there}}\n")
    assert (await client.get("/-/reload", "POST"))[0] == 200
    assert "site: there" in (await client.data("status/config"))["yaml"]


async def test_pages_are_served_and_nothing_outside_them(client):
    status, page = await client.get("/targets")
    assert (status, "assets/main.js" in page) == (200, True)
    assert (await client.get("/"))[0] == 302
    assert (await client.get("/assets/main.js"))[0] == 200
    assert (await client.get("/assets/../server.py"))[0] == 307
    assert (await client.get("/assets/%2e%2e/server.py"))[0] == 404
    assert (await client.get("/api/v1/nothing"))[0] == 404


async def test_a_server_that_cannot_start_leaves_nothing_running(tmp_path):
    (tmp_path / "prometheus.yml").write_text("scrape_configs: [{}]\n")
    flags = parse([f"--config.file={tmp_path}/prometheus.yml", f"--storage.tsdb.path={tmp_path}/data"])
    server = MetricsServer(flags, Registry(BUILTIN_FACTORIES))
    async with StandaloneHost("metrics", SystemClock()) as host:
        with pytest.raises(SextantError, match="job_name"):
            await server.start(host)
    assert len(asyncio.all_tasks()) == 1


async def test_an_automatic_reload_that_failed_is_tried_again(tmp_path):
    (file := tmp_path / "prometheus.yml").write_text("{}")
    words = [f"--config.file={file}", f"--storage.tsdb.path={tmp_path}/data", "--web.listen-address=127.0.0.1:0"]
    flags = parse([*words, "--config.auto-reload", "--config.auto-reload-interval=1s"])
    server = MetricsServer(flags, Registry(BUILTIN_FACTORIES))
    async with running({"metrics": server}):
        file.write_text(f"global: {{query_log_file: {tmp_path}/later/queries}}")
        await until(lambda: not server.runtime.is_configured)
        (tmp_path / "later").mkdir()
        await until(lambda: server.runtime.is_configured)
    assert (tmp_path / "later/queries").exists()


async def test_a_rule_file_that_appears_while_the_configuration_is_applied_is_read(tmp_path, monkeypatch):
    (file := tmp_path / "prometheus.yml").write_text("rule_files: ['*.rules']")
    words = [f"--config.file={file}", f"--storage.tsdb.path={tmp_path}/data", "--web.listen-address=127.0.0.1:0"]
    flags = parse([*words, "--config.auto-reload", "--config.auto-reload-interval=1s"])
    server = MetricsServer(flags, Registry(BUILTIN_FACTORIES))
    counts = []

    async def add_a_file(groups):
        counts.append(len(groups))
        (tmp_path / f"{len(groups)}.rules").write_text("groups: [{name: g, rules: [{record: r, expr: up}]}]")

    monkeypatch.setattr(server.rules, "update", add_a_file)
    async with running({"metrics": server}):
        await until(lambda: 2 in counts)


def test_flags_are_read_as_the_original_reads_them():
    flags = parse(["--config.file", "a.yml", "--no-storage.tsdb.wal-compression", "--agent", "--query.timeout=1m30s"])
    assert flags.text("config.file") == "a.yml"
    assert not flags.is_on("storage.tsdb.wal-compression")
    assert flags.is_on("agent")
    assert flags.number("query.timeout") == 90_000
    assert "--[no-]web.enable-lifecycle" in usage()


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["--odd"], "unknown long flag '--odd'"),
        (["--config.file"], "expected argument for flag '--config.file'"),
        (["--log.level=loud"], "enum value must be one of debug,info,warn,error, got 'loud'"),
        (["x"], "unexpected x"),
    ],
)
def test_flags_that_are_not_understood(words, text):
    with pytest.raises(FlagError, match=text.replace("'", ".")):
        parse(words)


async def test_odd_queries_are_answered_or_refused(client):
    for query in ("up @ 1e18", "1e999", "0x" + "f" * 300, f"up[{'(' * 900}1{')' * 900}]"):
        assert (await client.get("/api/v1/query", query=query))[0] == 400
    assert (await client.data("query", query=r'"\xff"'))["result"][1] == "\ufffd"
    assert (await client.data("query", query="up", lookback_delta=0))["result"]


async def test_an_error_about_invalid_utf8_is_json(client):
    status, body = await client.get("/api/v1/query?query=" + quote(r'label_replace(vector(1), "\xff", "", "x", "")'))
    assert (status, body["errorType"]) == (422, "execution")


@pytest.mark.parametrize(
    "signing", ["google_iam: {}", "azuread: {cloud: AzurePublic, managed_identity: {client_id: ''}}"]
)
async def test_a_remote_write_that_could_send_nothing_is_refused(client, tmp_path, signing):
    (tmp_path / "prometheus.yml").write_text(f"remote_write: [{{url: 'http://127.0.0.1:1', {signing}}}]")
    status, text = await client.get("/-/reload", "POST")
    assert status == 500
    assert f"remote_write[0]: {signing.partition(':')[0]} is not supported" in text


async def test_common_self_metrics(serving):
    async with serving(config="{global: {evaluation_interval: 50ms}, rule_files: [rules.yml]}") as client:
        await client.found("ALERTS")
        for path in ("/api/v1/query", "/api/v1/label/a/values", "/api/v1/label/b/values", "/api/unknown"):
            await client.get(path)
        _, text = await client.get("/metrics")
    values = dict(line.removeprefix("prometheus_").rsplit(" ", 1) for line in text.splitlines())
    assert values["ready"] == "1"
    assert values['http_requests_total{code="400",handler="/api/v1/query"}'] == "1"
    assert values['http_requests_total{code="404",handler="/"}'] == "1"
    assert values['http_request_duration_seconds_count{handler="/api/v1/label/:name/values"}'] == "2"
    assert values["tsdb_head_series_created_total"] == values["tsdb_head_series"]
    assert (
        int(values["rule_evaluation_duration_seconds_count"])
        >= 2 * int(values["rule_group_duration_seconds_count"])
        > 0
    )
