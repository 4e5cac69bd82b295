"""Which form a command acts on if a project has containers and workloads at once."""

from types import SimpleNamespace

import pytest

from sextant._compose import dispatch


@pytest.mark.parametrize(
    ("verb", "expected"),
    [("run", ["containers"]), ("start", ["containers"]), ("up", ["set aside", "workloads"])],
)
def test_only_up_ends_a_running_one_off_container(monkeypatch, verb, expected):
    steps = []
    monkeypatch.setattr(dispatch, "set_containers_aside", lambda _: steps.append("set aside"))
    monkeypatch.setattr(dispatch, "_run_on_workloads", lambda *_: steps.append("workloads"))
    monkeypatch.setattr(dispatch, "_run_on_containers", lambda *_: steps.append("containers"))
    project = SimpleNamespace(
        containers=lambda one_offs=False: [SimpleNamespace(service="migrate")] if one_offs else [],
        output=SimpleNamespace(warn=lambda _: None),
    )
    flags = SimpleNamespace(services=[], scale=[], label=[], cap_add=[], cap_drop=[])
    dispatch._run_on_both_forms(verb, project, flags, ["deployment/db"])
    assert steps == expected
