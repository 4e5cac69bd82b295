"""The file in which ``down`` leaves the host names and anonymous volumes of a project's workloads."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sextant._cluster.layout import Layout
from sextant._tools.compose import moves
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.requests import TakeDown
from sextant._tools.compose.workloads import removing

UNREADABLE = ["", '{"version": 1, "services": []}', '{"version": 2}']


def project_with(text, directory):
    warnings = []
    output = SimpleNamespace(warn=warnings.append, warnings=warnings)
    project = SimpleNamespace(place=("shop", "default"), layout=Layout(directory), output=output)
    file = moves._file(project)
    file.parent.mkdir()
    file.write_text(text)
    return project


@pytest.mark.parametrize("text", UNREADABLE)
def test_an_unreadable_file_is_refused_with_a_remedy(tmp_path, text):
    with pytest.raises(RefusalError, match=r"default\.shop\.json.*delete it"):
        moves.read_former_services(project_with(text, tmp_path))


@pytest.mark.parametrize("text", UNREADABLE)
async def test_an_unreadable_file_does_not_keep_down_from_stopping_workloads(tmp_path, text):
    project = project_with(text, tmp_path)
    workload = {"metadata": {"name": "db"}, "spec": {"template": {"spec": {"containers": [{}]}}}}
    project.all_services = AsyncMock(return_value=[SimpleNamespace(name="db", workload=workload)])
    project.client = SimpleNamespace(list=AsyncMock(return_value={"items": []}))
    await removing.prepare_move(project, TakeDown((), deletes_volumes=False, images=""))
    (warning,) = project.output.warnings
    assert warning.startswith("containers will not get the host names")
    assert moves._file(project).read_text() == text
