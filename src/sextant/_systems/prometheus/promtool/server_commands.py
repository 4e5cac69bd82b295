"""The commands that talk to a server: ``query``, ``push``, ``check healthy`` and ``check ready``."""

import sys
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.errors import SextantError
from sextant._shared.promlib.config.decode import load
from sextant._shared.promlib.config.fields import place_files
from sextant._shared.promlib.model.durations import parse_duration
from sextant._systems.prometheus.promtool.command_line import Command, Defaults, ParsedArguments

if TYPE_CHECKING:
    import orjson

    from sextant._shared.foundation import clock
    from sextant._shared.promlib.config import http_client
    from sextant._systems.prometheus.promtool import push, query, query_analyze
    from sextant._systems.prometheus.web import form
else:
    orjson = DeferredModule("orjson")
    clock = DeferredModule("sextant._shared.foundation.clock")
    push = DeferredModule("sextant._systems.prometheus.promtool.push")
    query = DeferredModule("sextant._systems.prometheus.promtool.query")
    query_analyze = DeferredModule("sextant._systems.prometheus.promtool.query_analyze")
    form = DeferredModule("sextant._systems.prometheus.web.form")
    http_client = DeferredModule("sextant._shared.promlib.config.http_client")


AT_URL: Final[Defaults] = {"url": "http://localhost:9090", "http.config.file": ""}
_PUSH: Final[Defaults] = {
    "http.config.file": "",
    "label": "",
    "header": "",
    "timeout": "30s",
    "protobuf_message": "prometheus.WriteRequest",
    "remote-write.path": "/api/v1/write",
}


def server_commands() -> tuple[Command, ...]:
    def flags(names: str) -> Defaults:
        return {"format": "promql", "http.config.file": "", **dict.fromkeys(names.split(), "")}

    command = partial(Command, short={"o": "format"})
    return (
        Command("check healthy", "Check if the Prometheus server is healthy.", _alive, flags=AT_URL),
        Command("check ready", "Check if the Prometheus server is ready.", _alive, flags=AT_URL),
        command("query instant", "Run instant query.", _instant, ("server", "expr"), flags("time header")),
        command("query range", "Run range query.", _range, ("server", "expr"), flags("start end step header")),
        command("query series", "Run series query.", _series, ("server",), flags("start end match")),
        command("query labels", "Run labels query.", _labels, ("server", "name"), flags("start end match")),
        command("query analyze", "Analyze the use of buckets.", _analyze, (), flags("server type duration time match")),
        Command(
            "push metrics", "Push metrics by remote write.", _push, ("remote-write-url", "metric-files?..."), _PUSH
        ),
    )


def server_at(url: str, line: ParsedArguments) -> query.Server:
    settings = http_client.HttpClient()
    if name := line.text("http.config.file"):
        settings = place_files(load(Path(name).read_bytes(), http_client.HttpClient), str(Path(name).parent))
    return query.Server(url, line.pairs("header"), settings, parse_duration(line.text("timeout") or "2m") / 1000)


def seconds_of(line: ParsedArguments, flag: str, default: float = 0.0) -> float:
    text = line.text(flag)
    if not text:
        return default
    found = form.parse_time(text)
    if found is None:
        raise ValueError(f'error parsing {flag} time: cannot parse "{text}" to a valid timestamp')
    return found / 1000


def _alive(line: ParsedArguments) -> int:
    return query.check_alive(server_at(line.text("url"), line), line.command.words.split()[1], sys.stderr)


def _ask(line: ParsedArguments, path: str, parameters: dict[str, Any]) -> Any:
    return server_at(line.argument(0, line.text("server")), line).ask(path, parameters)


def _print(line: ParsedArguments, document: object, texts: Iterable[str]) -> int:
    if line.choice("format", ("promql", "json")) == "json":
        texts = [orjson.dumps(document).decode()]
    sys.stdout.writelines(f"{text}\n" for text in texts)
    return 0


def _instant(line: ParsedArguments) -> int:
    data = _ask(line, "query", {"query": line.argument(1), "time": seconds_of(line, "time", clock.SystemClock().now())})
    return _print(line, data["result"], [query.result_text(data)])


def _range(line: ParsedArguments) -> int:
    end = seconds_of(line, "end", clock.SystemClock().now())
    start = seconds_of(line, "start", end - 300)
    if start > end:
        raise ValueError("start time is not before end time")
    # as many steps as the original takes without a step
    step = parse_duration(line.text("step")) / 1000 if line.text("step") else max(int((end - start) // 250), 1)
    data = _ask(line, "query_range", {"query": line.argument(1), "start": start, "end": end, "step": step})
    return _print(line, data["result"], [query.result_text(data)])


def _span(line: ParsedArguments) -> dict[str, Any]:
    found = {flag: seconds_of(line, flag) for flag in ("start", "end") if line.text(flag)}
    return {**found, "match[]": line.texts("match")}


def _series(line: ParsedArguments) -> int:
    line.require("match")
    found = _ask(line, "series", _span(line))
    return _print(line, found, map(query.braced, found))


def _labels(line: ParsedArguments) -> int:
    found = _ask(line, f"label/{line.argument(1)}/values", _span(line))
    return _print(line, found, found)


def _analyze(line: ParsedArguments) -> int:
    line.require("server", "type", "match")
    line.choice("type", ("histogram",))
    time, length = seconds_of(line, "time", clock.SystemClock().now()), line.text("duration") or "1h"
    answers = (_ask(line, "query", {"query": f"{match}[{length}]", "time": time}) for match in line.texts("match"))
    sys.stdout.writelines(
        f"{text}\n"
        for text in query_analyze.bucket_report([timeseries for data in answers for timeseries in data["result"]])
    )
    return 0


def _push(line: ParsedArguments) -> int:
    path, message = "/" + line.text("remote-write.path").lstrip("/"), line.choice("protobuf_message", push.FORMS)
    server = server_at(line.argument(0).rstrip("/").removesuffix(path) + path, line)
    labels, code = dict(line.pairs("label")) or {"job": "promtool"}, 0
    for name in line.arguments[1:] or [""]:
        what = f"metrics file {name}" if name else ""
        sys.stdout.write(f"Parsing {what or 'standard input'}\n")
        try:
            text = Path(name).read_bytes() if name else sys.stdin.buffer.read()
            push.push(server, text, labels, message, round(clock.SystemClock().now() * 1000))
        except (SextantError, OSError) as error:
            sys.stderr.write(f"  FAILED: {error}\n")
            code = 1
        else:
            sys.stdout.write(f"  SUCCESS: {what or 'metrics'} pushed to remote write.\n")
    return code
