"""Tables, JSON lines and Go templates, as Docker's commands print them."""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.tables import aligned_lines
from sextant._systems.containers.docker.times import human_duration
from sextant._tools.compose.errors import RefusalError, UnknownFieldError
from sextant._tools.compose.output import show

_COLUMNS = ("Name", "Image", "Command", "Service", "RunningFor", "Status", "Ports")
_FIELDS = (*_COLUMNS, "ID", "Names", "Project", "CreatedAt", "State", "Health", "ExitCode", "Publishers")
CONTAINER_HEADERS = {name: name.upper() for name in _FIELDS}
CONTAINER_HEADERS |= {"ID": "CONTAINER ID", "RunningFor": "CREATED", "CreatedAt": "CREATED AT"}
_PUBLISHER_FIELDS = ("URL", "TargetPort", "PublishedPort", "Protocol")


def show_lines(lines: Iterable[str]) -> None:
    for line in lines:
        show(line)


def format_rows(
    rows: list[JSONObject], form: str, headers: Mapping[str, str] = CONTAINER_HEADERS, columns: Sequence[str] = _COLUMNS
) -> list[str]:
    """Apply a ``--format``. A template may use each field of ``headers``; the plain table has the ``columns``."""
    if form == "json":
        return list(map(to_json, rows))
    if form in ("table", "pretty"):
        return table([[row[name] for name in columns] for row in (headers, *rows)])
    text = form.removeprefix("table").strip(" ").replace(r"\t", "\t").replace(r"\n", "\n")
    if unknown := set(re.findall(r"{{-? *\.(\w+)", text)) - {*headers, *_PUBLISHER_FIELDS}:
        raise UnknownFieldError(f"template: can't evaluate field {min(unknown)}; the fields are {', '.join(headers)}")
    if form.startswith("table"):
        return table([line.split("\t") for line in _execute(text, [headers, *rows])])
    return _execute(text, rows)


def _execute(text: str, rows: Iterable[Mapping[str, object]]) -> list[str]:
    from sextant._shared.promlib.templates.errors import TemplateError
    from sextant._shared.promlib.templates.executor import Execution
    from sextant._shared.promlib.templates.functions import NAMES, Function
    from sextant._shared.promlib.templates.parser import parse

    functions: dict[str, Function] = {
        "json": to_json,
        "upper": lambda text: str(text).upper(),
        "lower": lambda text: str(text).lower(),
    }
    try:
        template = parse("format", text, [*NAMES, *functions])
        return [Execution(template, row, functions).run() for row in rows]
    except TemplateError as error:
        raise RefusalError(str(error)) from error


def table(rows: Sequence[Sequence[str]], min_width: int = 10, padding: int = 3) -> list[str]:
    """Return a table's lines, by default with the spacing of Docker's client."""
    return aligned_lines(rows, min_width=min_width, padding=padding)


def to_json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))


def shortened(text: str, length: int, *, is_whole: bool) -> str:
    return text if is_whole or len(text) <= length else f"{text[: length - 1]}…"


def ago(moment: datetime) -> str:
    return f"{human_duration(int((datetime.now(UTC) - moment).total_seconds()))} ago"


def human_size(size: float, *, is_binary: bool = False) -> str:
    base, digits, units = (1024, 4, "B KiB MiB GiB TiB") if is_binary else (1000, 3, "B kB MB GB TB")
    power = sum(size >= base**exponent for exponent in range(1, 5))
    return f"{size / base**power:.{digits}g}{units.split()[power]}"


def labels_text(labels: Mapping[str, str]) -> str:
    return ",".join(f"{name}={value}" for name, value in sorted(labels.items()))


def container_row(
    name: str,
    container_id: str,
    command: str,
    created: datetime,
    ports: Iterable[JSONObject],
    *,
    is_whole: bool,
    **others: object,
) -> JSONObject:
    """Return the fields of ``ps``. ``ports`` are made by ``publisher``, and the ``others`` are taken as they are."""
    publishers = sorted(ports, key=lambda one: str(one["TargetPort"]).zfill(5))
    row = {
        "Command": to_json(shortened(command, 20, is_whole=is_whole)),
        "CreatedAt": f"{created.astimezone():%Y-%m-%d %H:%M:%S %z %Z}",
        "ID": container_id if is_whole else container_id[:12],
        "Name": name,
        "Names": name,
        "Ports": _ports_text(publishers),
        "Publishers": publishers,
        "RunningFor": ago(created),
    }
    return dict(sorted((row | others).items()))


def publisher(address: str, target: int | str, published: int, protocol: str) -> JSONObject:
    return dict(zip(_PUBLISHER_FIELDS, (address if published else "", target, published, protocol), strict=True))


def address_text(port: JSONObject) -> str:
    host = f"[{port['URL']}]" if ":" in port["URL"] else port["URL"]
    return f"{host}:{port['PublishedPort']}"


def _ports_text(ports: list[JSONObject]) -> str:
    """Join consecutive ports to ranges. Those that are published under another number come singly, and last."""
    renumbered = []
    runs: dict[tuple[str, str, int], list[JSONObject]] = {}  # by the port that would continue each
    for port in ports:
        address, target, published, protocol = (port[name] for name in _PUBLISHER_FIELDS)
        if published not in (0, target):
            renumbered.append([port])
            continue
        run = runs.pop((address, protocol, target), [])
        run.append(port)
        runs[address, protocol, target + 1] = run
    return ", ".join(map(_range_text, [*runs.values(), *renumbered]))


def _range_text(run: list[JSONObject]) -> str:
    first = run[0]
    end = f"-{run[-1]['TargetPort']}" if len(run) > 1 else ""
    target = f"{first['TargetPort']}{end}/{first['Protocol']}"
    return f"{address_text(first)}{end}->{target}" if first["PublishedPort"] else target
