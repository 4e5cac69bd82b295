"""The logs of a container's earlier runs."""

import pytest

from sextant._systems.kubernetes.node.logs import history
from sextant._systems.kubernetes.node.logs.reader import LogOptions, tail_text


@pytest.fixture
def logs(tmp_path):
    for run in range(12):
        (tmp_path / f"{run}.log").write_text(f"2026-01-01T00:00:00Z stdout F {run}\n")
    return tmp_path


def lines(logs, **options):
    return list(map(int, tail_text(logs, 11, LogOptions(**options)).split()))


def test_all_runs_are_one_log_if_asked_for(logs):
    assert lines(logs) == [11]
    assert lines(logs, all_runs=True) == list(range(12))
    assert lines(logs, all_runs=True, tail_lines=3) == [9, 10, 11]


def test_the_oldest_runs_go_first(logs, monkeypatch):
    history.trim_history(logs, 10, 3)
    assert lines(logs, all_runs=True) == [7, 8, 9, 10, 11]
    monkeypatch.setattr(history, "MAX_BYTES", 40)
    history.trim_history(logs, 10, 3)
    assert lines(logs, all_runs=True) == [9, 10, 11]
