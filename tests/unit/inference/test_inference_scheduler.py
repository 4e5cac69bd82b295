"""A queue for each model, and dynamic batches."""

import asyncio
import math
import random

import numpy as np
import pytest

from sextant._cluster.addons.inference.catalogue import Catalogue
from sextant._cluster.addons.inference.errors import DroppedError, InferenceError, TimedOutError
from sextant._cluster.addons.inference.model import Model
from sextant._cluster.addons.inference.modelconfig import Scheduling, read_config
from sextant._cluster.addons.inference.scheduler import ModelQueue, Request
from sextant._cluster.addons.inference.session import Backend
from sextant._cluster.addons.inference.workers import WorkerPool
from sextant._shared.foundation.clock import VirtualClock
from tests.support.onnxmodels import model, put, slow, times
from tests.support.waits import becomes

DELAYED = "max_batch_size: 4 dynamic_batching {max_queue_delay_microseconds: 5000000 %s}"


def request(number, size=1, shapes=None, level=0):
    return Request({}, (), size, shapes, level, 0.0, math.inf, number)


def batches(scheduling, requests, now=0.0):
    queue, found = ModelQueue(scheduling), []
    for one in requests:
        queue.add(one)
    while batch := queue.take(now).batch:
        found.append([one.reply for one in batch])
    return found


def test_batches_are_as_large_as_allowed_or_of_a_preferred_size():
    seven = [request(number) for number in range(7)]
    assert batches(Scheduling(), seven[:2]) == [[0], [1]]
    assert batches(Scheduling(batch_size=4), seven) == [[0, 1, 2, 3], [4, 5, 6]]
    assert batches(Scheduling(batch_size=4, delay_seconds=1), seven) == [[0, 1, 2, 3]]
    assert batches(Scheduling(batch_size=4, delay_seconds=1), seven, now=1) == [[0, 1, 2, 3], [4, 5, 6]]
    preferring = Scheduling(batch_size=8, preferred_sizes=frozenset({2, 4}), delay_seconds=1)
    assert batches(preferring, seven) == [[0, 1, 2, 3], [4, 5]]


def test_only_equal_shapes_are_combined_and_priorities_come_first():
    mixed = [request(number, shapes=shape) for number, shape in enumerate("abab")]
    assert batches(Scheduling(batch_size=4), mixed) == [[0, 2], [1, 3]]
    assert batches(Scheduling(batch_size=4, preserves_order=True), mixed) == [[0], [1], [2], [3]]
    assert batches(Scheduling(batch_size=2), [request(n, level=level) for n, level in enumerate((2, 2, 1))]) == [
        [2, 0],
        [1],
    ]


@pytest.mark.parametrize("seed", range(20))
def test_every_request_runs_once_within_the_limit_and_the_oldest_first(seed):
    draw = random.Random(seed).randint
    requests = [request(number, draw(0, 8), draw(1, 3)) for number in range(50)]
    found = batches(Scheduling(batch_size=8, preferred_sizes=frozenset({draw(1, 8)})), requests)
    assert sorted(number for batch in found for number in batch) == list(range(50))
    assert [batch[0] for batch in found] == sorted(map(min, found))
    for batch in found:
        assert sum(requests[number].size for number in batch) <= 8
        assert len({requests[number].shapes for number in batch}) == 1


@pytest.fixture
async def catalogue(tmp_path):
    clock = VirtualClock()
    made = Catalogue(WorkerPool(1, 100, clock), clock)

    def add(name, data, text=""):
        made.serve(name, {"1": Model(data, read_config(put(tmp_path / "config.pbtxt", text.encode())))})

    made.add = add
    yield made
    await made.runners.close()


def ask(catalogue, name, values, dtype=np.float32, **options):
    return asyncio.ensure_future(catalogue.infer(catalogue.find(name), {"x": np.array(values, dtype)}, **options))


@pytest.mark.slow
async def test_a_small_model_does_not_wait_behind_a_large_ones_full_queue(catalogue):
    catalogue.add("large", slow())
    catalogue.add("small", times(2))
    *backlog, refused = (ask(catalogue, "large", [10_000], np.int64) for _ in range(102))
    with pytest.raises(DroppedError, match="Exceeds maximum queue size"):
        await refused
    assert (await ask(catalogue, "small", [[1, 2]])).outputs["y"].tolist() == [[2, 4]]
    assert catalogue.runners.waiting(catalogue.find("large").model) > 0
    for task in backlog:
        task.cancel()
    await becomes(lambda: catalogue.runners.pending, 0)
    assert catalogue.runners.waiting(catalogue.find("large").model) == 0


async def test_each_request_of_a_batch_gets_its_own_rows(catalogue):
    catalogue.add("m", times(2), DELAYED % "")
    rows = [[[1, 2]], [[3, 4], [5, 6]], [[7, 8]], [[9, 10]]]
    *full, late = (ask(catalogue, "m", values) for values in rows)
    assert [one.outputs["y"].tolist() for one in await asyncio.gather(*full)] == [
        (2 * np.array(values)).tolist() for values in rows[:3]
    ]
    assert not late.done()
    await catalogue.clock.advance(5)
    assert (await late).outputs["y"].tolist() == [[18, 20]]
    assert catalogue.find("m").figures.batches == {4: 1, 1: 1}


async def test_a_bad_request_does_not_fail_its_batch(catalogue):
    catalogue.add("m", model("(int64[n] x) => (float[n] y) <float[2] k = {5, 6}> { y = Gather(k, x) }"), DELAYED % "")
    asked = [ask(catalogue, "m", [index], np.int64) for index in (0, 7, 1, 0)]
    first, bad, *rest = await asyncio.gather(*asked, return_exceptions=True)
    assert [one.outputs["y"].tolist() for one in (first, *rest)] == [[5], [6], [5]]
    assert isinstance(bad, InferenceError)


async def test_the_queue_policy_limits_places_and_waiting(catalogue):
    catalogue.add(
        "m", times(2), DELAYED % "default_queue_policy {max_queue_size: 1 default_timeout_microseconds: 2000000}"
    )
    waiting, refused = ask(catalogue, "m", [[1, 2]], max_wait=0.5), ask(catalogue, "m", [[1, 2]])
    with pytest.raises(DroppedError, match="Exceeds maximum queue size"):
        await refused
    await catalogue.clock.advance(1)
    assert not waiting.done()  # allow_timeout_override is false
    await catalogue.clock.advance(1.5)
    with pytest.raises(DroppedError, match="timeout expired"):
        await waiting


async def test_a_request_that_takes_too_long_times_out(catalogue):
    catalogue.add("m", times(2), DELAYED % "")
    asked = ask(catalogue, "m", [[1, 2]], timeout_seconds=1)
    await catalogue.clock.advance(2)
    with pytest.raises(TimedOutError, match="more than 1 s"):
        await asked


async def test_a_detector_whose_rows_add_up_by_chance_gives_no_client_anothers(catalogue):
    graph = "(float[n, 2] x) => (float[m] y) <float z = {0}> { f = Flatten<axis=0>(x) k = Greater(f, z) "
    graph += "s = Squeeze(k) y = Compress(x, s) }"
    catalogue.add("m", model(graph), DELAYED % "" + ' input {name: "x"} output {name: "y"}')
    asked = [ask(catalogue, "m", [row]) for row in ([1, 2], [0, 0], [3, 4], [0, 0])]
    assert [one.outputs["y"].tolist() for one in await asyncio.gather(*asked)] == [[1, 2], [], [3, 4], []]


UNBATCHED = {
    # the warm-up on zeros finds one, and the four requests together four
    "detections": (
        (
            "(float[n, 2] x) => (float[m] y) <float z = {0}, int64[1] a = {-1}, float[2] o = {1, 0}> "
            "{ p = Add(x, o) f = Reshape(p, a) k = Greater(f, z) y = Compress(f, k) }"
        ),
        [[1, 3], [-1, 0], [5, 7], [-1, 0]],
        [[2, 3], [], [6, 7], []],
    ),
    "similarities": (
        "(float[n, 2] x) => (float[n, n] y) { t = Transpose(x) y = MatMul(x, t) }",
        [[1, 0], [2, 0], [3, 0], [4, 0]],
        [[[1]], [[4]], [[9]], [[16]]],
    ),
}


@pytest.mark.parametrize(("graph", "rows", "expected"), UNBATCHED.values(), ids=UNBATCHED)
async def test_requests_are_combined_only_along_a_declared_batch_dimension(catalogue, caplog, graph, rows, expected):
    catalogue.add("m", model(graph), DELAYED % "")
    asked = [ask(catalogue, "m", [row]) for row in rows]
    assert [one.outputs["y"].tolist() for one in await asyncio.gather(*asked)] == expected
    assert "of 'y' does not name a batch dimension" in caplog.text
    assert Model(model(graph), backend=Backend(default_max_batch_size=4)).max_batch_size == 0


async def test_tensors_that_the_configuration_lists_are_batched_whatever_their_dimensions_are_called(catalogue):
    graph = "(float[a, 2] x) => (float[b, 2] y) { y = Neg(x) }"
    catalogue.add("m", model(graph), DELAYED % "" + ' input {name: "x" dims: 2} output {name: "y" dims: 2}')
    await asyncio.gather(*(ask(catalogue, "m", [[1, 2]]) for _ in range(4)))
    assert catalogue.find("m").figures.batches == {4: 1}
