"""Starts that do without a system, or that take long on a slow machine."""

import asyncio
import os
import sys

import pytest
from click.testing import CliRunner

from sextant.cli.commands.status import status
from sextant.cluster.layout import Layout
from sextant.cluster.settings import ClusterSettings, SupervisorLock, save_settings
from sextant.cluster.supervision import readiness, waiting
from sextant.cluster.supervision.process_status import Phase, ProcessState, save_states
from sextant.cluster.supervision.startup import parts_of
from sextant.cluster.supervision.supervisor import Supervisor
from sextant.cluster.systems import systems
from sextant.foundation.clock import SystemClock, VirtualClock


async def healthy(*_arguments) -> None:
    """The API server's answer."""


async def test_the_cluster_becomes_ready_without_a_system_that_keeps_crashing(tmp_path, monkeypatch):
    layout, clock, started = Layout(tmp_path).create(), VirtualClock(), asyncio.Event()
    others = tuple(system.name for system in systems() if system.name not in ("control-plane", "metrics"))
    settings = ClusterSettings(node=False, without=others)
    save_settings(layout, settings)
    assert SupervisorLock(layout.supervisor_lock).acquire()
    (program := tmp_path / "python").write_text(
        '#!/bin/sh\ncase "$*" in *prometheus*) kill -ILL $$;; esac\nexec sleep 600\n'
    )
    program.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(program))
    monkeypatch.setattr("sextant.cluster.supervision.startup.check_api", healthy)
    monkeypatch.setattr(readiness, "check_api", healthy)
    parts = parts_of(layout, settings)
    for part in parts:
        part.start_seconds = part.watchdog_seconds = 1e9
    supervisor = Supervisor(parts, clock, layout.parts_file)
    running = asyncio.create_task(supervisor.run(started.set))
    try:
        async with asyncio.timeout(20):
            while not started.is_set():
                await clock.advance(0.01)
        await waiting._Watch(layout, settings, lambda: None, waiting.Progress()).check(0.0)
        arguments = ["--data-dir", str(tmp_path)]
        result = await asyncio.to_thread(CliRunner().invoke, status, arguments, standalone_mode=False)
    finally:
        supervisor.request_stop()
        await running
    assert (result.return_value, result.output.split()[0]) == (0, "ready:")
    assert "metrics is missing: it was ended by signal SIGILL" in result.output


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
