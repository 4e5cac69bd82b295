"""The query log (``query_log_file``) and the engine's self-metrics."""

import logging
import os
from datetime import UTC, datetime
from typing import BinaryIO, Final

import orjson

from sextant._shared.foundation.clock import Clock
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.instruments import Meter
from sextant._systems.prometheus.promql.evaluation.plan import Times
from sextant._systems.prometheus.summary import Summary

_DURATION: Final = "prometheus_engine_query_duration_seconds"


class QueryLog:
    """The query log, in JSON Lines. The file is reopened on every reload, so that it can be rotated."""

    def __init__(self) -> None:
        self.meter = Meter()
        self.running = self.meter.gauge("prometheus_engine_queries", "Queries that run or wait.")
        self._durations = Summary(_DURATION, "Time of a query.", slice="inner_eval")
        self._file: BinaryIO | None = None

    def open(self, name: str) -> None:
        """Switch to this log file. An empty name turns logging off."""
        file = os.fdopen(os.open(name, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o600), "ab", 0) if name else None
        self.close()
        self._file = file

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None

    def lines(self, clock: Clock) -> list[str]:
        """Return the engine's metrics in the text exposition format."""
        return [*self.meter.lines(), *self._durations.lines(clock.monotonic())]

    def record(self, clock: Clock, query: object, times: Times, seconds: float, details: JSONObject) -> None:
        self._durations.observe(seconds, clock.monotonic())
        if self._file is None:
            return
        params = {
            "query": str(query),
            "start": _stamp(times.start / 1000),
            "end": _stamp(times.end / 1000),
            "step": times.step // 1000,
        }
        entry = {
            "time": _stamp(clock.now()),
            "level": "INFO",
            "msg": "promql query logged",
            "params": params,
            "stats": {"timings": {"execTotalTime": seconds}},
        }
        try:
            self._file.write(orjson.dumps(entry | details) + b"\n")
        except OSError as error:
            logging.getLogger("sextant.metrics.querylog").warning("cannot write the query log: %s", error)


def _stamp(seconds: float) -> str:
    try:
        return datetime.fromtimestamp(seconds, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    except ValueError, OverflowError, OSError:
        return str(seconds)  # beyond the calendar
