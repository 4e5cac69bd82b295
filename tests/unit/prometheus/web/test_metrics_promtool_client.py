"""promtool's commands that need a server."""

import asyncio

import bcrypt
import orjson
import pytest

from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.registry import Registry
from sextant._systems.prometheus.database import Database
from sextant._systems.prometheus.promtool.program import Promtool
from sextant._systems.prometheus.promtool.push import FORMS


@pytest.fixture
def promtool(capsys, tmp_path, monkeypatch):
    async def run(line, code=0):
        found = await asyncio.to_thread(Promtool(Registry(BUILTIN_FACTORIES)), line.split(), None)
        text = "".join(capsys.readouterr())
        assert found == code, text
        return text

    monkeypatch.chdir(tmp_path)
    return run


@pytest.mark.parametrize("message", FORMS)
async def test_samples_are_pushed_queried_and_exported(serving, promtool, tmp_path, message):
    (tmp_path / "web.yml").write_text(f"basic_auth_users: {{me: {bcrypt.hashpw(b'word', bcrypt.gensalt(4)).decode()}}}")
    (tmp_path / "http.yml").write_text("basic_auth: {username: me, password: word}")
    (tmp_path / "samples").write_text('help{job="mine"} 7\n')
    assert await promtool("check web-config web.yml") == "web.yml SUCCESS\n"
    async with serving("--web.enable-remote-write-receiver", "--web.config.file=web.yml") as client:
        assert "status 401" in await promtool(f"push metrics {client.url} samples", 1)
        await promtool(f"push --http.config.file=http.yml metrics --protobuf_message={message} {client.url} samples")
        (one,) = orjson.loads(await promtool(f"query -ojson --http.config.file=http.yml instant {client.url} help"))
    assert one["metric"] == {"__name__": "help", "exported_job": "mine", "job": "promtool"}
    assert await promtool("tsdb create-blocks-from -q sextant data back") == ""
    assert Database("back").query("help").values.tolist() == [[7]]


async def test_the_use_of_buckets_is_analyzed(client, promtool):
    for bound, counts in (("1", [0, 1]), ("2", [1, 3]), ("+Inf", [1, 3])):
        client.add("a_bucket", counts, le=bound)
    text = await promtool(f"query analyze --server={client.url} --type=histogram --match=a_bucket")
    assert "- a_bucket (classic): 1/1.500/2/3\n" in text
    assert text.endswith("- total: 3/3.000/3\n")


async def test_unknown_fields_of_rules_are_ignored_on_request(promtool, tmp_path):
    (tmp_path / "own.yml").write_text("groups: [{name: g, owner: me, rules: [{record: a, expr: b}]}]")
    assert "field owner not found" in await promtool("check rules own.yml", 1)
    assert "1 rules found" in await promtool("check rules --ignore-unknown-fields own.yml")
