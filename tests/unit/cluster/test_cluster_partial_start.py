"""Starts that do without a system, or that take long on a slow machine."""

import asyncio
import contextlib
import itertools
import os
import select
import socket
import sys
from functools import partial
from unittest.mock import AsyncMock

import pytest

from sextant._cluster.layout import Layout
from sextant._cluster.sdnotify import Notifier
from sextant._cluster.settings import ClusterSettings, SupervisorLock, save_settings
from sextant._cluster.supervision import readiness, waiting
from sextant._cluster.supervision.health import report_to_service_manager
from sextant._cluster.supervision.process_status import Phase, ProcessState, load_states, save_states
from sextant._cluster.supervision.running_code import declare_code
from sextant._cluster.supervision.startup import parts_of
from sextant._cluster.supervision.supervisor import Supervisor
from sextant._cluster.systems import systems
from sextant._shared.foundation.clock import SystemClock, VirtualClock
from sextant._shared.kube.client.kubeconfig import KubeconfigError
from sextant._tools.cli.commands.status import status
from tests.support.cli_runner import CliRunner


async def healthy(*_arguments) -> None:
    """The API server's answer."""


OTHERS = tuple(system.name for system in systems() if system.name not in ("control-plane", "metrics"))
SETTINGS = ClusterSettings(node=False, without=OTHERS)


@pytest.fixture
def layout(tmp_path, monkeypatch):
    """The data directory of a running supervisor, whose API server answers."""
    layout = Layout(tmp_path).create()
    save_settings(layout, SETTINGS)
    declare_code(layout)
    assert SupervisorLock(layout.supervisor_lock).acquire()
    monkeypatch.setattr("sextant._cluster.supervision.startup.check_api", healthy)
    monkeypatch.setattr(readiness, "check_api", healthy)
    return layout


@contextlib.asynccontextmanager
async def supervised(layout, monkeypatch, script, **timeouts):
    """Supervise a control plane, and a metrics server that runs ``script``. Yield it, the clock and the start event."""
    (program := layout.root / "python").write_text(
        f'#!/bin/sh\ncase "$*" in *prometheus*) {script};; esac\nexec sleep 600\n'
    )
    program.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(program))
    parts, clock, started = parts_of(layout, SETTINGS), VirtualClock(), asyncio.Event()
    for part in parts:
        for name, seconds in timeouts.items():
            setattr(part, name, seconds)
    supervisor = Supervisor(parts, clock, layout.parts_file)
    running = asyncio.create_task(supervisor.run(started.set))
    try:
        async with asyncio.timeout(30):
            while parts[-1].process is None:
                await clock.advance(0)
            yield parts[-1], clock, started
    finally:
        supervisor.request_stop()
        await running


async def status_after_up(layout):
    """Return the output of ``status``, having checked that ``up --detach`` and it succeed."""
    await waiting._Watch(layout, SETTINGS, lambda: None, waiting.Progress()).check(0.0)
    arguments = ["--data-dir", str(layout.root)]
    result = await asyncio.to_thread(CliRunner().invoke, status, arguments)
    assert (result.exit_code, result.output.split()[0]) == (0, "ready:")
    return result.output


async def become_ready(layout, part, clock):
    Notifier(part._channel.address).send("READY=1")
    while load_states(layout.parts_file)[-1].phase is not Phase.READY:
        await clock.advance(0)


def keep_busy(monkeypatch):
    monkeypatch.setattr("sextant._cluster.supervision.supervisor.cpu_seconds", partial(next, itertools.count(0, 0.1)))


@pytest.mark.slow
async def test_the_cluster_becomes_ready_without_a_system_that_keeps_crashing(layout, monkeypatch):
    never = dict.fromkeys(("start_seconds", "watchdog_seconds", "stall_seconds"), 1e9)
    async with supervised(layout, monkeypatch, "kill -ILL $$", **never) as (_, clock, started):
        while not started.is_set():
            await clock.advance(0.01)
        assert "metrics is missing: it was ended by signal SIGILL" in await status_after_up(layout)


async def test_a_system_that_hangs_at_its_start_is_missing_until_it_is_ready(layout, monkeypatch):
    async with supervised(layout, monkeypatch, ":") as (metrics, clock, started):
        for _ in range(80):
            await clock.advance(1)
        assert started.is_set()
        assert "metrics is missing: it has made no progress in starting for 60 s" in await status_after_up(layout)
        await become_ready(layout, metrics, clock)
        assert "missing" not in await status_after_up(layout)
        assert load_states(layout.parts_file)[-1].restarts == 0


@pytest.mark.slow
async def test_a_system_that_is_only_slow_is_awaited(layout, monkeypatch):
    keep_busy(monkeypatch)
    async with supervised(layout, monkeypatch, ":") as (metrics, clock, started):
        monkeypatch.setattr(SystemClock, "monotonic", lambda _self: clock.monotonic())
        watch = waiting._Watch(layout, SETTINGS, lambda: None, waiting.Progress())
        for _ in range(100):
            await clock.advance(5)
            with pytest.raises(readiness.NotReadyError, match="metrics is starting"):
                await watch.check(0.0)
            watch.note_wait("metrics is starting")
        assert not started.is_set()
        await become_ready(layout, metrics, clock)
        await started.wait()
        assert "missing" not in await status_after_up(layout)


async def test_a_system_that_spins_at_its_start_is_missing_after_the_start_timeout(layout, monkeypatch):
    keep_busy(monkeypatch)
    async with supervised(layout, monkeypatch, ":", start_seconds=100) as (metrics, clock, started):
        while not metrics.has_hung:
            await clock.advance(1)
        await started.wait()
        assert "metrics is missing: it did not start within 100 s" in await status_after_up(layout)


async def test_systemd_is_told_why_the_cluster_is_not_ready_and_when_that_changes(layout, monkeypatch):
    passed = {"type": "ServiceNetworkReady", "status": "True"}
    failed = passed | {"status": "False", "message": "IP forwarding is off\nMAINPID=1"}
    conditions = AsyncMock(return_value=[failed])
    monkeypatch.setattr(readiness, "check_node", healthy)
    monkeypatch.setattr(readiness, "_conditions", conditions)
    settings, clock, started = ClusterSettings(node=True, node_name="n"), VirtualClock(), asyncio.Event()

    async def message():
        while not select.select([manager], [], [], 0)[0]:
            await clock.advance(5)
        return manager.recv(8192)

    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("")
        notifier = Notifier(f"@{manager.getsockname()[1:].decode()}")
        async with asyncio.timeout(30), asyncio.TaskGroup() as group:
            reporting = group.create_task(report_to_service_manager(layout, settings, notifier, started, clock))
            assert await message() == b"STATUS=starting"
            started.set()
            cause = b"STATUS=not ready: Services do not work on node n: IP forwarding is off MAINPID=1"
            assert await message() == b"READY=1\n" + cause
            await clock.advance(100)
            conditions.return_value = [passed]
            assert await message() == b"STATUS=ready"
            save_states(layout.parts_file, [ProcessState("metrics", reason="hangs", log_file="l", is_missing=True)])
            assert await message() == b"STATUS=ready; metrics is missing: it hangs (see l)"
            conditions.return_value = [failed | {"message": "\U0001f525" * 5000}]
            assert 3000 < len(await message()) <= 4096
            conditions.side_effect = KubeconfigError("no such context")
            assert (await message()).startswith(b"STATUS=unknown: ")
            reporting.cancel()


def test_a_start_is_awaited_for_as_long_as_it_works(tmp_path, monkeypatch):
    layout, now = Layout(tmp_path).create(), 0.0
    monkeypatch.setattr(SystemClock, "monotonic", lambda _self: now)
    used = iter([40.0, 80.0, 80.5])
    monkeypatch.setattr(waiting, "cpu_seconds", lambda _pid: next(used), raising=False)
    save_states(layout.parts_file, [ProcessState("control-plane", Phase.STARTING, os.getpid())])
    watch = waiting._Watch(layout, ClusterSettings(), lambda: None, waiting.Progress())
    for _ in range(2):
        now += 91
        watch.note_wait("the API server does not answer")
    now += 91
    with pytest.raises(readiness.NeverReadyError, match="after 90 s"):
        watch.note_wait("the API server does not answer")


async def test_up_waits_for_the_nodes_listeners(layout, monkeypatch):
    for check in ("check_cluster", "check_service_network"):
        monkeypatch.setattr(waiting, check, healthy)
    settings = ClusterSettings(without=tuple(set(OTHERS) - {"node"}))
    watch = waiting._Watch(layout, settings, lambda: None, waiting.Progress())
    others = [ProcessState(name, Phase.READY) for name in ("control-plane", "node", "metrics")]
    save_states(layout.parts_file, [*others, ProcessState("node-listeners", Phase.STARTING)])
    with pytest.raises(readiness.NotReadyError, match="node-listeners is starting"):
        await watch.check(0.0)


@pytest.mark.parametrize(("without", "is_told"), [((), True), (("node",), False)])
def test_status_names_a_node_that_was_wanted_and_cannot_run(tmp_path, monkeypatch, without, is_told):
    save_settings(Layout(tmp_path).create(), ClusterSettings(node=False, without=without))
    monkeypatch.setattr("sextant._tools.cli.commands.status.supervisor_pid", lambda _: 1)
    monkeypatch.setattr("sextant._tools.cli.commands.status._readiness", lambda _: ("", ""))
    monkeypatch.setattr("sextant._tools.cli.commands.status._warn_of_objects", lambda *_: None)
    result = CliRunner().invoke(status, ["--data-dir", str(tmp_path)])
    assert result.stdout.startswith("ready: ")
    assert ("this machine has no node" in result.stderr) == is_told
