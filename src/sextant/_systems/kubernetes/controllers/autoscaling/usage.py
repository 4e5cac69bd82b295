"""CPU and memory usage, computed from two scrapes of a kubelet's ``/metrics/resource``."""

import re
from collections import defaultdict
from typing import NamedTuple

_SAMPLE = re.compile(
    r"^((?:node|container)_\w+)(?:\{([^}\n]{0,1024})\})? (\d{1,30}(?:\.\d{1,30})?(?:e[-+]?\d\d?)?)(?: (\d{1,13}))?$",
    re.MULTILINE,
)
_LABEL = re.compile(r'\b(\w+)="([^"]*)"')
SHORTEST_WINDOW_SECONDS = 0.5


class ContainerKey(NamedTuple):
    """Identifies a container, or the node itself if all fields are empty."""

    namespace: str = ""
    pod: str = ""
    container: str = ""


class Counters(NamedTuple):
    time: float
    cpu_seconds: float
    memory_bytes: float = 0.0
    started: float = 0.0


class Usage(NamedTuple):
    time: float
    window: float
    quantities: dict[str, str]


def read_counters(text: str, now: float) -> dict[ContainerKey, Counters]:
    """Parse a kubelet's resource metrics. Samples without a timestamp get ``now``."""
    samples: defaultdict[ContainerKey, dict[str, float]] = defaultdict(dict)
    for name, pairs, value, stamp in _SAMPLE.findall(text):
        named = dict(_LABEL.findall(pairs))
        own = samples[ContainerKey(*(named.get(key, "") for key in ContainerKey._fields))]
        own[name.partition("_")[2]] = float(value)
        if name.endswith("_cpu_usage_seconds_total"):
            own["time"] = int(stamp) / 1000 if stamp else now
    needed = ("time", "cpu_usage_seconds_total", "memory_working_set_bytes")
    return {
        subject: Counters._make(own.get(key, 0.0) for key in (*needed, "start_time_seconds"))
        for subject, own in samples.items()
        if all(key in own for key in needed)
    }


def usage_between(before: Counters | None, after: Counters) -> Usage | None:
    """Compute a container's CPU rate and memory usage from two scrapes of its counters.

    A container that started after ``before`` is measured from its start time. Returns None if no rate can be computed:
    there is no earlier sample, the CPU counter went back, or the samples are too close together.
    """
    if after.started and (before is None or after.started > before.started):
        before = Counters(after.started, 0.0)
    if before is None or after.cpu_seconds < before.cpu_seconds or after.time - before.time < SHORTEST_WINDOW_SECONDS:
        return None
    window = after.time - before.time
    nanocores = round((after.cpu_seconds - before.cpu_seconds) / window * 1e9)
    return Usage(after.time, window, {"cpu": f"{nanocores}n", "memory": f"{int(after.memory_bytes) // 1024}Ki"})
