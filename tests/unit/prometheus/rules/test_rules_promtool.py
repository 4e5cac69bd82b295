"""Rule files and rule tests, checked and run with promtool's words and exit codes."""

import io

import pytest

from sextant._systems.prometheus.rules import check as checking
from sextant._systems.prometheus.rules import unittest_command
from sextant._systems.prometheus.rules.files import parse_rules

RULES = """groups:
  - name: example
    rules:
      - record: job:up:sum
        expr: sum by (job) (up)
      - alert: Down
        expr: up == 0
        for: 5m
        labels: {severity: page}
        annotations: {summary: "{{ $labels.job }}"}
"""
TESTS = """rule_files: [rules.yml]
tests:
  - interval: 1m
    name: first
    input_series:
      - {series: 'up{job="a"}', values: '0x15'}
    alert_rule_test:
      - eval_time: 10m
        alertname: Down
        exp_alerts: [{exp_labels: {severity: %s, job: a}, exp_annotations: {summary: a}}]
    promql_expr_test:
      - expr: job:up:sum
        eval_time: 4m
        exp_samples: [{labels: 'job:up:sum{job="a"}', value: %s}]
"""
DIFFERENCE = """Processing test file: {path}
  FAILED:
    name: first,
    alertname: Down, time: 10m,\x20
        exp:[
            0:
              Labels:{{alertname="Down", job="a", severity="ticket"}}
              Annotations:{{summary="a"}}
            ],\x20
        got:[
            0:
              Labels:{{alertname="Down", job="a", severity="page"}}
              Annotations:{{summary="a"}}
            ]

    expr: "job:up:sum", time: 4m,
        exp: {{__name__="job:up:sum", job="a"}} 1.5E+00
        got: {{__name__="job:up:sum", job="a"}} 0E+00


"""


def run(path):
    output = io.StringIO()
    return unittest_command.run_tests([str(path)], unittest_command.RunOptions(), output, output), output.getvalue()


def test_input_series_are_expanded_only_up_to_the_last_test(tmp_path):
    (tmp_path / "rules.yml").write_text(RULES)
    path = tmp_path / "test.yml"
    path.write_text((TESTS % ("page", "0")).replace("0x15", "0x10000000"))
    assert run(path)[0] == 0
    path.write_text((TESTS % ("page", "0")).replace("0x15", "0x10000000 wrong"))
    assert 'unexpected "wrong"' in run(path)[1]


def test_a_test_file_that_holds_succeeds(tmp_path):
    (tmp_path / "rules.yml").write_text(RULES)
    path = tmp_path / "test.yml"
    path.write_text(TESTS % ("page", "0"))
    assert run(path) == (0, f"Processing test file: {path}\n  SUCCESS\n\n")


def test_differences_are_told_as_promtool_does(tmp_path):
    (tmp_path / "rules.yml").write_text(RULES)
    path = tmp_path / "test.yml"
    path.write_text(TESTS % ("ticket", "1.5"))
    assert run(path) == (1, DIFFERENCE.format(path=path))


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("tests: [{foo: 1}]", "yaml: unmarshal errors:\n  line 1: field foo not found in type main.testGroup"),
        ("group_eval_order: [a, a]", "group name repeated in evaluation order: a"),
        ("tests: [{input_series: [{series: 'up', values: '1 b'}]}]", 'parse error: unexpected "b"'),
        ("tests: [{alert_rule_test: [{eval_time: 1m}]}]", "misses required attribute alertname at eval_time 1m"),
        ("tests: [{promql_expr_test: [{expr: 'up(', eval_time: 1m}]}]", 'expr: "up(", time: 1m, err: 1:4: parse error'),
    ],
)
def test_files_that_cannot_be_run_fail_with_the_reason(tmp_path, text, problem):
    path = tmp_path / "test.yml"
    path.write_text(text)
    code, output = run(path)
    assert code == 1
    assert problem in output


def check(*files, text="", options=None):
    output = io.StringIO()
    code = checking.check_rules(
        [str(file) for file in files], options or checking.CheckOptions(), io.StringIO(text), output, output
    )
    return code, output.getvalue()


def test_good_rules_are_counted(tmp_path):
    path = tmp_path / "rules.yml"
    path.write_text(RULES)
    assert check(path) == (0, f"Checking {path}\n  SUCCESS: 2 rules found\n\n")
    assert check(text=RULES) == (0, "Checking standard input\n  SUCCESS: 2 rules found\n\n")


@pytest.mark.parametrize(
    ("rule", "problem"),
    [
        (
            "{record: a, alert: b, expr: up}",
            "1:37: 1:47: group \"g\", rule 1, \"b\": only one of 'record' and 'alert' must be set",
        ),
        ("{expr: up}", "0:0: 0:0: group \"g\", rule 1, \"\": one of 'record' or 'alert' must be set"),
        ("{record: a}", '0:0: group "g", rule 1, "a": field \'expr\' must be set in rule'),
        ("{record: a, expr: up, for: 1m}", '1:37: group "g", rule 1, "a": invalid field \'for\' in recording rule'),
        ("{record: 'a{}', expr: up}", "braces present in the recording rule name; should it be in expr?: a{}"),
        ("{alert: a, expr: up, labels: {__name__: x}}", 'group "g", rule 1, "a": invalid label name: __name__'),
        (
            "{alert: a, expr: up, annotations: {x: '{{ $y }}'}}",
            'annotation "x": template: __alert_a:1: undefined variable "$y"',
        ),
        ("{alert: a, expr: up, for: 1x}", 'unknown unit "x" in duration "1x"'),
        ("{alert: a, expr: up, fur: 1m}", "line 1: field fur not found in type rulefmt.Rule"),
    ],
)
def test_faults_are_told_in_prometheus_words(rule, problem):
    code, output = check(text=f"groups: [{{name: g, rules: [{rule}]}}]")
    assert code == 1
    assert problem in output


def test_rules_that_stand_twice_are_a_lint_error():
    text = "groups: [{name: g, rules: [{record: a, expr: up}, {record: a, expr: up}]}]"
    expected = "1 duplicate rule(s) found.\nMetric: a\nLabel(s):\nMight cause inconsistency while recording expressions"
    code, output = check(text=text)
    assert code == 0
    assert expected in output
    assert check(text=text, options=checking.CheckOptions(is_lint_fatal=True))[0] == 3
    assert check(text=text, options=checking.CheckOptions(finds_duplicates=False))[1].endswith("2 rules found\n\n")


def test_differences_and_samples_are_shown_when_asked_for(tmp_path):
    (tmp_path / "rules.yml").write_text(RULES)
    (tmp_path / "tests.yml").write_text(TESTS % ("ticket", 0))
    told, options = io.StringIO(), unittest_command.RunOptions(shows_diff=True, dumps_samples=True)
    assert unittest_command.run_tests([str(tmp_path / "tests.yml")], options, told, told) == 1
    text = " ".join(told.getvalue().split())
    assert '- "severity": "ticket" + "severity": "page"' in text
    assert '{__name__="job:up:sum", job="a"} => 0 @[0] 0 @[60000]' in text


@pytest.mark.parametrize("text", [RULES + "---\n", RULES.replace("- name", "- &g\n    name") + "  - {<<: *g, name: b}"])
def test_rule_files_may_end_in_a_separator_and_merge_groups(text):
    found = parse_rules(text)
    assert (found.problems, len(found.file.groups[-1].rules)) == ((), 2)


def test_a_gap_in_an_input_series_may_have_any_length(tmp_path):
    (tmp_path / "test.yml").write_text("""evaluation_interval: 1000000s
tests:
  - interval: 1s
    input_series: [{series: m, values: "7 _x1999999 1+1x9999999 _x99999999999 5"}]
    promql_expr_test:
      - {expr: "sum_over_time(m[1y])", eval_time: 2000000s, exp_samples: [{labels: "{}", value: 8}]}
""")
    output = io.StringIO()
    assert unittest_command.run_tests([str(tmp_path / "test.yml")], unittest_command.RunOptions(), output, output) == 0
