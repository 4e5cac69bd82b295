"""Each test is in one tier, the commands run the tiers that they promise, and no test is outside all of them."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.peers import needs_peer
from tests.support.tiers import FOLDERS, possible_tiers

ROOT = Path(__file__).parents[2]
TESTS = """
import pytest

def test_quick(): ...

@pytest.mark.ci
def test_ci(): ...

@pytest.mark.long
class TestLong:
    def test_long(self): ...

    @pytest.mark.ci
    def test_promoted(self): ...
"""
EVERYTHING = {"quick", "ci", "long", "promoted"}
SMOKE = "tests/e2e/test_e2e_smoke.py"
NODE_SMOKE = "tests/e2e/test_e2e_smoke_node.py"
END_TO_END = {
    "store": f"{SMOKE}::test_the_store_keeps_a_key_through_a_kill",
    "control plane": f"{SMOKE}::test_a_deployment_gets_its_pods_under_sextant_test",
    "runtime": "tests/e2e/test_e2e_workloads.py::test_all_pods_answer_on_the_service_from_outside_and_inside",
    "mesh": "tests/integration/mesh/test_mesh_traffic.py::test_weights",
    "metrics": f"{SMOKE}::test_a_scraped_sample_is_queried",
    "telemetry": f"{SMOKE}::test_the_collector_exports_what_it_receives",
    "dev": f"{NODE_SMOKE}::test_dev_serves_a_project_and_deletes_it",
    "compose": f"{NODE_SMOKE}::test_compose_brings_a_project_up_and_down",
    "test": f"{SMOKE}::test_a_deployment_gets_its_pods_under_sextant_test",
    "plan": f"{SMOKE}::test_plan_names_what_a_drain_would_stop",
    "why": f"{SMOKE}::test_why_names_a_missing_secret",
}


def run_pytest(folder, source, *arguments, **variables):
    """Return the output, and the fields of each line of ``--cpu-times``."""
    (folder / "pytest.ini").write_text("[pytest]\nmarkers =\n quick\n ci\n long\n slow\n")
    (folder / "test_a.py").write_text(source)
    plugins = ["-p", "tests.support.tiers", "-p", "tests.support.cpu_times"]
    command = [sys.executable, "-m", "pytest", "-q", *plugins, "--cpu-times=times", *arguments]
    env = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", **variables}
    done = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout, [line.split("\t") for line in (folder / "times").read_text().splitlines()]


@pytest.mark.parametrize(
    ("arguments", "variables", "expected"),
    [
        (["."], {}, {"quick"}),
        (["."], {"SEXTANT_LONG": "1"}, EVERYTHING),
        (["--tier=ci"], {"SEXTANT_LONG": "1"}, {"ci", "promoted"}),
        (["--tier=all"], {}, EVERYTHING),
        (["test_a.py"], {}, EVERYTHING),
        (["test_a.py::TestLong::test_long"], {}, {"long"}),
        (["test_a.py", "--tier=quick"], {}, {"quick"}),
    ],
)
@pytest.mark.long(but_every=3)
def test_what_is_selected(tmp_path, arguments, variables, expected):
    _, times = run_pytest(tmp_path, TESTS, *arguments, **variables)
    assert {fields[-1].rpartition("test_")[2] for fields in times} == expected


def test_a_folder_of_scenarios_is_left_to_ci(tmp_path):
    (tmp_path / "tests/e2e").mkdir(parents=True)
    (tmp_path / "tests/e2e/test_b.py").write_text(TESTS + "\n@pytest.mark.quick\ndef test_kept(): ...\n")
    _, times = run_pytest(tmp_path, "", "--tier=all")
    tiers = {name.rpartition("test_")[2]: tier for _, _, tier, _, name in times}
    assert tiers == {"quick": "ci", "ci": "ci", "long": "long", "promoted": "ci", "kept": "quick"}


def test_a_file_without_tests_of_the_tier_is_not_imported(tmp_path):
    (tmp_path / "test_b.py").write_text("raise RuntimeError")
    assert len(run_pytest(tmp_path, TESTS, "--tier=ci")[1]) == 2


def test_a_slow_test_is_left_to_ci_unless_it_has_a_tier(tmp_path):
    source = TESTS + "\npytestmark = pytest.mark.slow\n@pytest.mark.quick\ndef test_kept(): ...\n"
    _, times = run_pytest(tmp_path, source, "--tier=all")
    assert [tier for _, _, tier, _, _ in times] == ["ci", "ci", "long", "ci", "quick"]


@pytest.mark.parametrize(
    ("marks", "expected"),
    [
        ("pytest.mark.slow", {"ci"}),
        ("[\n    pytest.mark.root,\n    pytest.mark.long,\n]", {"long"}),
        ("pytest.mark.long(but_every=2)", {"quick", "long"}),
        ("pytest.mark.parametrize('a', [1, pytest.param(2, marks=pytest.mark.long)])", {"quick", "long"}),
        ("pytest.mark.root\n\n\n@pytest.mark.slow\ndef test_a(): ...", {"quick", "ci"}),
    ],
)
def test_the_marks_of_a_whole_file_are_read_from_its_text(tmp_path, marks, expected):
    (tmp_path / "test_a.py").write_text(f"pytestmark = {marks}\n")
    assert possible_tiers(tmp_path / "test_a.py", "test_a.py") == expected


def test_each_system_and_tool_has_an_end_to_end_test_in_make_test():
    files = sorted({name.partition("::")[0] for name in END_TO_END.values()})
    command = [sys.executable, "-m", "pytest", "-q", "--collect-only", "--tier=quick", *files]
    collected = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    assert [subject for subject, name in END_TO_END.items() if name not in collected] == []


def test_some_cases_of_a_long_test_stay_in_the_tier_around_it(tmp_path):
    source = """
import pytest; pytestmark = pytest.mark.ci
@pytest.mark.long(but_every=3)
@pytest.mark.parametrize("case", range(5))
def test_cases(case): ...
"""
    _, times = run_pytest(tmp_path, source, "--tier=all")
    assert [tier for _, _, tier, _, _ in times] == ["ci", "long", "long", "ci", "long"]


def test_a_marker_that_is_not_spelled_out_is_refused(tmp_path):
    with pytest.raises(AssertionError, match="in the test's own file"):
        run_pytest(tmp_path, "from pytest import mark as alias\n@alias.ci\ndef test_hidden(): ...", "--tier=quick")


def test_an_expensive_quick_test_is_reported_with_its_children_and_passes(tmp_path):
    source = """
import subprocess, sys, pytest, tests.support.cpu_times
tests.support.cpu_times.LIMIT_SECONDS = 0.05
def burn(): subprocess.run([sys.executable, "-c", "import time\\nwhile time.process_time() < 0.15: pass"])
def test_expensive(): burn()
@pytest.mark.long
def test_known_to_be(): burn()
"""
    output, times = run_pytest(tmp_path, source, "--tier=all")
    assert re.findall(r"CPU seconds +(\S+)", output) == ["test_a.py::test_expensive"]
    assert output.splitlines()[-1].startswith("2 passed")
    assert [(float(cpu) > 0.1, tier) for cpu, _, tier, _, _ in times] == [(True, "quick"), (True, "long")]


def pytest_arguments(target, *variables):
    """Return what a target of the Makefile gives to pytest."""
    recipe = subprocess.run(
        ["make", "-n", target, *variables], cwd=ROOT, env={}, capture_output=True, text=True, check=True
    )
    (arguments,) = re.findall(r"-m pytest (.*)", recipe.stdout)
    return " ".join(arguments.split())


@needs_peer("make")
def test_make_check_runs_the_folders_of_its_tier():
    assert pytest_arguments("check").endswith(" ".join(folder.rstrip("/") for folder in FOLDERS["check"]))
    assert "--strict-skips" in pytest_arguments("check", "PYTEST_FLAGS=--strict-skips")


@needs_peer("make")
def test_no_test_is_outside_make_test_all():
    assert re.fullmatch(r"-q -n \d+ --dist loadgroup --no-loadscope-reorder --tier all", pytest_arguments("test-all"))
    faults = []
    for path in (ROOT / "tests").rglob("*.py"):
        text = re.sub(r'(?s)""".*?"""', "", path.read_text())
        if not path.name.startswith("test_") and re.search(r"^(async )?def test_", text, re.MULTILINE):
            faults.append(f"{path} has tests, but is not collected")
        if re.search(r"mark\.skip\b|^collect_ignore|^__test__", text, re.MULTILINE):
            faults.append(f"{path} turns a test off on every machine")
    assert faults == []
