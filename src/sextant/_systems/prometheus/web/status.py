"""The status endpoints and the TSDB admin endpoints."""

import asyncio
import os
import platform
import resource
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import orjson

from sextant import __version__
from sextant._shared.foundation.clock import Clock
from sextant._shared.promlib.httpclient import user_agent
from sextant._systems.prometheus.tsdb.core.cardinality import Counts
from sextant._systems.prometheus.tsdb.core.errors import CorruptionError
from sextant._systems.prometheus.tsdb.disk.meta import encode_meta
from sextant._systems.prometheus.tsdb.storage import Storage
from sextant._systems.prometheus.web.form import FIRST, LAST, Form
from sextant._systems.prometheus.web.responses import Answer, ApiError, ErrorType, invalid
from sextant._systems.prometheus.web.state import moment

PROMETHEUS_VERSION: Final = user_agent.PROMETHEUS_VERSION
"""The Prometheus version whose API is implemented. Dashboards use it for feature detection."""
_MOST_ROWS: Final = 10_000


@dataclass(slots=True)
class Runtime:
    """The runtime information that changes while the server runs."""

    started_at: float
    configured_at: float = 0.0
    is_configured: bool = False
    retention: str = "15d"


def build_info() -> dict[str, str]:
    python = f"python{platform.python_version()}"
    found = {"version": PROMETHEUS_VERSION, "revision": f"sextant-{__version__}", "goVersion": python}
    return found | dict.fromkeys(("branch", "buildUser", "buildDate"), "")


class Status:
    """The handlers of the ``/api/v1/status/*`` endpoints."""

    def __init__(
        self, storage: Storage, runtime: Runtime, flags: Mapping[str, str], config: Callable[[], str], clock: Clock
    ) -> None:
        self._storage = storage
        self._runtime = runtime
        self._flags = flags
        self._config = config
        self._clock = clock

    async def config(self, _form: Form) -> Answer:
        return Answer({"yaml": self._config()})

    async def flags(self, _form: Form) -> Answer:
        return Answer(dict(self._flags))

    async def build(self, _form: Form) -> Answer:
        return Answer(build_info())

    async def runtime(self, _form: Form) -> Answer:
        runtime = self._runtime
        return Answer(
            {
                "startTime": moment(runtime.started_at),
                "CWD": str(Path.cwd()),
                "hostname": platform.node(),
                "serverTime": moment(self._clock.now()),
                "reloadConfigSuccess": runtime.is_configured,
                "lastConfigTime": moment(runtime.configured_at),
                "corruptionCount": len(self._storage.damages),
                "goroutineCount": len(asyncio.all_tasks()),
                "GOMAXPROCS": len(os.sched_getaffinity(0)),
                "GOMEMLIMIT": resource.getrlimit(resource.RLIMIT_AS)[0],
                "GOGC": "",
                "GODEBUG": "",
                "storageRetention": runtime.retention,
            }
        )

    async def tsdb(self, form: Form) -> Answer:
        text = form.text("limit", "10")
        if not (text.isascii() and text.isdigit() and int(text) > 0):
            raise ApiError(ErrorType.BAD_DATA, "limit must be a positive number")
        if int(text) > _MOST_ROWS:
            raise ApiError(ErrorType.BAD_DATA, f"limit must not exceed {_MOST_ROWS}")
        found, stats = self._storage.cardinality(int(text)), self._storage.stats()
        head = {
            "numSeries": found.series,
            "numLabelPairs": found.label_pairs,
            "chunkCount": stats.head_chunks,
            "minTime": stats.first_time,
            "maxTime": stats.last_time,
        }
        return Answer(
            {
                "headStats": head,
                "seriesCountByMetricName": _rows(found.series_by_metric),
                "labelValueCountByLabelName": _rows(found.values_by_label),
                "memoryInBytesByLabelName": _rows(found.bytes_by_label),
                "seriesCountByLabelValuePair": _rows(found.series_by_pair),
            }
        )

    async def blocks(self, _form: Form) -> Answer:
        return Answer({"blocks": [orjson.Fragment(encode_meta(meta)) for meta in self._storage.blocks()]})

    async def replay(self, _form: Form) -> Answer:
        done, total = self._storage.replay_progress
        return Answer({"min": 0, "max": total, "current": done})


def _rows(counts: Counts) -> list[dict[str, Any]]:
    return [{"name": name, "value": value} for name, value in counts]


class Administration:
    """The ``admin/tsdb`` endpoints, which are disabled by default."""

    def __init__(self, storage: Storage, *, is_enabled: bool) -> None:
        self._storage = storage
        self._is_enabled = is_enabled

    def _require(self) -> None:
        if not self._is_enabled:
            raise ApiError(ErrorType.UNAVAILABLE, "admin APIs disabled")

    async def delete(self, form: Form) -> Answer:
        self._require()
        matchers = form.matchers(must_have_any=True, names_parameter=True)
        await self._storage.delete(matchers, form.time("start", FIRST), form.time("end", LAST))
        return Answer(None)

    async def clean(self, _form: Form) -> Answer:
        self._require()
        await self._storage.clean_tombstones()
        return Answer(None)

    async def snapshot(self, form: Form) -> Answer:
        self._require()
        text = form.text("skip_head").lower()
        if text not in ("", "0", "1", "t", "f", "true", "false"):
            words = f'unable to parse boolean: strconv.ParseBool: parsing "{text}": invalid syntax'
            raise invalid("skip_head", words)
        if (block_format := form.text("format")) not in ("", "sextant", "prometheus"):
            raise invalid("format", f'"{block_format}" is neither "sextant" nor "prometheus"')
        has_head = text not in ("1", "t", "true")
        try:
            name = await self._storage.snapshot(has_head=has_head, as_prometheus=block_format == "prometheus")
        except (OSError, CorruptionError) as error:
            raise ApiError(ErrorType.INTERNAL, f"create snapshot: {error}") from error
        return Answer({"name": name})
