"""A read-only view reports each block that it leaves out."""

import shutil

import numpy as np
import pytest

from sextant._shared.promlib.model.batch import Batch
from sextant._systems.prometheus.database import Database
from sextant._systems.prometheus.tsdb import readonly
from sextant._systems.prometheus.tsdb.disk.blockwriter import remove_block
from sextant._systems.prometheus.tsdb.disk.ulids import new_ulid
from sextant._systems.prometheus.tsdb.prometheus.blockwriter import write_prometheus_block
from sextant._systems.prometheus.tsdb.wal.replay import replay

from .samples import START, layout


@pytest.fixture
async def blocks(open_storage):
    """A Sextant block and a Prometheus block with the same sample, in one data directory."""
    async with open_storage() as storage:
        storage.target(()).write(Batch(START, layout("a"), np.array([5.0])))
        await storage.write_blocks()
    theirs = storage.directory / new_ulid(START)
    write_prometheus_block(theirs, readonly.ReadOnlyStorage(storage.directory).sources(0, 1 << 60), START, START + 1)
    [ours] = (storage.directory / "blocks").iterdir()
    return {"sextant": ours, "prometheus": theirs}


@pytest.mark.parametrize(
    ("kind", "name", "content"),
    [
        ("prometheus", "meta.json", "{"),
        ("prometheus", "meta.json", None),
        ("prometheus", "index", None),
        ("sextant", "meta.json", None),
        ("sextant", "samples", None),
        ("sextant", "series", None),
    ],
)
async def test_a_damaged_block_is_reported_and_the_rest_is_queried(blocks, kind, name, content):
    if content is None:
        (blocks[kind] / name).unlink()
    else:
        (blocks[kind] / name).write_text(content)
    database = Database(blocks["prometheus"].parent)
    [damage] = database.damages
    assert str(blocks[kind]) in str(damage)
    assert database.query("requests_total").values.tolist() == [[5.0]]


async def test_a_block_that_its_server_deletes_meanwhile_is_no_damage(blocks, monkeypatch):
    def too_late(path, report, block=readonly.Block):
        remove_block(path)
        return block(path, report)

    monkeypatch.setattr(readonly, "Block", too_late)
    assert Database(blocks["prometheus"].parent).damages == []


async def test_a_head_that_is_flushed_while_the_view_opens_is_read_once(open_storage, tmp_path, monkeypatch):
    async with open_storage() as storage:
        storage.target(()).write(Batch(START, layout("a"), np.array([5.0])))
    shutil.copytree(storage.directory, before := tmp_path / "before")
    async with open_storage() as storage:
        await storage.write_blocks()

    for keeps_log in (True, False):
        data = shutil.copytree(before, tmp_path / f"data-{keeps_log}")

        def flushed(path, replay=replay, data=data, keeps_log=keeps_log):
            shutil.copytree(storage.directory / "blocks", data / "blocks", dirs_exist_ok=True)
            if not keeps_log:
                path.unlink()
            return replay(path)

        monkeypatch.setattr(readonly, "replay", flushed)
        assert Database(data).query("count_over_time(requests_total[1h])").values.tolist() == [[1.0]]


async def test_a_block_that_replaces_a_listed_one_is_read(blocks, monkeypatch):
    def compacted(path, report, block=readonly.Block):
        if path == blocks["sextant"]:
            path.rename(path.with_name(new_ulid(START)))
        return block(path, report)

    shutil.rmtree(blocks["prometheus"])
    monkeypatch.setattr(readonly, "Block", compacted)
    assert Database(blocks["prometheus"].parent).query("requests_total").values.tolist() == [[5.0]]


async def test_a_prometheus_block_that_is_gone_at_the_first_query_is_reported(blocks):
    database = Database(blocks["prometheus"].parent)
    shutil.rmtree(blocks["prometheus"])
    assert database.query("requests_total").values.tolist() == [[5.0]]
    [damage] = database.damages
    assert str(blocks["prometheus"]) in str(damage)


@pytest.mark.parametrize("reader", ["Block", "is_prometheus_block", "read_heads", "read_log"])
async def test_a_file_that_cannot_be_read_is_reported_and_the_rest_is_queried(blocks, monkeypatch, reader):
    def denied(*_):
        raise PermissionError("not for this user")

    (blocks["prometheus"].parent / "wal").mkdir()
    monkeypatch.setattr(readonly, reader, denied)
    database = Database(blocks["prometheus"].parent)
    assert database.query("requests_total").values.tolist() == [[5.0]]
    [damage] = database.damages
    assert "not for this user" in str(damage)
