"""Configuration that is computed in slices is right, whatever happens between them."""

import asyncio

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.concurrency.timeslices import TimeSlice
from sextant._systems.mesh.model.graph import Graph, derived
from sextant._systems.mesh.model.push_context import World
from sextant._systems.mesh.server.warming import warm
from sextant._systems.mesh.sources import files


class Numbers(Graph):
    def __init__(self):
        super().__init__()
        self.numbers, self.computed = list(range(320)), 0

    def change(self, index):
        self.numbers[index] += 1000
        self.touch(index)

    @derived
    def one(self, index):
        self.computed += 1
        self.read(index)
        return self.numbers[index]

    @derived
    def total(self):
        return sum(self.one(index) for index in range(320))


@pytest.mark.parametrize("meanwhile", ["change", "collect", "read"])
async def test_the_graph_may_be_used_between_slices(monkeypatch, meanwhile):
    graph, pauses = Numbers(), []

    async def pause(_):
        pauses.append(graph.computed)
        if len(pauses) == 3:
            {"change": lambda: graph.change(0), "collect": graph.collect, "read": graph.total}[meanwhile]()

    monkeypatch.setattr(TimeSlice, "is_used_up", lambda _: len(pauses) < 4)
    monkeypatch.setattr(TimeSlice, "wait", pause)
    await warm(graph, graph.total)
    assert pauses[:3] == [301, 302, 303]
    graph.computed = 0
    graph.collect()
    assert (graph.total(), graph.computed) == (sum(graph.numbers), 0)
    graph.change(1)
    assert (graph.total(), graph.computed) == (sum(graph.numbers), 1)


async def test_a_directory_is_read_in_slices_and_applied_at_once(monkeypatch, tmp_path):
    def write(file, name):
        (tmp_path / file).write_text(f"{{apiVersion: v1, kind: Service, metadata: {{name: {name}}}, spec: {{}}}}")

    def names():
        return tuple(sorted(service.name for service in world.all("Service")))

    async def pause(_):
        seen.add(names())

    world, seen, changed = World(), set(), asyncio.Event()
    write("a.yaml", "old")
    source = files.DirectorySource(tmp_path, world, lambda _: changed.set())
    source.read()
    changed.clear()
    write("a.yaml", "first")
    write("b.yaml", "second")
    monkeypatch.setattr(files, "POLL_SECONDS", 0)
    monkeypatch.setattr(TimeSlice, "is_used_up", lambda _: True)
    monkeypatch.setattr(TimeSlice, "wait", pause)
    async with asyncio.TaskGroup() as tasks:
        following = tasks.create_task(source.follow(SystemClock()))
        await changed.wait()
        following.cancel()
    assert (seen, names()) == ({("old",)}, ("first", "second"))
