"""The program promtool: its commands, flags, words and exit codes."""

import sys
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from sextant.foundation.clock import SystemClock
from sextant.foundation.errors import SextantError
from sextant.foundation.frontend import Serve
from sextant.foundation.registry import Deps, Factory, Registry
from sextant.metrics.promql import Dialect, format_query, parse
from sextant.metrics.promql.syntax.editing import with_matcher, without_matcher
from sextant.metrics.promql.syntax.text import parse_duration
from sextant.metrics.promtool import tsdb
from sextant.metrics.promtool.asking import Server, check_alive, print_result
from sextant.metrics.promtool.checking import check_config, check_discovery, check_metrics
from sextant.metrics.promtool.line import Command, Line, LineError, read_line
from sextant.metrics.promtool.tsdb_analyze import analyze
from sextant.metrics.promtool.tsdb_bench import bench_write
from sextant.metrics.promtool.tsdb_blocks import create_blocks_from_openmetrics, create_blocks_from_rules
from sextant.metrics.rules.checking import CheckOptions, check_rules
from sextant.metrics.rules.unittests import RunOptions, run_tests
from sextant.metrics.web.form import parse_time
from sextant.scrape.http.errors import RequestError
from sextant.scrape.labels import MatchOp

_COMMON: Final[dict[str, str | bool]] = {"experimental": False, "enable-feature": "", "help": False, "version": False}
_URL: Final = "http://localhost:9090"
_LINT: Final[dict[str, str | bool]] = {"lint": "duplicate-rules", "lint-fatal": False, "ignore-unknown-fields": False}
_RANGE: Final[dict[str, str | bool]] = {"start": "", "end": ""}
_DUMP: Final[dict[str, str | bool]] = {"sandbox-dir-root": "", "min-time": "", "max-time": "", "match": ""}


class Promtool:
    """Checks configurations, rules and metrics, tests rules, asks servers, and works on stored samples."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._commands = (*self._checks(), *_queries(), *_storage(), *_backfills(), *_language())

    def __call__(self, arguments: Sequence[str], serve: Serve) -> int:
        del serve
        if not arguments or {"--help", "-h", "help", "--help-long"} & set(arguments):
            sys.stdout.write(self.usage())
            return 0
        if "--version" in arguments:
            sys.stdout.write("promtool (Sextant)\n")
            return 0
        try:
            line = read_line(arguments, self._commands, _COMMON)
        except LineError as error:
            sys.stderr.write(f"promtool: error: {error}, try --help\n")
            return 1
        if line.command.is_experimental and not line.is_on("experimental"):
            sys.stderr.write("This command is experimental and requires the --experimental flag to be set.\n")
            return 1
        try:
            return line.command.run(line)
        except RequestError as error:
            sys.stderr.write(f"{error}\n")
        except (SextantError, OSError, ValueError) as error:
            kind = "query error: " if line.command.words.startswith("query") else ""
            sys.stderr.write(f"{kind}{error}\n")
        return 1

    def usage(self) -> str:
        head = "usage: promtool [<flags>] <command> [<args> ...]\n\nTooling for the Prometheus monitoring system.\n\nCommands:\n"
        return head + "\n".join(f"{one.usage}\n    {one.text}\n" for one in self._commands)

    # -------------------------------------------------------------------------------------------------------------- commands
    def _checks(self) -> tuple[Command, ...]:
        return (
            Command(
                "check service-discovery",
                "Perform service discovery for the given job name and report the results.",
                self._check_discovery,
                ("config-file", "job"),
                {"timeout": "30s"},
            ),
            Command(
                "check config",
                "Check if the config files are valid or not.",
                self._check_config,
                ("config-files...",),
                {**_LINT, "syntax-only": False, "agent": False},
            ),
            Command(
                "check rules", "Check if the rule files are valid or not.", _check_rules, ("rule-files?...",), _LINT
            ),
            Command(
                "check metrics",
                "Pass Prometheus metrics over stdin to lint them for consistency and correctness.",
                _check_metrics,
                flags={"extended": False, "lint": "all"},
            ),
            Command(
                "check healthy",
                "Check if the Prometheus server is healthy.",
                _alive("healthy"),
                flags={"url": _URL, "http.config.file": ""},
            ),
            Command(
                "check ready",
                "Check if the Prometheus server is ready.",
                _alive("ready"),
                flags={"url": _URL, "http.config.file": ""},
            ),
            Command(
                "test rules",
                "Unit tests for rules.",
                _test_rules,
                ("test-rule-file...",),
                {"run": "", "debug": False, "diff": False, "ignore-unknown-fields": False, "junit": ""},
            ),
        )

    def _check_discovery(self, line: Line) -> int:
        seconds = parse_duration(line.text("timeout")) / 1000
        return check_discovery(line.argument(0), line.argument(1), seconds, self._registry, sys.stdout, sys.stderr)

    def _check_config(self, line: Line) -> int:
        missing = next((name for name in line.arguments if not Path(name).exists()), None)
        if missing is not None:
            sys.stderr.write(f"promtool: error: path '{missing}' does not exist, try --help\n")
            return 1
        return check_config(
            line.arguments,
            self._registry,
            _options(line),
            sys.stdout,
            sys.stderr,
            is_syntax_only=line.is_on("syntax-only"),
            is_agent=line.is_on("agent"),
            finds_long_intervals=line.text("lint") in ("all", "too-long-scrape-interval"),
        )


def _queries() -> tuple[Command, ...]:
    times: dict[str, str | bool] = {"time": "", "header": ""}
    return (
        Command("query instant", "Run instant query.", _instant, ("server", "expr"), times),
        Command("query range", "Run range query.", _range, ("server", "expr"), {**_RANGE, "step": "", "header": ""}),
        Command("query series", "Run series query.", _series, ("server",), {**_RANGE, "match": ""}),
        Command("query labels", "Run labels query.", _labels, ("server", "name"), {**_RANGE, "match": ""}),
    )


def _storage() -> tuple[Command, ...]:
    return (
        Command(
            "tsdb bench write",
            "Run a write performance benchmark.",
            _bench,
            ("file?",),
            {"out": "benchout", "metrics": "10000", "scrapes": "3000"},
        ),
        Command(
            "tsdb analyze",
            "Analyze churn, label pair cardinality and compaction efficiency.",
            lambda line: analyze(
                line.argument(0, "data/"),
                line.argument(1),
                limit=int(line.text("limit")),
                is_extended=line.is_on("extended"),
                match=line.text("match"),
            ),
            ("db path?", "block id?"),
            {"limit": "20", "extended": False, "match": ""},
        ),
        Command(
            "tsdb list",
            "List tsdb blocks.",
            lambda line: tsdb.list_blocks(line.argument(0, "data/"), is_readable=line.is_on("human-readable")),
            ("db path?",),
            {"human-readable": False},
            {"r": "human-readable"},
        ),
        Command("tsdb dump", "Dump data from a TSDB.", _dump, ("db path?",), {**_DUMP, "format": "prom"}),
        Command(
            "tsdb dump-openmetrics",
            "Dump samples into OpenMetrics text format.",
            _dump_openmetrics,
            ("db path?",),
            _DUMP,
        ),
    )


def _backfills() -> tuple[Command, ...]:
    labels: dict[str, str | bool] = {"label": ""}
    backfill = {
        "url": _URL,
        "start": "",
        "end": "",
        "output-dir": "data/",
        "eval-interval": "60s",
        "http.config.file": "",
    }
    return (
        Command(
            "tsdb create-blocks-from openmetrics",
            "Import samples from OpenMetrics input and produce TSDB blocks.",
            lambda line: create_blocks_from_openmetrics(
                line.argument(0), line.argument(1, "data/"), labels=dict(_pairs(line.texts("label")))
            ),
            ("input file", "output directory?"),
            labels,
        ),
        Command(
            "tsdb create-blocks-from rules",
            "Create blocks of data for new recording rules.",
            _backfill,
            ("rule-files...",),
            dict(backfill),
        ),
    )


def _language() -> tuple[Command, ...]:
    return (
        Command(
            "promql format",
            "Format PromQL query to pretty printed form.",
            _format,
            ("query",),
            is_experimental=True,
        ),
        Command(
            "promql label-matchers set",
            "Set a label matcher in the query.",
            _set_matcher,
            ("query", "name", "value"),
            {"type": "="},
            {"t": "type"},
            is_experimental=True,
        ),
        Command(
            "promql label-matchers delete",
            "Delete a label from the query.",
            _delete_matcher,
            ("query", "name"),
            is_experimental=True,
        ),
    )


def _dialect(line: Line) -> Dialect:
    names = {name for text in line.texts("enable-feature") for name in text.split(",")}
    return Dialect(
        experimental_functions="promql-experimental-functions" in names,
        unquoted_names="promql-unquoted-utf8-names" in names,
    )


def _options(line: Line) -> CheckOptions:
    finds = line.text("lint") in ("all", "duplicate-rules")
    return CheckOptions(finds_duplicates=finds, is_lint_fatal=line.is_on("lint-fatal"), dialect=_dialect(line))


def _check_rules(line: Line) -> int:
    return check_rules(line.arguments, _options(line), sys.stdin, sys.stdout, sys.stderr)


def _check_metrics(line: Line) -> int:
    has_lint = line.text("lint") != "none"
    return check_metrics(
        sys.stdin.buffer, sys.stdout, sys.stderr, is_extended=line.is_on("extended"), has_lint=has_lint
    )


def _alive(endpoint: str) -> Callable[[Line], int]:
    return lambda line: check_alive(line.text("url").rstrip("/"), endpoint, sys.stderr)


def _pairs(texts: Sequence[str], mark: str = "=") -> list[tuple[str, str]]:
    found = [text.partition(mark) for text in texts]
    wrong = next((name for name, equals, _ in found if not equals), None)
    if wrong is not None:
        raise ValueError(f"expected KEY{mark}VALUE got '{wrong}'")
    return [(name.strip(), value.strip()) for name, _, value in found]


def _server(line: Line) -> Server:
    return Server(line.argument(0), _pairs(line.texts("header")))


def _seconds(line: Line, flag: str, default: float) -> float:
    text = line.text(flag)
    if not text:
        return default
    found = parse_time(text)
    if found is None:
        raise ValueError(f'error parsing {flag} time: cannot parse "{text}" to a valid timestamp')
    return found / 1000


def _instant(line: Line) -> int:
    now = SystemClock().now()
    print_result(
        _server(line).ask("query", {"query": line.argument(1), "time": _seconds(line, "time", now)}), sys.stdout
    )
    return 0


def _range(line: Line) -> int:
    end = _seconds(line, "end", SystemClock().now())
    start = _seconds(line, "start", end - 300)
    if start > end:
        raise ValueError("start time is not before end time")
    # as many steps as the original takes without a step
    step = parse_duration(line.text("step")) / 1000 if line.text("step") else max(int((end - start) // 250), 1)
    asked = {"query": line.argument(1), "start": start, "end": end, "step": step}
    print_result(_server(line).ask("query_range", asked), sys.stdout)
    return 0


def _span(line: Line) -> dict[str, Any]:
    found = {flag: _seconds(line, flag, 0.0) for flag in ("start", "end") if line.text(flag)}
    return {**found, "match[]": line.texts("match")}


def _series(line: Line) -> int:
    if not line.texts("match"):
        raise LineError("required flag --match not provided, try --help")
    for metric in _server(line).ask("series", _span(line)):
        names = ", ".join(f'{name}="{value}"' for name, value in sorted(metric.items()))
        sys.stdout.write(f"{{{names}}}\n")
    return 0


def _labels(line: Line) -> int:
    for value in _server(line).ask(f"label/{line.argument(1)}/values", _span(line)):
        sys.stdout.write(f"{value}\n")
    return 0


def _test_rules(line: Line) -> int:
    options = RunOptions(run=line.texts("run"), dialect=_dialect(line))
    if not line.text("junit"):
        return run_tests(line.arguments, options, sys.stdout, sys.stderr)
    with Path(line.text("junit")).open("w") as report:
        return run_tests(line.arguments, options, sys.stdout, sys.stderr, report)


def _bench(line: Line) -> int:
    metrics, scrapes = int(line.text("metrics")), int(line.text("scrapes"))
    return bench_write(line.argument(0, "20kseries.json"), output=line.text("out"), metrics=metrics, scrapes=scrapes)


def _times(line: Line) -> dict[str, Any]:
    found: dict[str, Any] = {
        name.replace("-", "_"): int(line.text(name)) for name in ("min-time", "max-time") if line.text(name)
    }
    return found | ({"match": line.texts("match")} if line.texts("match") else {})


def _dump(line: Line) -> int:
    return tsdb.dump(line.argument(0, "data/"), form=line.text("format"), **_times(line))


def _dump_openmetrics(line: Line) -> int:
    return tsdb.dump_openmetrics(line.argument(0, "data/"), **_times(line))


def _backfill(line: Line) -> int:
    if not line.text("start"):
        raise LineError("required flag --start not provided, try --help")
    return create_blocks_from_rules(
        line.arguments,
        Server(line.text("url")).range,
        start=_seconds(line, "start", 0.0),
        end=_seconds(line, "end", 0.0) or None,
        output=line.text("output-dir"),
        evaluation_interval=parse_duration(line.text("eval-interval")) / 1000,
    )


def _format(line: Line) -> int:
    sys.stdout.write(f"{format_query(parse(line.argument(0), _dialect(line)))}\n")
    return 0


def _set_matcher(line: Line) -> int:
    expr = parse(line.argument(0), _dialect(line))
    found = with_matcher(expr, line.argument(1), MatchOp(line.text("type")), line.argument(2))
    sys.stdout.write(f"{format_query(found)}\n")
    return 0


def _delete_matcher(line: Line) -> int:
    sys.stdout.write(f"{format_query(without_matcher(parse(line.argument(0), _dialect(line)), line.argument(1)))}\n")
    return 0


def create(_config: Any, deps: Deps) -> Promtool:
    return Promtool(deps["registry"])


PROGRAM: Factory[Any, Promtool] = Factory("program", "promtool", dict, create, ("registry",))
