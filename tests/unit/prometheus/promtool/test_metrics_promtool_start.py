"""A check loads neither the query engine nor a server, which would take most of its time."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

RULES = "groups: [{name: g, rules: [{alert: Down, expr: up == 0, annotations: {summary: '{{ $labels.job }}'}}]}]"
CONFIG = "{rule_files: [rules.yml], scrape_configs: [{job_name: a, static_configs: [{targets: ['a:80']}]}]}"
HEAVY = {
    "numpy",
    "cryptography",
    "msgspec",
    "google.protobuf",
    "uvloop",
    "asyncio",
    "ssl",
    "click",
    "importlib.metadata",
} | {
    f"sextant.{name}"
    for name in (
        "client",
        "_shared.wire.http",
        "_cluster.serve",
        "_tools.cli.commands.run",
        "_systems.prometheus.tsdb",
        "_systems.prometheus.promql.engine",
    )
}
PROGRAM = """
import sys
from sextant._tools.cli import launch
del sys.argv[0]
try:
    launch()
finally:
    print(*sys.modules, file=sys.stderr)
"""


@pytest.mark.parametrize("line", ["sextant promtool check rules rules.yml", "promtool check config prometheus.yml"])
def test_a_check_leaves_the_heavy_modules_unloaded(line, tmp_path):
    (tmp_path / "rules.yml").write_text(RULES)
    (tmp_path / "prometheus.yml").write_text(CONFIG)
    command = [sys.executable, "-c", PROGRAM, *line.split()]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True, timeout=60)
    assert "SUCCESS: 1 rules found" in done.stdout
    loaded = set(done.stderr.split())
    assert "sextant._systems.prometheus.rules.check" in loaded
    assert loaded & HEAVY == set()
