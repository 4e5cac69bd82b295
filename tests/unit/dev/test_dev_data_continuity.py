"""A container's data keeps its name in the folder, and is not taken for an edit."""

import contextlib
import sqlite3
from unittest.mock import Mock

import pytest

from sextant._cluster.layout import Layout
from sextant._shared.foundation.programs import find_program
from sextant._tools.dev.filesync.syncer import Syncer
from sextant._tools.dev.filesync.transfer import Container
from sextant._tools.dev.pipeline.advice import ignored_data
from sextant._tools.dev.pipeline.pipeline import Pipeline
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.copy_back import CopyBack, databases
from sextant._tools.project.copy_back.declarations import FILE_NAME
from sextant._tools.project.copy_back.ignored import ignored_snapshot
from sextant._tools.project.deploying.target import Target
from sextant._tools.project.sync.planning import plan_files
from tests.unit.dev.test_dev_copy_back import write
from tests.unit.dev.test_dev_file_accounting import app  # noqa: F401 - a fixture

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not find_program("busybox"), reason="busybox is not installed")]


async def test_the_longest_names_are_copied(app):  # noqa: F811
    data = {"n" * length + ".pdf": "data" for length in range(240, 252)} | {"論" * 83 + ".pdf": "data"}
    pages = {f"{'文' * 41}{number}{'文' * 41}.html": number for number in "12"}
    write(app.copy, data | pages)
    assert ((await app.keep()).left_behind, app.archived()) == ([], [])
    assert {name: (app.folder / name).read_text() for name in data} == data
    assert sorted(file.read_text() for file in app.folder.glob("文*.html.from-container")) == ["1", "2"]


@pytest.mark.parametrize(("name", "is_advised"), [("uploads/Icon\r", False), ("server.log", True)])
async def test_only_undeclared_files_get_the_advice_to_declare_them(app, name, is_advised):  # noqa: F811
    write(app.folder, {FILE_NAME: "data: [uploads]"})
    write(app.copy, {name: ""})
    notes = (await app.keep()).notes
    assert (app.archived(), any(FILE_NAME in note for note in notes)) == ([name], is_advised)


async def test_a_database_that_was_once_equal_to_the_folders_replaces_it(app):  # noqa: F811
    with contextlib.closing(sqlite3.connect(app.copy / "a.db")) as server:
        server.executescript("pragma journal_mode=wal; create table notes (text)")
        logs = {"-wal": (app.copy / "a.db-wal").read_bytes()}
        (app.folder / "a.db").write_bytes(databases.recovered((app.copy / "a.db").read_bytes(), logs))
        assert await app.collect() == []
        server.executescript("insert into notes values ('a')")
        assert await app.collect() == ["a.db"]


async def test_a_version_that_was_rolled_back_replaces_nothing(app):  # noqa: F811
    write(app.copy, {"db.sqlite3": "half migrated", "new.csv": ""})
    names, _ = await CopyBack(app.execute, app.sources, app.folder, is_rolled_back=True).collect()
    assert names == ["db.sqlite3.from-container", "new.csv"]


async def test_data_is_neither_compiled_nor_an_edit(tmp_path):
    write(tmp_path, {FILE_NAME: "data: [uploads]", "uploads/a.py": "def (", "copied.py": "def (", "app.py": ""})
    source = Mock(directory=tmp_path, dockerfile=None, watch=(), bind_mounts=())
    artifact = Mock(source=source, destinations=lambda name: [f"/app/{name}"])
    syncer = Syncer(Mock(), print)
    for edits in ([], ["app.py"]):
        files = [tmp_path / name for name in ("copied.py", "uploads/a.py", *edits)]
        plan = plan_files(artifact, files, copied=files[:1])
        syncer.plan_of = Mock(return_value=plan)
        assert await Container(Mock(), artifact, {}, {}).syntax_error(plan) == ""
        assert syncer.has_copied(Mock(), "web") == bool(edits)


def test_data_that_the_build_ignores_is_named(tmp_path):
    write(tmp_path, {"notes.db": "", "a.key": "", "a.key.from-container": ""})
    (warning,) = ignored_data(Mock(directory=tmp_path), [*tmp_path.iterdir(), tmp_path / "deleted.db"], ["a.key"])
    assert warning.endswith("ignores: notes.db")


async def test_ignored_files_go_only_from_a_container_and_only_into_a_local_image(app, tmp_path):  # noqa: F811
    write(app.folder, {".dockerignore": "*.csv", "private.csv": "the user's own"})
    write(app.copy, dict.fromkeys(["a.csv", "linked.csv", "b.pdf"], "new"))
    await app.keep()
    (app.folder / "linked.csv").unlink()
    (app.folder / "linked.csv").symlink_to("private.csv")
    assert list(ignored_snapshot(app.folder)) == [app.folder / "a.csv"]
    artifact = Mock(source=Mock(directory=app.folder))
    for place in ({}, {"registry": "registry.test"}, {"is_local": False}):
        target = Target(Layout(tmp_path), Mock(), "default", **place)
        pipeline = Pipeline(DevOptions(app.folder, "shop"), target, Mock(), Mock(root=tmp_path))
        assert bool(pipeline._builder.ignored_data(artifact)) == (not place)
