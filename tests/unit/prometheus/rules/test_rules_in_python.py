"""The helper for tests of rules in Python."""

import pytest

from sextant._systems.prometheus.rules.loader import RulesError
from sextant._tools.testkit.rules import Rules

RULES = """
groups:
  - name: example
    rules:
      - record: job:up:sum
        expr: sum by (job) (up)
      - alert: Down
        expr: up == 0
        for: 5m
        labels: {severity: page}
        annotations: {summary: "{{ $labels.instance }} is down since {{ $value }}"}
"""


@pytest.fixture
def rules(tmp_path):
    path = tmp_path / "rules.yml"
    path.write_text(RULES)
    return Rules(path)


def test_alerts_are_pending_then_fire_then_end(rules):
    rules.series('up{job="api",instance="a"}', "1 0x9 1x5")
    assert rules.alerts(at="5m") == []
    assert [alert["instance"] for alert in rules.alerts(at="5m", state="pending")] == ["a"]
    assert rules.alerts(at="6m") == [{"alertname": "Down", "instance": "a", "job": "api", "severity": "page"}]
    assert rules.annotations("Down", at="6m") == [{"summary": "a is down since 0"}]
    assert rules.alerts(at="11m") == []


def test_recorded_series_can_be_queried_at_any_time(rules):
    rules.series('up{job="api",instance="a"}', "1 0x9 1x5")
    rules.series('up{job="api",instance="b"}', "1x20")
    assert rules.query("job:up:sum", at="2m") == [((("__name__", "job:up:sum"), ("job", "api")), 1.0)]
    assert rules.query("job:up:sum", at="0s") == [((("__name__", "job:up:sum"), ("job", "api")), 2.0)]


def test_a_wrong_file_is_refused_with_its_faults(tmp_path):
    path = tmp_path / "rules.yml"
    path.write_text("groups: [{name: a, rules: [{alert: x, expr: 'up =='}]}]")
    with pytest.raises(RulesError) as caught:
        Rules(path)
    parsed = "could not parse expression: 1:6: parse error: unexpected end of input"
    assert caught.value.problems == (f'{path}: 1:45: group "a", rule 1, "x": {parsed}',)
