"""A user's PromQL function in ``promtool`` and in rule tests, from a file and from an installed package."""

import runpy

import pytest

from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.registry import Registry
from sextant._systems.prometheus.promtool.program import Promtool
from sextant._tools.testkit.rules import Rules

pytestmark = pytest.mark.slow

FILES = {
    "own_burn.py": """
from sextant.metrics.functions import range_function

@range_function
def burn(times, values):
    return values[-1] - values[0]
""",
    "rules.yml": "groups: [{name: g, rules: [{alert: Burning, expr: 'burn(errors[5m]) > 30'}]}]",
    "prometheus.yml": "rule_files: [rules.yml]",
    "tests.yml": """
rule_files: [rules.yml]
tests:
- input_series: [{series: errors, values: 0+10x10}]
  alert_rule_test:
  - {alertname: Burning, eval_time: 3m, exp_alerts: []}
  - {alertname: Burning, eval_time: 4m, exp_alerts: [{}]}
  promql_expr_test:
  - {expr: 'burn(errors[5m])', eval_time: 10m, exp_samples: [{labels: '{}', value: 40}]}
""",
}
COMMANDS = [
    "check rules rules.yml",
    "check config prometheus.yml",
    "test rules tests.yml",
    "--experimental promql format burn(errors[5m])",
]


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def installed(tmp_path, monkeypatch):
    (info := tmp_path / "own_burn-1.dist-info").mkdir()
    (info / "METADATA").write_text("Name: own-burn\nVersion: 1\n")
    (info / "entry_points.txt").write_text("[sextant.factories]\npromql_function/burn = own_burn:burn\n")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(tmp_path), prepend=":")


def promtool(line):
    registry = Registry(BUILTIN_FACTORIES)
    registry.load_entry_points()
    return Promtool(registry)(line.split(), None)


@pytest.mark.parametrize("command", COMMANDS)
def test_promtool_takes_the_servers_flag(command, capsys):
    assert promtool(command) == 1
    assert 'unknown function with name "burn"' in capsys.readouterr().err
    assert promtool(f"{command} --query.functions=own_burn.py") == 0, capsys.readouterr()


def test_promtool_names_a_file_that_it_cannot_load(capsys):
    assert promtool("check rules rules.yml --query.functions=absent.py") == 1
    assert "cannot load PromQL functions from absent.py" in capsys.readouterr().err


def fires_from_the_fourth_minute(rules):
    rules.series("errors", "0+10x10")
    return (rules.alerts(at="3m"), rules.alerts(at="4m")) == ([], [{"alertname": "Burning"}])


def test_a_rule_test_takes_functions():
    assert fires_from_the_fourth_minute(Rules("rules.yml", functions=[runpy.run_path("own_burn.py")["burn"]]))


@pytest.mark.usefixtures("installed")
def test_an_installed_function_needs_no_mention(capsys):
    assert fires_from_the_fourth_minute(Rules("rules.yml"))
    assert promtool("test rules tests.yml") == 0, capsys.readouterr()
