"""The program promtool: its lines are taken apart as the original does, and its checks say the same."""

import io
from pathlib import Path

import pytest

from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.registry import Registry
from sextant._systems.prometheus.promtool.check import check_metrics
from sextant._systems.prometheus.promtool.program import Promtool


def never(*_arguments, **_named) -> int:
    raise AssertionError("promtool serves nothing")


@pytest.fixture
def promtool(capsys):
    tool = Promtool(Registry(BUILTIN_FACTORIES))

    def run(*words: str) -> tuple[int, str, str]:
        code = tool(words, never)
        printed = capsys.readouterr()
        return code, printed.out, printed.err

    return run


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["check"], "must select a subcommand of 'check'"),
        (["nonsense"], 'expected command but got "nonsense"'),
        (["check", "config"], "required argument 'config-files' not provided"),
        (["check", "config", "--odd", "a"], "unknown long flag '--odd'"),
        (["check", "config", "missing.yml"], "path 'missing.yml' does not exist"),
        (["promql", "format"], "required argument 'query' not provided"),
    ],
)
def test_lines_that_are_not_understood(promtool, words, text):
    assert promtool(*words) == (1, "", f"promtool: error: {text}, try --help\n")


def test_a_configuration_is_checked_with_its_rules(promtool, tmp_path: Path):
    config, rules = tmp_path / "prometheus.yml", tmp_path / "rules.yml"
    config.write_text("rule_files: [rules.yml]\n")
    rules.write_text("groups: [{name: g, rules: [{record: a, expr: up}]}]\n")
    valid = f" SUCCESS: {config} is valid prometheus config file syntax\n\n"
    found = f"  SUCCESS: 1 rule files found\n{valid}Checking {rules}\n  SUCCESS: 1 rules found\n\n"
    assert promtool("check", "config", str(config)) == (0, f"Checking {config}\n{found}", "")
    rules.unlink()
    code, _, error = promtool("check", "config", str(config))
    assert (code, error) == (1, f'  FAILED: "{rules}" does not point to an existing file\n')
    assert promtool("check", "config", "--syntax-only", str(config))[0] == 0


def test_experimental_commands_must_be_asked_for(promtool):
    assert promtool("promql", "format", "sum(up)by(job)")[0] == 1
    assert promtool("--experimental", "promql", "format", "sum(up)by(job)") == (0, "sum by (job) (up)\n", "")
    assert (
        promtool("--experimental", "promql", "label-matchers", "set", "-t", "!=", "up", "a", "b")[1] == 'up{a!="b"}\n'
    )


def test_metrics_are_linted_in_the_originals_words():
    text = (
        b"a_total 1\n# HELP b x\n# TYPE b counter\nb 2\n# HELP cCount x\n# TYPE cCount gauge\ncCount 2\n"
        b'# HELP x_ms x\n# TYPE x_ms gauge\nx_ms{le="1"} 1\n'
        b'# HELP h x\n# TYPE h histogram\nh_bucket{le="+Inf"} 1\nh_sum 1\nh_count 1\n'
    )
    output, errors = io.StringIO(), io.StringIO()
    assert check_metrics(io.BytesIO(text), output, errors, is_extended=True, has_lint=True) == 3
    assert errors.getvalue().splitlines() == [
        "a_total no help text",
        'b counter metrics should have "_total" suffix',
        "cCount metric names should be written in 'snake_case' not 'camelCase'",
        "x_ms metric names should not contain abbreviated units",
        'x_ms non-histogram metrics should not have "le" label',
    ]
    assert output.getvalue().splitlines()[1].split() == ["h", "3", "42.86%"]


def test_files_of_targets_are_checked_with_their_configuration(promtool, tmp_path):
    config = tmp_path / "prometheus.yml"
    config.write_text("scrape_configs: [{job_name: a, file_sd_configs: [{files: [t.yml]}]}]")
    code, out, _ = promtool("check", "config", str(config))
    assert (code, 'for file_sd in scrape job "a" does not exist' in out) == (0, True)
    (tmp_path / "t.yml").write_text("- target: [a]")
    code, _, errors = promtool("check", "config", str(config))
    assert (code, "line 1: field target not found" in errors) == (1, True)
