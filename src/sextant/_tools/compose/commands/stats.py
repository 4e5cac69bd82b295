"""``stats``."""

import sys
import threading
from dataclasses import dataclass
from typing import Annotated

from sextant._tools.compose.dispatch import open_containers
from sextant._tools.compose.flags import Argument, Flag, Format
from sextant._tools.compose.formatting import format_rows, human_size, show_lines
from sextant._tools.compose.requests import Usage
from sextant._tools.compose.settings import Command, Settings
from sextant._tools.compose.threads import in_parallel

_COLUMNS = {
    "ID": "CONTAINER ID",
    "Name": "NAME",
    "CPUPerc": "CPU %",
    "MemUsage": "MEM USAGE / LIMIT",
    "MemPerc": "MEM %",
    "NetIO": "NET I/O",
    "BlockIO": "BLOCK I/O",
    "PIDs": "PIDS",
}
_CLEAR_SCREEN = "\x1b[H\x1b[J"
_PAUSE_SECONDS = 0.5
_UNKNOWN = "--"


@dataclass(frozen=True, kw_only=True)
class StatsOptions:
    all: Annotated[bool, Flag("-a --all", "Also stopped containers.")] = False
    no_stream: Annotated[bool, Flag("--no-stream", "Only once.")] = False
    no_trunc: Annotated[bool, Flag("--no-trunc", "Do not shorten ids.")] = False
    format: Format = "table"
    service: Annotated[str, Argument(is_service=True)] = ""


def stats(settings: Settings, options: StatsOptions) -> None:
    services = [options.service] if options.service else []
    backend = open_containers(settings, services, "stats")
    while True:
        containers = backend.containers(services, all=options.all, one_offs=True)
        rows = []
        for container, usage in zip(containers, in_parallel(backend.usage, containers), strict=True):
            if usage:
                shown_id = container.id if options.no_trunc else container.id[:12]
                rows.append({"Container": container.id, "ID": shown_id, "Name": container.name, **_fields(usage)})
        lines = format_rows(rows, options.format, _COLUMNS | {"Container": "CONTAINER"}, list(_COLUMNS))
        if sys.stdout.isatty() and not options.no_stream:
            sys.stdout.write(_CLEAR_SCREEN)
        show_lines(lines)
        if options.no_stream:
            return
        threading.Event().wait(_PAUSE_SECONDS)


def _fields(usage: Usage) -> dict[str, str]:
    memory = f"{_UNKNOWN} / {_UNKNOWN}"
    share = _UNKNOWN
    if usage.memory is not None:
        memory = f"{human_size(usage.memory, is_binary=True)} / {human_size(usage.memory_limit, is_binary=True)}"
        share = f"{usage.memory / usage.memory_limit if usage.memory_limit else 0:.2%}"
    return {
        "CPUPerc": _UNKNOWN if usage.cores is None else f"{usage.cores:.2%}",
        "MemUsage": memory,
        "MemPerc": share,
        "NetIO": _pair(usage.network),
        "BlockIO": _pair(usage.disk),
        "PIDs": _UNKNOWN if usage.processes is None else str(usage.processes),
    }


def _pair(sizes: tuple[int, int] | None) -> str:
    return " / ".join(map(human_size, sizes)) if sizes else _UNKNOWN


STATS = Command(StatsOptions, stats)
