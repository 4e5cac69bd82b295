"""Which namespace ``sextant flows`` reads."""

from unittest.mock import AsyncMock

import click
import pytest

from sextant._tools.cli.kubectl import flows, other_projects, why_targets
from sextant._tools.cli.kubectl.session import Session
from sextant._tools.project.records import Record


@pytest.mark.parametrize(
    ("folder", "is_deployed", "flag", "expected"),
    [
        ("shop", True, "", "dev-shop"),
        ("shop/src", True, "", "dev-shop"),
        ("shop", True, "-n", "default"),
        ("shop", True, "-A", ""),
        ("shop", False, "", "default"),
        (".", True, "", "default"),
    ],
)
async def test_a_projects_folder_implies_its_namespace(tmp_path, monkeypatch, folder, is_deployed, flag, expected):
    (tmp_path / "shop/src").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / folder)
    record = Record("shop", "dev-shop", str(tmp_path / "shop"))
    monkeypatch.setattr(other_projects, "list_records", AsyncMock(return_value=[record]))
    monkeypatch.setattr(why_targets, "list_services", AsyncMock(return_value=["web"] * is_deployed))
    monkeypatch.setattr(flows, "read_flows", read := AsyncMock(return_value=None))
    client = AsyncMock(list=AsyncMock(return_value={"items": []}))
    session = Session(client, None, "default", is_namespace_given=flag == "-n")
    with pytest.raises(click.ClickException, match="records no flows"):
        await flows.print_flows(session, name="", all_namespaces=flag == "-A", failing=False, output="text")
    read.assert_awaited_once_with(client, expected)
