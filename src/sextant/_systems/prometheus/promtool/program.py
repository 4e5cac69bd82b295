"""The ``promtool`` program: its commands, flags, messages and exit codes."""

import sys
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.frontend import Serve
from sextant._shared.foundation.registry import Deps, Factory, Registry
from sextant._shared.promlib.httpclient.errors import RequestError
from sextant._shared.promlib.httpclient.user_agent import PROMETHEUS_VERSION
from sextant._shared.promlib.model.durations import parse_duration
from sextant._shared.promlib.model.labels import MatchOp
from sextant._systems.prometheus.promql import ParserOptions, format_query, parse
from sextant._systems.prometheus.promql.syntax.editing import with_matcher, without_matcher
from sextant._systems.prometheus.promql.syntax.functions import Function
from sextant._systems.prometheus.promtool.command_line import Command, Defaults, ParsedArguments, UsageError, read_line
from sextant._systems.prometheus.promtool.server_commands import AT_URL, seconds_of, server_at, server_commands
from sextant._systems.prometheus.rules.check import CheckOptions, check_rules

if TYPE_CHECKING:
    from sextant._systems.prometheus.functions import runner
    from sextant._systems.prometheus.promtool import check, tsdb, tsdb_analyze, tsdb_bench, tsdb_blocks
    from sextant._systems.prometheus.rules import unittest_command
else:
    runner = DeferredModule("sextant._systems.prometheus.functions.runner")
    check = DeferredModule("sextant._systems.prometheus.promtool.check")
    tsdb = DeferredModule("sextant._systems.prometheus.promtool.tsdb")
    tsdb_analyze = DeferredModule("sextant._systems.prometheus.promtool.tsdb_analyze")
    tsdb_bench = DeferredModule("sextant._systems.prometheus.promtool.tsdb_bench")
    tsdb_blocks = DeferredModule("sextant._systems.prometheus.promtool.tsdb_blocks")
    unittest_command = DeferredModule("sextant._systems.prometheus.rules.unittest_command")


_COMMON: Final[dict[str, str | bool]] = {"experimental": False, "enable-feature": "", "help": False, "version": False}
_LINT: Final[dict[str, str | bool]] = {"lint": "duplicate-rules", "lint-fatal": False, "ignore-unknown-fields": False}
_DUMP: Final[dict[str, str | bool]] = {"sandbox-dir-root": "", "min-time": "", "max-time": "", "match": ""}
_FUNCTIONS: Final[dict[str, str | bool]] = {"query.functions": ""}
"""The server's flag, on each command that parses PromQL."""
_FUNCTION_PLUGINS: Final = "promql_function"  # functions.KIND, whose module is slow to import


class Promtool:
    """Checks configurations, rules and metrics, tests rules, queries servers, and inspects stored samples."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._commands = (*self._checks(), *server_commands(), *_storage(), *_backfills(), *_language())

    def __call__(self, arguments: Sequence[str], serve: Serve) -> int:
        del serve
        if not arguments or arguments[0] == "help" or {"--help", "-h", "--help-long"} & set(arguments):
            sys.stdout.write(self.usage(arguments))
            return 0
        if "--version" in arguments:
            sys.stdout.write(f"promtool, version {PROMETHEUS_VERSION} (Sextant)\n")
            return 0
        try:
            line = read_line(arguments, self._commands, _COMMON)
        except UsageError as error:
            sys.stderr.write(f"promtool: error: {error}, try --help\n")
            return 1
        if line.command.is_experimental and not line.is_on("experimental"):
            sys.stderr.write("This command is experimental and requires the --experimental flag to be set.\n")
            return 1
        try:
            with self._user_functions(line) as functions:
                return line.command.run(replace(line, functions=functions))
        except UsageError as error:
            sys.stderr.write(f"promtool: error: {error}, try --help\n")
        except RequestError as error:
            sys.stderr.write(f"{error}\n")
        except (SextantError, OSError, ValueError) as error:
            kind = "query error: " if line.command.words.startswith("query") else ""
            sys.stderr.write(f"{kind}{error}\n")
        return 1

    @contextmanager
    def _user_functions(self, line: ParsedArguments) -> Iterator[tuple[Function, ...]]:
        """Load the PromQL functions that a server would: the installed ones, and those of ``--query.functions``."""
        sources = line.texts("query.functions")
        if "query.functions" in line.command.flags and (sources or self._registry.types(_FUNCTION_PLUGINS)):
            with closing(runner.FunctionRunner(sources, self._registry)) as worker:
                yield worker.functions()
        else:
            yield ()

    def usage(self, arguments: Sequence[str] = ()) -> str:
        """List all commands, or the commands that match the arguments along with their flags."""
        path = " ".join(word for word in arguments if word != "help" and not word.startswith("-"))
        named = [command for command in self._commands if path and command.words.startswith(path)]
        lines = [
            (
                "usage: promtool [<flags>] <command> [<args> ...]\n\nTooling for the Prometheus monitoring system.\n"
                "\nCommands:"
            )
        ]
        for candidate in named or self._commands:
            flags = [
                f"    --{name}" if default is False else f'    --{name}="{default}"'
                for name, default in candidate.flags.items()
            ]
            lines += [candidate.usage, f"    {candidate.text}", *(flags if named else ()), ""]
        example = [] if named else ["Example: promtool check config prometheus.yml", ""]
        return "\n".join([*lines, *example])

    # --------------------------------------------------------------------------------------------------------- commands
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
                {**_LINT, **_FUNCTIONS, "syntax-only": False, "agent": False, "query.lookback-delta": "5m"},
            ),
            Command(
                "check rules",
                "Check if the rule files are valid or not.",
                _check_rules,
                ("rule-files?...",),
                {**_LINT, **_FUNCTIONS},
            ),
            Command(
                "check metrics",
                "Pass Prometheus metrics over stdin to lint them for consistency and correctness.",
                _check_metrics,
                flags={"extended": False, "lint": "all"},
            ),
            Command(
                "check web-config",
                "Check if the web config files are valid or not.",
                lambda line: check.check_web_config(line.arguments, sys.stderr),
                ("web-config-files...",),
            ),
            Command(
                "test rules",
                "Unit tests for rules.",
                _test_rules,
                ("test-rule-file...",),
                {"run": "", "debug": False, "diff": False, "ignore-unknown-fields": False, "junit": "", **_FUNCTIONS},
            ),
        )

    def _check_discovery(self, line: ParsedArguments) -> int:
        seconds = parse_duration(line.text("timeout")) / 1000
        return check.check_discovery(
            line.argument(0), line.argument(1), seconds, self._registry, sys.stdout, sys.stderr
        )

    def _check_config(self, line: ParsedArguments) -> int:
        missing = next((name for name in line.arguments if not Path(name).exists()), None)
        if missing is not None:
            sys.stderr.write(f"promtool: error: path '{missing}' does not exist, try --help\n")
            return 1
        return check.check_config(
            line.arguments,
            self._registry,
            _options(line),
            sys.stdout,
            sys.stderr,
            is_syntax_only=line.is_on("syntax-only"),
            is_agent=line.is_on("agent"),
            finds_long_intervals=bool(line.words("lint") & {"all", "too-long-scrape-interval"}),
            lookback=parse_duration(line.text("query.lookback-delta")) / 1000,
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
            lambda line: tsdb_analyze.analyze(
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
    common: Defaults = {
        "human-readable": False,
        "quiet": False,
        "max-block-duration": "2h",
        "allow-incompatible-block-duration": False,
    }
    command = partial(Command, short={"r": "human-readable", "q": "quiet"})
    return (
        command(
            "tsdb create-blocks-from openmetrics",
            "Import samples from OpenMetrics input and produce TSDB blocks.",
            lambda line: tsdb_blocks.create_blocks_from_openmetrics(
                line.argument(0), line.argument(1, "data/"), labels=dict(line.pairs("label")), **_block_options(line)
            ),
            ("input file", "output directory?"),
            {**common, "label": ""},
        ),
        command(
            "tsdb create-blocks-from rules",
            "Create blocks of data for new recording rules.",
            _backfill,
            ("rule-files...",),
            {**common, **AT_URL, **_FUNCTIONS, "start": "", "end": "", "output-dir": "data/", "eval-interval": "60s"},
        ),
        command(
            "tsdb create-blocks-from sextant",
            "Write a Sextant data directory as blocks that Prometheus reads. (Sextant only.)",
            lambda line: tsdb_blocks.create_blocks_from_storage(
                line.argument(0), line.argument(1), **_block_options(line)
            ),
            ("db path", "output directory"),
            common,
        ),
    )


def _block_options(line: ParsedArguments) -> dict[str, Any]:
    duration = parse_duration(line.text("max-block-duration"))
    if not duration or not line.is_on("allow-incompatible-block-duration"):
        duration = tsdb_blocks.compatible_duration(duration)
    return {"duration": duration, "is_readable": line.is_on("human-readable"), "is_quiet": line.is_on("quiet")}


def _language() -> tuple[Command, ...]:
    return (
        Command(
            "promql format",
            "Format PromQL query to pretty printed form.",
            _format,
            ("query",),
            _FUNCTIONS,
            is_experimental=True,
        ),
        Command(
            "promql label-matchers set",
            "Set a label matcher in the query.",
            _set_matcher,
            ("query", "name", "value"),
            {"type": "=", **_FUNCTIONS},
            {"t": "type"},
            is_experimental=True,
        ),
        Command(
            "promql label-matchers delete",
            "Delete a label from the query.",
            _delete_matcher,
            ("query", "name"),
            _FUNCTIONS,
            is_experimental=True,
        ),
    )


def _dialect(line: ParsedArguments) -> ParserOptions:
    names = line.words("enable-feature")
    return ParserOptions(
        experimental_functions="promql-experimental-functions" in names,
        fill_modifiers="promql-binop-fill-modifiers" in names,
        unquoted_names="promql-unquoted-utf8-names" in names,
        functions=line.functions,
    )


def _options(line: ParsedArguments) -> CheckOptions:
    finds = bool(line.words("lint") & {"all", "duplicate-rules"})
    return CheckOptions(
        finds_duplicates=finds,
        is_lint_fatal=line.is_on("lint-fatal"),
        dialect=_dialect(line),
        is_strict=not line.is_on("ignore-unknown-fields"),
    )


def _check_rules(line: ParsedArguments) -> int:
    return check_rules(line.arguments, _options(line), sys.stdin, sys.stdout, sys.stderr)


def _check_metrics(line: ParsedArguments) -> int:
    has_lint = line.text("lint") != "none"
    return check.check_metrics(
        sys.stdin.buffer, sys.stdout, sys.stderr, is_extended=line.is_on("extended"), has_lint=has_lint
    )


def _test_rules(line: ParsedArguments) -> int:
    options = unittest_command.RunOptions(
        run=line.texts("run"),
        dialect=_dialect(line),
        removes_names_late="promql-delayed-name-removal" in line.words("enable-feature"),
        is_strict=not line.is_on("ignore-unknown-fields"),
        shows_diff=line.is_on("diff"),
        dumps_samples=line.is_on("debug"),
    )
    if not line.text("junit"):
        return unittest_command.run_tests(line.arguments, options, sys.stdout, sys.stderr)
    with Path(line.text("junit")).open("w") as report:
        return unittest_command.run_tests(line.arguments, options, sys.stdout, sys.stderr, report)


def _bench(line: ParsedArguments) -> int:
    metrics, scrapes = int(line.text("metrics")), int(line.text("scrapes"))
    return tsdb_bench.bench_write(
        line.argument(0, "20kseries.json"), output=line.text("out"), metrics=metrics, scrapes=scrapes
    )


def _times(line: ParsedArguments) -> dict[str, Any]:
    found: dict[str, Any] = {
        name.replace("-", "_"): int(line.text(name)) for name in ("min-time", "max-time") if line.text(name)
    }
    return found | ({"match": line.texts("match")} if line.texts("match") else {})


def _dump(line: ParsedArguments) -> int:
    return tsdb.dump(line.argument(0, "data/"), form=line.text("format"), **_times(line))


def _dump_openmetrics(line: ParsedArguments) -> int:
    return tsdb.dump_openmetrics(line.argument(0, "data/"), **_times(line))


def _backfill(line: ParsedArguments) -> int:
    line.require("start")
    return tsdb_blocks.create_blocks_from_rules(
        line.arguments,
        server_at(line.text("url"), line).range,
        start=seconds_of(line, "start"),
        end=seconds_of(line, "end") or None,
        duration=_block_options(line)["duration"],
        output=line.text("output-dir"),
        evaluation_interval=parse_duration(line.text("eval-interval")) / 1000,
        dialect=_dialect(line),
    )


def _format(line: ParsedArguments) -> int:
    sys.stdout.write(f"{format_query(parse(line.argument(0), _dialect(line)))}\n")
    return 0


def _set_matcher(line: ParsedArguments) -> int:
    expr = parse(line.argument(0), _dialect(line))
    found = with_matcher(expr, line.argument(1), MatchOp(line.text("type")), line.argument(2))
    sys.stdout.write(f"{format_query(found)}\n")
    return 0


def _delete_matcher(line: ParsedArguments) -> int:
    sys.stdout.write(f"{format_query(without_matcher(parse(line.argument(0), _dialect(line)), line.argument(1)))}\n")
    return 0


def create(_config: Any, deps: Deps) -> Promtool:
    return Promtool(deps["registry"])


PROGRAM: Factory[Any, Promtool] = Factory("program", "promtool", dict, create, ("registry",))
