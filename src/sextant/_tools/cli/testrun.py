"""Runs the command of ``sextant test``: passes signals on, explains a failure, and returns the exit code."""

import asyncio
import os
import signal
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

import click

from sextant._shared.foundation.children.processes import Child, foreground_group, started, temporary_directory
from sextant._shared.foundation.children.reaper import SIGNALLED
from sextant._shared.foundation.errors import one_sentence
from sextant._shared.foundation.platform import signals
from sextant._tools.cli.local_programs import conclude
from sextant._tools.cli.output import show
from sextant._tools.testkit.cluster_logs import clear_report, cluster_logs
from sextant._tools.testkit.envtest import assets
from sextant._tools.testkit.options import SessionOptions

if TYPE_CHECKING:
    from sextant._shared.kube.client.rest import RestClient

GRACE_SECONDS = 10.0
_MAX_WARNINGS = 5
_KEYBOARD_SIGNALS = (signal.SIGINT, signals.SIGQUIT)


class CommandRun:
    """One run of a command. A signal goes to the command while that runs, and otherwise ends the run."""

    def __init__(self, argv: Sequence[str], options: SessionOptions, report: Path | None) -> None:
        self._argv, self._options, self._report = argv, options, report
        self._child: Child | None = None
        self._signal = 0
        self._is_executing = False

    async def run(self, *, envtest: bool) -> int:
        """Return the command's exit code, or 128 plus the signal that kept it from starting."""
        with_cluster = self._with_containers if self._options.containers else self._with_cluster
        task = asyncio.create_task(self._with_envtest() if envtest else with_cluster())
        for number in (*_KEYBOARD_SIGNALS, signal.SIGTERM, signals.SIGHUP):
            if number != signals.SIGHUP or not signals.is_ignored(number):  # as under nohup
                signals.add_handler(number, self._on_signal, number, task)
        await asyncio.wait([task])
        if not task.cancelled():
            return task.result()
        return await self._child.wait() if self._child else SIGNALLED + self._signal

    def _on_signal(self, number: int, task: asyncio.Task[int]) -> None:
        self._signal = number
        if not self._is_executing:
            if not task.cancelling():
                task.cancel()
        elif self._child and not _has_reached_command(number):
            _stop(self._child, number)

    async def _with_cluster(self) -> int:
        from sextant._tools.testkit.session import session

        with cluster_logs(self._report) as audit_log:
            async with session(self._options, audit_log=audit_log) as running:
                code = await self._execute(running.environment)
                await self._examine(running.cluster.client(), code, running.helm_hint.text)
                if not code:
                    _warn_of_simulated(running.cluster.presumed_successes())
                if local := running.cluster.local:
                    return conclude(local, code, self._report, has_failed=self._has_failed(code))
                return code

    async def _with_containers(self) -> int:
        from sextant._tools.testkit.containers import container_session

        if self._report:
            clear_report(self._report)
        async with container_session(self._options, self._report) as running:
            code = await self._execute(running.environment)
            await self._examine(running.client, code)
            return code

    async def _examine(self, client: RestClient, code: int, hint: str = "") -> None:
        if not (self._has_failed(code) or self._report):
            return
        from sextant._tools.testkit.report import summarize

        try:
            summary = await summarize(client, self._report, is_api_only=self._options.api_only)
            self._explain(code, [summary, hint] if hint else [summary])
        except Exception as error:
            if not code:
                raise
            show(f"error: the cluster could not be examined: {one_sentence(error)}", err=True)

    async def _with_envtest(self) -> int:
        if self._report:
            self._report.mkdir(parents=True, exist_ok=True)
        with temporary_directory() as directory:
            # a suite that panics leaves its control plane running, which writes its summary on SIGTERM
            code = await self._execute(assets.install(directory, self._options, self._report), GRACE_SECONDS)
            for warning in assets.read_warnings(directory):
                show(f"warning: kube-apiserver: {warning}", err=True)
            if summaries := assets.read_summaries(directory):
                self._explain(code, summaries)
                for summary in summaries:
                    if not code and summary.startswith(assets.ERROR_PREFIX):
                        show(summary, err=True)
            elif not self._signal and self._child and self._child.pid:
                show(
                    "warning: the command did not start Sextant's kube-apiserver. Go may have cached the result "
                    "(use -count=1), or the suite sets DownloadBinaryAssets or a Path of its own. A suite that reads "
                    "KUBECONFIG finds it empty: run it without --envtest, as 'sextant test --api-only -- COMMAND'.",
                    err=True,
                )
            return code

    async def _execute(self, environment: Mapping[str, str], grace_seconds: float = 0) -> int:
        self._is_executing = True
        try:
            async with started(self._argv, environment, grace_seconds=grace_seconds) as self._child:
                if self._signal:  # it arrived while the command was being started
                    _stop(self._child, self._signal)
                return await self._child.wait()
        finally:
            self._is_executing = False

    def _has_failed(self, code: int) -> bool:
        """Whether the command ran and failed, and was not interrupted by the user."""
        return bool(code and self._child and self._child.pid) and self._signal != signal.SIGINT

    def _explain(self, code: int, summaries: Sequence[str]) -> None:
        if not self._has_failed(code):
            return
        try:
            show(f"\nsextant test: {self._argv[0]} exited with code {code}", err=True)
            click.echo("\n\n".join(summaries), err=True)
            if self._report:
                show(f"\nThe report is in {self._report}", err=True)
        except BrokenPipeError:  # as after "| head"; neither this nor Python's last flush may replace the exit code
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stderr.fileno())


def _warn_of_simulated(containers: Sequence[str]) -> None:
    for container in containers[:_MAX_WARNINGS]:
        show(f"warning: {container} was only simulated: it counted as succeeded, but nothing ran", err=True)
    if containers:
        more = f"so were {len(containers) - _MAX_WARNINGS} more; " if containers[_MAX_WARNINGS:] else ""
        show(f"warning: {more}--containers runs them, and a pod rule's exitCode states their result", err=True)


def _has_reached_command(number: int) -> bool:
    """Whether the terminal has sent this signal to the command too."""
    if sys.platform == "win32":
        is_in_foreground = True  # a console sends Ctrl-C to all its processes
    else:
        is_in_foreground = foreground_group() == os.getpgrp()
    return is_in_foreground and number in _KEYBOARD_SIGNALS


def _stop(child: Child, number: int) -> None:
    child.send_signal(number)
    asyncio.get_running_loop().call_later(GRACE_SECONDS, child.kill)
