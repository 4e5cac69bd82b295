"""The way of files from a removed container's layer to an archive, here with the native snapshotter."""

import contextlib
import hashlib
import os
import py_compile
import sqlite3
from unittest.mock import Mock

import pytest

from sextant._cluster.layout import Layout
from sextant._systems.containers.runtime.errors import FailedPreconditionError
from sextant._systems.containers.runtime.image.snapshots import Snapshotter
from sextant._systems.containers.runtime.pods import salvage
from sextant._systems.containers.runtime.pods.state import Container, State
from sextant._tools.project.copy_back import archives, salvaged
from tests.support import written_files

SPEC = {"containers": [{"name": "job", "image": "shop:1", "volumeMounts": [{"mountPath": "/app/settings"}]}]}
POD = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "job", "namespace": "other"}, "spec": SPEC}
CONFIG = {
    "metadata": {"name": "job"},
    "labels": {"io.kubernetes.pod.namespace": "other"},
    "image": {"userSpecifiedImage": "shop:1"},
}


class Job:
    def __init__(self, root):
        self.folder = root / "shop"
        self.folder.mkdir()
        self.layout = Layout(root / "data")
        snapshotter = Snapshotter(self.layout.runtime / "snapshots", use_overlay=False)
        layer = snapshotter.new_layer()
        (layer / "fs/app").mkdir()
        (layer / "fs/app/main.py").write_text("of the image")
        snapshotter.commit_layer(layer, "image", "", {"implied": [], "size": 0})
        self.app = snapshotter.prepare("1", "image") / "app"
        while self.app.stat().st_ctime_ns <= (self.app / "../../meta.json").stat().st_mtime_ns:
            self.app.touch()  # until the file system's clock has moved on, as it has when a container starts
        self.container = Container("1", "sandbox", CONFIG, "image", 0)
        self.runtime = salvage.Salvage(self.layout.runtime, snapshotter)
        self.said = []
        self.dev().request([POD], {"shop:1": self.folder})

    def dev(self):
        return salvaged.SalvagedFiles(Mock(), "shop", "default", self.layout, self.said.append)

    async def remove(self):
        self.runtime.take(self.container)
        await self.dev().collect()
        return [name for name, _ in written_files.set_aside(self.folder)]


@pytest.fixture
def job(tmp_path):
    return Job(tmp_path)


@pytest.mark.parametrize("seed", range(3))
async def test_any_written_file_is_set_aside_and_no_other(job, seed):
    (job.folder / ".sextant-files.yaml").write_text(written_files.DECLARATIONS)
    files = written_files.generate(seed)
    written_files.write_all(job.app, files)
    assert set(await job.remove()) < files.keys()
    assert written_files.lost(job.folder, files) == []


async def test_a_cache_that_would_fill_the_archives_is_kept_and_named(job):
    (job.app / ".next").mkdir()
    for name in (".next/client", ".next/server", "upload"):
        (job.app / name).write_bytes(bytes(8 << 20))
    assert len(await job.remove()) == 3
    (warning,) = (line for line in job.said if line.startswith("warning"))
    assert warning.startswith("warning: .next needs 16 of the archives' 1024 MiB: if it is a cache, list it")


async def test_synced_files_mount_points_and_pipes_make_no_archive(job):
    (job.app / "main.py").write_text("synced")
    (job.app / "settings").touch()
    os.mkfifo(job.app / "pipe")
    (lists := job.app.parent / ".sextant/run").mkdir(parents=True)
    (lists / "settled").write_text(f"{hashlib.sha256(b'synced').hexdigest()}  /app/main.py\n")
    assert (await job.remove(), job.said) == ([], [])


@pytest.mark.parametrize(("last_write", "archived"), [("", []), ("insert into notes values (1)", ["a.db", "a.db-wal"])])
async def test_a_copied_database_is_set_aside_only_if_it_has_changed_since(job, last_write, archived):
    with contextlib.closing(sqlite3.connect(job.app / "a.db")) as server:
        server.executescript("pragma journal_mode=wal; create table notes (text)")
        digests = {name: hashlib.sha256((job.app / name).read_bytes()).hexdigest() for name in ("a.db", "a.db-wal")}
        (lists := job.app.parent / ".sextant/run").mkdir(parents=True)
        (lists / "settled").write_text("".join(f"{digest}  /app/{name}\n" for name, digest in digests.items()))
        server.executescript(last_write)
        assert await job.remove() == archived


@pytest.mark.parametrize("knows_module", ["runtime", "folder"])
async def test_only_its_header_makes_a_file_bytecode(job, knows_module):
    sources = job.folder if knows_module == "folder" else job.app
    (sources / "tool.py").touch()
    py_compile.compile(sources / "tool.py", job.app / "__pycache__/tool.cpython-311.pyc")
    (job.app / "__pycache__/tool.cpython-312.pyc").write_text("an upload with such a name")
    assert set(await job.remove()) - {"tool.py"} == {"__pycache__/tool.cpython-312.pyc"}


async def test_a_link_does_not_lead_out_of_the_layer(job, tmp_path):
    job.app.rename(tmp_path / "app")
    (tmp_path / "app/own").write_text("of the host")
    job.app.symlink_to(tmp_path / "app")
    job.app.with_name("srv").symlink_to(tmp_path)
    assert await job.remove() == []
    assert {path.name for path in (tmp_path / "app").iterdir()} == {"main.py", "own"}


@pytest.mark.parametrize("limit", [(archives, "MAX_BYTES"), (salvaged, "MAX_FILE_BYTES")])
async def test_files_over_a_limit_wait_and_hold_up_further_containers(job, monkeypatch, limit):
    (job.app / "report").write_text("large")
    monkeypatch.setattr(*limit, 1)
    monkeypatch.setattr(salvage, "MAX_BYTES", 1)
    assert await job.remove() == []
    assert f"stay in {job.layout.runtime}" in job.said[0]
    with pytest.raises(FailedPreconditionError, match="run 'sextant dev'"):
        job.runtime.require_room(job.container)
    monkeypatch.undo()
    assert await job.remove() == ["report"]


def test_only_requested_layers_are_spared_on_a_full_disk(job):
    state = State(job.layout.runtime)
    state.save(job.container)
    state.save(Container("2", "sandbox", {}, "image", 0))
    assert job.runtime.wanted_layers() == ["1"]
