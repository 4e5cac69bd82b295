"""Which form a command acts on if a project has containers and workloads at once."""

from types import SimpleNamespace

import pytest

from sextant._compose import dispatch
from sextant._compose.dispatch import Need
from sextant._compose.errors import RefusalError
from sextant._compose.limits import Limit
from sextant._compose.settings import Settings


@pytest.fixture
def set_aside(monkeypatch):
    """The project has a workload, and on the engine a running one-off. Returns whether that was set aside."""
    calls = []
    one_off = SimpleNamespace(service="migrate")
    monkeypatch.setattr(dispatch.Project, "containers", lambda _, one_offs=False: [one_off] if one_offs else [])
    monkeypatch.setattr(dispatch, "_find_containers", lambda *_: True)
    monkeypatch.setattr(dispatch, "workloads_beside_containers", lambda _: ["deployment/db"])
    monkeypatch.setattr(dispatch, "set_containers_aside", calls.append)
    return lambda: bool(calls)


@pytest.mark.parametrize(
    ("need", "form"),
    [(Need.CREATE, "ContainerBackend"), (Need.START, "ContainerBackend"), (Need.UP, "WorkloadBackend")],
)
def test_only_up_ends_a_running_one_off_container(set_aside, tmp_path, monkeypatch, need, form):
    monkeypatch.setattr("sextant._compose.cluster.session.Session.find", find_nothing)
    with dispatch.open_project(Settings(data_dir=tmp_path), (), need) as backend:
        assert (type(backend).__name__, set_aside()) == (form, need is Need.UP)


def test_what_workloads_lack_is_refused_before_the_containers_go(set_aside, tmp_path):
    opening = dispatch.open_project(Settings(data_dir=tmp_path), (), Need.UP, Limit.DEV_DOCKER)
    with pytest.raises(RefusalError, match="does not support the flag --docker"), opening:
        pass
    assert not set_aside()


async def find_nothing(*_, **__):
    pass
