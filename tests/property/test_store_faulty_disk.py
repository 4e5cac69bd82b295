"""A disk that fails, loses what was not synced, or changes what it holds: the store is right afterwards, or refuses.

Right means: the state is one that the acknowledged requests, in the order of their revisions, and any of those without
an answer explain (the linearizability checker decides). ``SEXTANT_LONG=1`` goes through every point, not a sample.
"""

import asyncio
import random
import re
import sys
from collections import Counter
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.component import Status
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.etcd.disk import appender, defragmentation, wal
from sextant._systems.etcd.disk.wal import Durability, FileOptions
from sextant._systems.etcd.embedded import EngineOptions
from sextant._systems.etcd.engine import Alarm, DeleteRangeRequest, PutRequest, RangeRequest, StoreError, TxnRequest
from sextant._systems.etcd.errors import CorruptLogError, LogFailedError, Reason, RefusedError
from sextant._systems.etcd.local import local_engine
from sextant._systems.etcd.mvcc import HistoryLimits
from sextant._tools.testkit.faulty_disk import Fault, FaultKind, FaultyDisk
from sextant._tools.testkit.linearizability import Call, check_history
from sextant._tools.testkit.power_loss import PowerLoss, Step, Survival
from tests.support.effort import LONG
from tests.support.overflow_rows import DELETE_MANY, MANY_KEYS, overflow_segments, put_many

EVERY_POINT = LONG

pytestmark = [
    pytest.mark.timeout(0 if EVERY_POINT else 300),
    pytest.mark.slow,
]
EVERYTHING = RangeRequest(b"\0", b"\0")
OPTIONS = EngineOptions(reopen_seconds=0.01, history=HistoryLimits(max_events=10))


@pytest.fixture(autouse=True)
def _system_writes(monkeypatch):
    """Have the system write by itself wherever these tests run: the faulty disk needs nothing of the file system."""
    monkeypatch.setattr(wal, "supports_async_overwrite", lambda _: True)


@dataclass
class Run:
    """What a workload asked for and was told, over several lives of the store, on one counter of time."""

    calls: list[Call] = field(default_factory=list)
    moments: dict[Call, tuple[int, int]] = field(default_factory=dict)
    refusals: list[str] = field(default_factory=list)
    ticks: int = 0

    def tick(self):
        self.ticks += 1
        return self.ticks


class Driver:
    """Sends requests that may fail, and goes on."""

    rooms = (700, 5600)
    survivals = (*Survival, Survival.ANY, Survival.ANY)

    def __init__(self, engine, run, disk):
        self.engine, self.run, self.disk = engine, run, disk

    async def send(self, request):
        call = Call(request, self.run.tick())
        call_at = len(self.disk.trace)
        self.run.calls.append(call)
        self.run.moments[call] = (call_at, 0)
        perform = {PutRequest: self.engine.put, DeleteRangeRequest: self.engine.delete_range}.get(
            type(request), self.engine.txn
        )
        try:
            response = await perform(request)
        except LogFailedError:
            await SystemClock().sleep(0.03)
            return
        except RefusedError as exc:
            call.returned = self.run.tick()
            if exc.reason is not Reason.NO_SPACE:
                raise
            return
        call.returned, call.response = self.run.tick(), response
        self.run.moments[call] = (call_at, len(self.disk.trace))

    async def work(self, life):
        for number in range(6):
            await self.send(PutRequest(b"a/%d" % (number % 3), b"%d.%d" % (life, number) * 30))
        await asyncio.gather(*(self.send(PutRequest(b"b/%d" % n, b"%d" % (10 * life + n))) for n in range(5)))
        pair = (PutRequest(b"x", b"%d" % life * 900), PutRequest(b"y", b"%d" % life * 900))
        await self.send(TxnRequest(success=pair))
        await self.send(DeleteRangeRequest(b"b/", b"b/3"))
        await self.churn(life)
        await self.upkeep()
        await self.send(TxnRequest(success=(DeleteRangeRequest(b"x"), PutRequest(b"y", b"%d" % life))))
        await self.send(PutRequest(b"c", b"%d" % life * 4000))

    async def churn(self, life):
        """Keys go while files with older values of theirs stay, and files are rewritten meanwhile."""
        for number in range(12):
            await self.send(PutRequest(b"d/%d" % (number % 4), b"%d-%d " % (life, number) * 40))
            if number % 4 == 3:
                await self.send(DeleteRangeRequest(b"d/%d" % (number % 3)))
                with suppress(StoreError):
                    await self.engine.compact((await self.engine.status()).revision)
                with suppress(OSError):
                    await self.engine.checkpoint()

    async def upkeep(self):
        with suppress(StoreError, OSError):
            # the engine's own task tries a failed checkpoint again
            await self.engine.checkpoint()
        with suppress(StoreError):
            await self.engine.compact((await self.engine.status()).revision - 2, physical=True)
        with suppress(StoreError):
            await self.engine.defragment()


class LargeDriver(Driver):
    """Sets thousands of keys at once in the first life, deletes them in the second, and has their files rewritten."""

    rooms = (70_000, 280_000)
    survivals = tuple(Survival)

    async def work(self, life):
        await self.send(PutRequest(b"a", b"%d" % life))
        large = put_many(b"v") if life == 0 else DELETE_MANY
        await asyncio.gather(self.send(large), self.send(PutRequest(b"b", b"%d" % life)))
        await self.send(PutRequest(MANY_KEYS[-2], b"replaces an overflow row"))
        for number in range(3):
            await self.send(PutRequest(b"c", b"%d.%d" % (life, number)))
        await self.upkeep()


LARGE = pytest.param(LargeDriver, id="large", marks=pytest.mark.long)


@pytest.fixture(params=[pytest.param(Driver, id="small"), LARGE])
def workload(request, monkeypatch, _small_log_files):
    if request.param is LargeDriver:
        # a few steps to rewrite a large revision, not hundreds
        monkeypatch.setattr(defragmentation, "BATCH_BYTES", 70_000)
    return request.param


async def lives(directory, disk, run, workload):
    """Let the store live twice; a life may end by its own refusal.

    In the first one there is so little room that the thread writes and files grow, in the second the system writes by
    itself.
    """
    for life, room in enumerate(workload.rooms):
        appender.ROOM_BYTES = room
        engine = local_engine(directory, SystemClock(), OPTIONS)
        try:
            async with StandaloneHost("store") as host:
                await engine.start(host)
                try:
                    await workload(engine, run, disk).work(life)
                finally:
                    await engine.stop()
        except (CorruptLogError, OSError, SextantError) as exc:
            run.refusals.append(f"{type(exc).__name__}: {exc}")


@asynccontextmanager
async def opened(directory, files=None):
    engine = local_engine(directory, SystemClock(), OPTIONS, files)
    async with StandaloneHost("store") as host:
        await engine.start(host)
        try:
            yield engine
        finally:
            await engine.stop()


async def read_and_judge(directory, calls, ticks):
    """Open what is there with a sound disk; its state must be explained by ``calls``."""
    async with opened(directory) as engine:
        response = await engine.range(EVERYTHING)
        read = Call(EVERYTHING, ticks + 1, ticks + 2, response)
        check_history([*calls, read])
        # and it takes writes
        put = PutRequest(b"after", b"wards")
        answer = await engine.put(put)
        check_history([*calls, read, Call(put, ticks + 3, ticks + 4, answer)])


def known_at(run, cut):
    """Return the calls as they stood when the trace had ``cut`` steps: what was answered later was not answered yet."""
    for call in run.calls:
        called, returned = run.moments[call]
        if called <= cut:
            is_answered = call.response is not None and returned <= cut
            yield call if is_answered else replace(call, returned=None, response=None)


def write_image(directory, image):
    directory.mkdir()
    for name, content in image.items():
        (directory / name).write_bytes(content)


async def recorded_run(tmp_path, workload, fault=None):
    run = Run()
    directory = tmp_path / "faulty"
    with FaultyDisk(directory, fault) as disk:
        async with asyncio.timeout(30):
            await lives(directory, disk, run, workload)
    return run, disk, directory


async def test_power_may_fail_at_any_point(tmp_path, workload):
    """At every step of a sound disk, with nothing, everything or anything of what was not synced."""
    run, disk, directory = await recorded_run(tmp_path, workload)
    assert run.refusals == []
    assert all(call.response is not None for call in run.calls)
    await read_and_judge(directory, run.calls, run.ticks)
    assert disk.begun or wal.durable_writer() is None
    steps = len(disk.trace)
    assert {step.step for step in disk.trace} >= set(Step) - {Step.FAILED_SYNC}
    rng = random.Random(5)
    cuts = range(steps + 1) if EVERY_POINT else sorted(rng.sample(range(steps + 1), 60))
    images = with_overflow = with_rewritten_overflow = 0
    for cut in cuts:
        for survival in workload.survivals if EVERY_POINT else rng.choices(list(Survival), k=2):
            image = PowerLoss(disk.trace[:cut], rng, survival).image()
            place = tmp_path / f"image-{images}"
            write_image(place, image)
            images += 1
            headers = overflow_segments(place)
            with_overflow += bool(headers)
            with_rewritten_overflow += any(header.end for header in headers)
            try:
                await read_and_judge(place, list(known_at(run, cut)), run.ticks)
            except BaseException as exc:
                exc.add_note(f"power failed after step {cut} of {steps}, {survival}, image {place}")
                raise
            for path in place.iterdir():
                path.unlink()
    sys.stdout.write(f"{images} images at {len(cuts)} of {steps} steps, {with_overflow} with a segment of version 2\n")
    if workload is LargeDriver:
        assert with_overflow > with_rewritten_overflow > 0


@pytest.mark.long
async def test_power_may_fail_again(tmp_path, workload):
    """Soon after the store was opened with the files that a first power loss had left."""
    first, disk, _ = await recorded_run(tmp_path, workload)
    rng = random.Random(7)
    long_rounds = 100 if workload is LargeDriver else 400
    for number in range(long_rounds if EVERY_POINT else 25):
        cut = rng.randint(0, len(disk.trace))
        files = PowerLoss(disk.trace[:cut], rng).image()
        write_image(tmp_path / f"{number}", files)
        calls = list(known_at(first, cut))
        run = Run(calls, dict.fromkeys(calls, (0, 0)), ticks=first.ticks)
        with FaultyDisk(tmp_path / f"{number}") as again:
            async with opened(tmp_path / f"{number}") as engine:
                for value in range(4):
                    await Driver(engine, run, again).send(PutRequest(b"a/%d" % value, b"2.%d" % value * 30))
        cut = rng.randint(0, len(again.trace))
        write_image(tmp_path / f"{number}-again", PowerLoss(again.trace[:cut], rng, files=files).image())
        await read_and_judge(tmp_path / f"{number}-again", list(known_at(run, cut)), run.ticks)


async def write_and_note(engine, rng, told, moments, disk):
    """Change keys in turn; note in ``told`` what there was at each revision, in ``moments`` which came when."""
    for number in range(25):
        key = b"k/%d" % rng.randrange(6)
        if rng.random() < 0.25:
            await engine.delete_range(DeleteRangeRequest(key))
        else:
            await engine.put(PutRequest(key, b"%06d" % rng.randrange(10**6) * 20))
        response = await engine.range(EVERYTHING)
        told[response.revision] = response.kvs
        moments.append((len(disk.trace), response.revision))
        if number % 6 == 5:
            with suppress(StoreError):
                await engine.compact(response.revision, physical=rng.random() < 0.5)


async def test_relaxed_durability_loses_the_newest_writes_alone(tmp_path):
    """Power fails repeatedly, under either durability: the recovered state is always an earlier real one."""
    rng = random.Random(8)
    lost = 0
    for number in range(100 if EVERY_POINT else 8):
        files, told, safe, latest = {}, {1: []}, 1, 1
        for life in range(5):
            place = tmp_path / f"{number}-{life}"
            write_image(place, files)
            durability = rng.choice(list(Durability))
            moments = []
            with FaultyDisk(place) as disk:
                async with opened(place, FileOptions(durability)) as engine:
                    found = await engine.range(EVERYTHING)
                    assert found.revision >= safe
                    assert found.kvs == told[found.revision]
                    lost += max(latest - found.revision, 0)
                    told = {revision: kvs for revision, kvs in told.items() if revision <= found.revision}
                    # what is served was made durable first
                    moments.append((len(disk.trace), found.revision))
                    await write_and_note(engine, rng, told, moments, disk)
            cut = rng.randint(0, len(disk.trace))
            known = [revision for step, revision in moments if step <= cut]
            if known:
                latest = known[-1]
                safe = known[0] if durability is Durability.RELAXED else latest
            files = PowerLoss(disk.trace[:cut], rng, files=files).image()
    sys.stdout.write(f"{lost} writes were lost with relaxed durability\n")
    assert lost


def fault_points(total, workload):
    kinds = list(FaultKind)
    if EVERY_POINT and workload is Driver:
        points = range(1, total + 1)
        return [Fault(at, kind, lasting) for at in points for kind in kinds for lasting in (False, True)]
    rng = random.Random(9)
    # a run with large revisions is slow, so each of its operations meets one fault at most
    points = rng.sample(range(1, total + 1), total if EVERY_POINT else 40)
    return [Fault(at, rng.choice(kinds), rng.random() < 0.3) for at in sorted(points)]


async def ready(host):
    async with asyncio.timeout(10):
        while host.statuses["store"][0] is not Status.READY:
            await SystemClock().sleep(0.01)


async def test_a_full_disk_serves_what_it_has_and_recovers(tmp_path, monkeypatch):
    monkeypatch.setattr("sextant._systems.etcd.nospace.LOOK_SECONDS", 1000.0)  # the disk below is full in play only
    directory = tmp_path / "store"
    with FaultyDisk(directory) as disk:
        engine = local_engine(directory, SystemClock(), OPTIONS)
        async with StandaloneHost("store") as host:
            await engine.start(host)
            for number in range(20):
                await engine.put(PutRequest(b"a/%d" % number, b"x" * 9000))
            held = (await engine.range(EVERYTHING)).kvs
            disk.fault = Fault(disk.operations + 1, FaultKind.ENOSPC, is_lasting=True)
            for _ in range(3):
                with pytest.raises(LogFailedError, match="full"):
                    await engine.delete_range(DeleteRangeRequest(b"a/1"))
                await ready(host)
                assert (await engine.range(EVERYTHING)).kvs == held
            assert (await engine.status()).alarms == (Alarm.NOSPACE,)
            with pytest.raises(RefusedError, match="space exceeded"):
                await engine.put(PutRequest(b"b"))
            disk.fault = None
            await engine.delete_range(DeleteRangeRequest(b"a/1"))
            await engine.set_alarm(Alarm.NOSPACE, is_on=False)
            await engine.put(PutRequest(b"b"))
            after = (await engine.range(EVERYTHING)).kvs
            await engine.stop()
    again = local_engine(directory, SystemClock(), OPTIONS)
    async with StandaloneHost("store") as host:
        await again.start(host)
        assert (await again.range(EVERYTHING)).kvs == after
        await again.stop()


CLEAR = re.compile(
    r"disk I/O error|database or disk is full|Input/output error|No space left|unable to open|acknowledged"
)


@pytest.mark.parametrize("workload", [pytest.param(Driver, id="small", marks=pytest.mark.ci), LARGE], indirect=True)
async def test_any_operation_may_fail(tmp_path, workload):
    """EIO, ENOSPC or a short write at every operation, once or for ever; then the disk recovers or power fails."""
    (tmp_path / "count").mkdir()
    _, disk, _ = await recorded_run(tmp_path / "count", workload)
    rng = random.Random(6)
    points = fault_points(disk.operations, workload)
    refused = failed = 0
    refusals = Counter()
    for point, fault in enumerate(points):
        scratch = tmp_path / f"{point}"
        scratch.mkdir()
        try:
            run, disk, directory = await recorded_run(scratch, workload, fault)
            assert disk.faults_hit or fault.is_lasting or fault.at > disk.operations
            for refusal in run.refusals:
                assert CLEAR.search(refusal), refusal
            refused += bool(run.refusals)
            refusals.update(f"{fault.kind.name} {refusal.replace(str(directory), '')}" for refusal in run.refusals)
            failed += any(call.response is None for call in run.calls)
            await read_and_judge(directory, run.calls, run.ticks)
            write_image(scratch / "image", PowerLoss(disk.trace, rng, rng.choice(list(Survival))).image())
            await read_and_judge(scratch / "image", run.calls, run.ticks)
            # both at once: the power fails at any moment of a run in which an operation failed
            for number in range(3):
                cut = rng.randint(0, len(disk.trace))
                place = scratch / f"cut-{number}"
                write_image(place, PowerLoss(disk.trace[:cut], rng, rng.choice(list(Survival))).image())
                await read_and_judge(place, list(known_at(run, cut)), run.ticks)
        except BaseException as exc:
            exc.add_note(f"{fault} of {len(points)} points; refusals {run.refusals}")
            raise
    sys.stdout.write(f"{len(points)} faults: {failed} runs had failed writes, {refused} a refusal to start or go on\n")
    for text, count in sorted(refusals.items()):
        sys.stdout.write(f"{count} x {text}\n")
    assert failed > len(points) // 4
    assert refused > 0
