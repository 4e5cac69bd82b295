"""The ``debug`` exporter: writes a summary or the full content of each payload to the log or to files."""

import logging
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, Literal, TextIO

from sextant._shared.foundation.component import Host
from sextant._shared.foundation.path_access import OutputFile
from sextant._systems.collector.component import Config, Level, Payload, Settings, Signal
from sextant._systems.collector.exporterhelper.config import QueueConfig
from sextant._systems.collector.exporters.debug.details import details
from sextant._systems.collector.exporters.debug.summary import summary
from sextant._systems.collector.exporters.obsreport import ExportCounters
from sextant._systems.collector.isolation import encoded

_COUNTS: Final = {
    Signal.TRACES: ("Traces", "resource_spans", "resource spans", "spans"),
    Signal.METRICS: ("Metrics", "resource_metrics", "resource metrics", "data points"),
    Signal.LOGS: ("Logs", "resource_logs", "resource logs", "log records"),
    Signal.PROFILES: ("Profiles", "resource_profiles", "resource profiles", "sample records"),
}


class DebugConfig(Config, frozen=True):
    """Verbosity and sampling: ``sampling_initial`` payloads per second, then every ``sampling_thereafter``-th."""

    verbosity: Literal["basic", "normal", "detailed"] = "basic"
    sampling_initial: int = 2
    sampling_thereafter: int = 1
    use_internal_logger: bool = True
    output_paths: OutputFile[list[str] | None] = None
    sending_queue: QueueConfig | None = None

    def __post_init__(self) -> None:
        if self.use_internal_logger and self.output_paths is not None:
            raise ValueError("output_paths is not supported when use_internal_logger is true")
        if not self.use_internal_logger and self.output_paths is not None and not self.output_paths:
            raise ValueError("output_paths must not be empty when use_internal_logger is false")


class DebugExporter:
    """Logs each payload's summary line as a log record, followed by the details as raw lines."""

    mutates = False

    def __init__(self, config: DebugConfig, settings: Settings) -> None:
        if config.sending_queue is not None and config.sending_queue.enabled:
            settings.logger.warning("'sending_queue' has no effect: this exporter writes at once")
        self.needs = Level.COUNT if config.verbosity == "basic" else Level.FULL
        self._config = config
        self._settings = settings
        self._outputs: list[TextIO] = []
        self._open_files = ExitStack()
        self._second = -1
        self._seen = 0
        self._counters = ExportCounters(settings)

    async def start(self, host: Host) -> None:
        del host
        standard = {"stdout": sys.stdout, "stderr": sys.stderr}
        for path in (self._config.output_paths or ["stdout"]) if not self._config.use_internal_logger else []:
            if path in standard:
                self._outputs.append(standard[path])
            else:
                self._outputs.append(self._open_files.enter_context(_appended(Path(path))))

    async def stop(self) -> None:
        self._open_files.close()
        self._outputs = []

    async def consume(self, payload: Payload) -> None:
        with self._counters.exporting(payload) as report_left_out:
            if self._is_sampled():
                lines, left_out = await encoded(self._lines, payload, self._settings.logger)
                report_left_out(left_out)
                self._show(payload, lines)

    def _lines(self, payload: Payload) -> list[str]:
        if self._config.verbosity == "basic":
            return []
        is_detailed = self._config.verbosity == "detailed" and payload.signal is not Signal.PROFILES
        return list((details if is_detailed else summary)(payload.signal, payload.message()))

    def _show(self, payload: Payload, lines: list[str]) -> None:
        title, groups, group_title, items = _COUNTS[payload.signal]
        counts = {items: payload.item_count}
        if self._config.verbosity != "basic":
            counts = {group_title: len(getattr(payload.message(), groups)), **counts}
        else:
            counts = {group_title: len(payload.resources().resources), **counts}
        if self._config.use_internal_logger:
            self._settings.logger.log(logging.INFO, title, extra=counts)
        else:
            self._write([" ".join([title, *(f"{name}={count}" for name, count in counts.items())])])
        if self._config.verbosity != "basic":
            self._write(lines)

    def _write(self, lines: list[str]) -> None:
        text = "\n".join(lines) + "\n"
        outputs: list[Any] = self._outputs or [sys.stderr]
        for output in outputs:
            output.write(text)
            output.flush()

    def _is_sampled(self) -> bool:
        second = int(self._settings.clock.monotonic())
        if second != self._second:
            self._second, self._seen = second, 0
        self._seen += 1
        beyond = self._seen - self._config.sampling_initial
        return beyond <= 0 or (self._config.sampling_thereafter > 0 and beyond % self._config.sampling_thereafter == 0)


def _appended(path: Path) -> TextIO:
    path.touch(mode=0o600)
    return path.open("a", encoding="utf-8")
