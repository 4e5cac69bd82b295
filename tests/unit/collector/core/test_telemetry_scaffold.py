"""New components' projects pass their own tests, and are found when they are installed."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from sextant._systems.collector.scaffold import ScaffoldError, new_component


def run_tests(folder: Path, *arguments: str, **variables: str) -> str:
    run = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", *arguments],
        cwd=folder,
        env={**os.environ, **variables},
        capture_output=True,
        text=True,
        check=False,
    )
    return run.stdout


@pytest.mark.ci
def test_a_new_project_passes_its_test(tmp_path: Path) -> None:
    subprocess.run([sys.executable, "-m", "sextant", "telemetry", "new", "processor", "mine"], cwd=tmp_path, check=True)
    assert "2 passed" in run_tests(tmp_path / "mine")


@pytest.mark.long
def test_so_do_those_of_every_other_kind(tmp_path: Path) -> None:
    kinds = ("receiver", "exporter", "connector", "extension")
    projects = tmp_path / "projects"
    for kind in kinds:
        new_component(kind, f"my_{kind}", projects)
    paths = os.pathsep.join(str(projects / f"my_{kind}" / "src") for kind in kinds)
    options = ("-o", "asyncio_mode=auto", "--import-mode=importlib", str(projects))
    assert "8 passed" in run_tests(tmp_path, *options, PYTHONPATH=paths)


def test_what_cannot_be_written_is_refused(tmp_path: Path) -> None:
    new_component("processor", "mine", tmp_path)
    for kind, name, problem in (
        ("processor", "mine", "mine exists"),
        ("prozessor", "other", "unknown kind"),
        ("processor", "../other", "invalid name"),
    ):
        with pytest.raises(ScaffoldError, match=problem):
            new_component(kind, name, tmp_path)
