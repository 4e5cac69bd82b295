"""A full disk that has room again: writes are taken without anybody's help."""

import asyncio
import shutil
from contextlib import suppress

import pytest

from sextant._shared.foundation.clock import SystemClock
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._systems.etcd import nospace
from sextant._systems.etcd.embedded import EngineOptions
from sextant._systems.etcd.engine import Alarm, PutRequest
from sextant._systems.etcd.errors import LogFailedError, RefusedError
from sextant._systems.etcd.local import local_engine
from sextant._tools.testkit.faulty_disk import Fault, FaultKind, FaultyDisk

pytestmark = pytest.mark.slow


async def test_writes_are_taken_again(tmp_path, monkeypatch):
    monkeypatch.setattr(nospace, "LOOK_SECONDS", 0.05)
    with FaultyDisk(tmp_path / "store") as disk:
        store = local_engine(tmp_path / "store", SystemClock(), EngineOptions(reopen_seconds=0.01))
        async with StandaloneHost("store") as host:
            await store.start(host)
            await store.put(PutRequest(b"a", b"x" * 9000))
            disk.fault = Fault(disk.operations + 1, FaultKind.ENOSPC, is_lasting=True)
            while Alarm.NOSPACE not in store.alarms:
                with suppress(LogFailedError):
                    await store.put(PutRequest(b"a", b"x" * 9000))
            disk.fault = None
            async with asyncio.timeout(20):
                while True:
                    with suppress(LogFailedError, RefusedError):
                        await store.put(PutRequest(b"b"))
                        break
                    await SystemClock().sleep(0.05)
            assert store.alarms == ()
            await store.stop()


async def test_blocks_that_are_kept_for_root_count_as_room(tmp_path, monkeypatch):
    disk, alarms = shutil.disk_usage(tmp_path), {Alarm.NOSPACE}
    monkeypatch.setattr(shutil, "disk_usage", lambda _: disk._replace(free=0))
    monkeypatch.setattr(nospace, "LOOK_SECONDS", 0)
    async with asyncio.timeout(20):
        await nospace.disarm_when_there_is_room(SystemClock(), tmp_path, alarms)
    assert not alarms
