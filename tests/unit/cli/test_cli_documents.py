"""The documents of ``-o json``: only JSON on standard output, the same exit codes, and the documented keys."""

import json
import re
import sys
from pathlib import Path

import pytest

from sextant._cluster.doctor.findings import Finding
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, save_settings
from sextant._shared.foundation.formats import yamlio

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="most of these commands need Linux")

PAGE = (Path(__file__).parents[3] / "docs/reference/command-conventions.md").read_text()


@pytest.fixture(autouse=True)
def layout(tmp_path, monkeypatch):
    monkeypatch.setenv("SEXTANT_DATA_DIR", str(tmp_path / "data"))
    return Layout(tmp_path / "data")


@pytest.fixture
def document(cli):
    """Run a command in each format, compare its keys with its row of the page, and return its code and document."""

    def run(name, *arguments):
        words = [*name.split(), *arguments]
        result = cli(*words, "-o", "json")
        found = json.loads(result.out)
        assert result.code == cli(*words).code
        assert yamlio.load(cli(*words, "-o", "yaml").out).keys() == found.keys()
        (row,) = re.findall(rf"(?m)^\| `(?:{name}|{words[0]})` \|.*", PAGE.partition("## Questions")[0])
        entries = found.get("items", []) + found.get("parts", [])
        assert [key for keys in (found, *entries) for key in keys if f"`{key}`" not in row] == []
        return result.code, found

    return run


def test_status_of_an_absent_and_a_stopped_cluster(document, layout):
    code, found = document("status")
    assert (code, found["ready"], found["state"], found["server"]) == (1, False, "absent", None)
    save_settings(layout.create(), ClusterSettings(node=False))
    code, found = document("status")
    assert (code, found["state"], found["parts"]) == (1, "stopped", [])
    assert found["reason"].startswith("the cluster is stopped")


def test_status_of_a_running_cluster_has_its_notes_and_warnings(document, layout, monkeypatch):
    save_settings(layout.create(), ClusterSettings(node=False, disabled=("flows",)))
    monkeypatch.setattr("sextant._tools.cli.commands.status.supervisor_pid", lambda _: 1)
    monkeypatch.setattr("sextant._tools.cli.commands.status._readiness", lambda _: ("", ""))
    monkeypatch.setattr("sextant._tools.cli.commands.status._warn_of_objects", lambda *_: None)
    code, found = document("status")
    assert (code, found["ready"], found["state"], found["notes"]) == (0, True, "running", ["disabled: flows"])
    assert found["parts"] == [{"name": "supervisor", "pid": 1, "state": "running", "restarts": 0, "reason": ""}]
    assert any("has no node" in warning for warning in found["warnings"])


@pytest.mark.parametrize(("is_optional", "code"), [(True, 0), (False, 3)])
def test_doctor(document, monkeypatch, is_optional, code):
    lack = Finding("runc", False, "none", "install it", is_optional)
    monkeypatch.setattr("sextant._tools.cli.commands.doctor.look", lambda: [lack])
    monkeypatch.setattr("sextant._cluster.doctor.cluster.check_cluster", lambda _: [])
    item = {"name": "runc", "ok": False, "optional": is_optional, "value": "none", "remedy": "install it"}
    assert document("doctor") == (code, {"ok": is_optional, "items": [item]})


def test_doctor_asks_no_program(cli):
    assert cli("doctor", "--fix", "-o", "json").code == 2


def test_snapshots_none_and_one_that_cannot_be_read(document, layout):
    assert document("snapshot list") == (0, {"items": []})
    (layout.snapshots / "broken").mkdir(parents=True)
    (item,) = document("snapshot list")[1]["items"]
    assert (item["name"], item["created"], item["contents"]) == ("broken", None, None)


def test_images(document, monkeypatch):
    listed = {"images": [{"id": "sha256:ab", "repoTags": ["app:1"], "size": "1500000"}]}
    monkeypatch.setattr("sextant._tools.cli.commands.image._call", lambda *_: listed)
    item = {"id": "sha256:ab", "repoTags": ["app:1"], "repoDigests": [], "sizeBytes": 1500000}
    assert document("image ls") == (0, {"items": [item]})


def test_members_without_a_quorum(document, monkeypatch):
    from sextant._cluster.ha import report
    from sextant._cluster.ha.membership import Peer

    async def survey(_):
        return report.Report([(Peer(0, "cp1", "192.0.2.1", is_learner=False), None)])

    monkeypatch.setattr(report, "survey", survey)
    code, found = document("member list")
    assert (code, found["hasQuorum"]) == (1, False)
    assert [(one["name"], one["health"], one["version"]) for one in found["items"]] == [("cp1", "unreachable", None)]


def test_alerts_that_were_not_delivered(document, monkeypatch):
    from sextant._cluster.alertmanager.delivery import Delivery

    async def send(*_):
        return [Delivery("email", destinations=1, accepted=0, failed=1, reason="refused")]

    monkeypatch.setattr("sextant._tools.cli.commands.alerts._require_alertmanager", lambda _: None)
    monkeypatch.setattr("sextant._tools.cli.commands.alerts._send", send)
    item = {"integration": "email", "delivered": False, "message": "not delivered: refused"}
    assert document("alerts test") == (1, {"items": [item]})


def test_an_empty_registry(document, tmp_path):
    from sextant._shared.images.registry.audit import FILE_NAME, GENESIS

    (tmp_path / FILE_NAME).touch()
    assert document("registry audit", tmp_path) == (0, {"records": 0, "head": GENESIS})
    assert document("registry garbage-collect", "-d", tmp_path) == (0, {"blobs": 0, "sizeBytes": 0, "dryRun": True})


def test_components(document):
    assert ("program", "etcd") in {(item["kind"], item["type"]) for item in document("components")[1]["items"]}


def test_mesh_validate(document, manifest):
    file = manifest("{apiVersion: networking.istio.io/v1, kind: VirtualService, metadata: {name: web}, spec: {}}")
    code, found = document("mesh validate", "-f", file)
    assert (code, "web" in found["items"][0]["origin"]) == (1, True)


def test_version_without_a_server_still_has_the_clients(document, monkeypatch, tmp_path):
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "absent"))
    code, found = document("version")
    assert (code, list(found)) == (1, ["clientVersion"])


@pytest.mark.slow
def test_reports_from_a_server(kube, document, manifest):
    assert document("version")[1]["serverVersion"]["gitVersion"].startswith("v1.")
    resources = json.loads(kube("api-resources", "--json").out)["resources"]
    assert [one["shortNames"] for one in resources if one["kind"] == "Deployment"] == [["deploy"]]
    spec = {"containers": [{"name": "web", "image": "web"}], "nodeSelector": {"disk": "absent"}}
    pod = json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": spec})
    code, found = document("whatif apply", manifest(pod))
    assert (code, [(item["pod"], item["to"]) for item in found["items"]]) == (1, [("default/web", None)])
    assert document("whatif add-nodes", "1") == (0, {"items": []})
