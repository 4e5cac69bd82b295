"""What ``compose watch`` sees of a folder, and sends to a container."""

import io
import tarfile
from types import SimpleNamespace

from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._tools.compose.watching.syncing import Edit, sync
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.sources.watch_rules import WatchAction, WatchRule
from sextant._tools.project.sources.watching import take_snapshot, take_whole_snapshot


def test_a_whole_snapshot_leaves_out_only_what_compose_does(tmp_path):
    for name in ("main.py", "main.py~", ".git/HEAD", "node_modules/a.js", "env/pyvenv.cfg", "a/x", "b/x", "b/kept"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    for name in ("empty", "b/empty"):
        (tmp_path / name).mkdir()
    whole = take_whole_snapshot(tmp_path, [DockerIgnore(tmp_path, ["a"]), DockerIgnore(tmp_path, ["b", "!b/*t"])])
    expected = ("main.py", "node_modules/a.js", "env/pyvenv.cfg", "b/kept", "empty")
    assert whole.keys() == {tmp_path / name for name in expected}
    assert take_snapshot(tmp_path).keys() == {tmp_path / name for name in ("main.py", "a/x", "b/x", "b/kept")}


def test_a_file_that_cannot_be_read_holds_no_other_back(tmp_path):
    root = tmp_path / "project"
    root.mkdir()
    (root / "good").write_text("edited")
    (tmp_path / "private").write_text("secret")
    (root / "replaced").symlink_to(tmp_path)  # since the snapshot, in which it was a folder
    sent, warnings = [], []
    engine = SimpleNamespace(
        get=lambda _: {"Config": {"WorkingDir": ""}}, put=lambda _path, _query, stream: sent.append(stream.read())
    )
    project = SimpleNamespace(
        engine=engine, definition=SimpleNamespace(boundary=Boundary(root)), output=SimpleNamespace(warn=warnings.append)
    )
    rule = WatchRule(root, WatchAction.SYNC, "/code")
    edits = [Edit(rule, root / "replaced/private"), Edit(rule, root / "good")]
    sync(project, SimpleNamespace(path="/containers/web", labels={}), edits, None)
    with tarfile.open(fileobj=io.BytesIO(*sent)) as archive:
        assert {member.name: archive.extractfile(member).read() for member in archive} == {"code/good": b"edited"}
    [warning] = warnings
    assert "replaced/private is not synced" in warning
