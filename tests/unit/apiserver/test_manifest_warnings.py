"""The server's warnings about the manifests of a test cluster reach the user."""

from functools import partial

from sextant._shared.kube.client.apply.manifests import Manifest
from sextant._tools.testkit.background import _apply
from sextant._tools.testkit.envtest.assets import read_warnings, record_warning
from sextant._tools.testkit.manifests import apply_manifests
from tests.unit.apiserver.test_apiserver_profiles import serving

OBJECTS = [{"apiVersion": "v1", "kind": "Endpoints", "metadata": {"name": name}} for name in "ab"]
MANIFESTS = [Manifest(obj=obj, source="app.yaml") for obj in OBJECTS]
WARNING = "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice"


async def test_the_command_prints_each_warning_once(tmp_path, capsys):
    async with serving(tmp_path) as client:
        await apply_manifests(client, MANIFESTS)
    assert capsys.readouterr() == ("", f"Warning: {WARNING}\n")


async def test_warnings_can_be_kept_for_the_end_of_a_suite(tmp_path):
    async with serving(tmp_path / "store") as client:
        await apply_manifests(client, MANIFESTS, warn=partial(record_warning, tmp_path))
    assert read_warnings(tmp_path) == [WARNING]


async def test_the_fixture_logs_them(tmp_path, caplog):
    async with serving(tmp_path) as client:
        await _apply(client, OBJECTS)
    assert [record.message for record in caplog.records if record.name == "sextant.testing"] == [WARNING]
