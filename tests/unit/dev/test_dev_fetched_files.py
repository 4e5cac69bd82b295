"""Files are set aside by way of an application's interpreter, which here runs on a folder."""

import asyncio
import contextlib
import sqlite3
import subprocess

import pytest

from sextant._shared.foundation.programs import find_program
from sextant._tools.project.copy_back import fetched, interpreters
from sextant._tools.project.copy_back.folder import Folder
from sextant._tools.project.errors import DevError
from tests.support import written_files
from tests.unit.dev.test_dev_copy_back import write

pytestmark = pytest.mark.slow
needs_node_js = pytest.mark.skipif(not find_program("node"), reason="Node.js is not installed")


class Remote:
    def __init__(self, root, interpreter):
        self.app, self.folder = root / "app", root / "folder"
        write(self.app, {"main.py": "of the image"})
        write(self.folder, {".sextant-files.yaml": written_files.DECLARATIONS})
        self.files = interpreters.InterpretedFiles(self.execute, interpreter, str(self.app))
        self.before_read = lambda: None

    async def execute(self, command, data):
        if b'"read"' in data:
            self.before_read()
        return await asyncio.to_thread(subprocess.check_output, command, input=data)

    async def fetch(self):
        await fetched.archive_changed(self.files, ["volume"], self.saved, Folder(self.folder, "."), lambda _: None)
        return [name for name, _ in written_files.set_aside(self.folder)]


@pytest.fixture(params=["PYTHON", pytest.param("NODE", marks=needs_node_js)])
async def remote(tmp_path, request):
    remote = Remote(tmp_path, getattr(interpreters, request.param))
    remote.saved = {name: version.digest for name, version in (await remote.files.listing()).items()}
    return remote


async def test_any_written_file_is_set_aside_and_no_other(remote):
    files = written_files.generate(5, 200) | {"large": written_files.Written("file", b"abc" * 100_000, 0o600)}
    written_files.write_all(remote.app, files)
    write(remote.app, {"volume/a": "outlasts it"})
    assert set(await remote.fetch()) < files.keys()
    assert written_files.lost(remote.folder, files) == []


async def test_a_database_is_taken_only_with_its_log_of_the_same_moment(remote):
    with contextlib.closing(sqlite3.connect(remote.app / "live.db")) as server:
        server.executescript("pragma journal_mode=wal; create table notes (text)")
        remote.before_read = lambda: server.execute("pragma wal_checkpoint").fetchall()
        with pytest.raises(DevError, match=r"still changing.*live\.db"):
            await remote.fetch()
        assert await remote.fetch() == ["live.db", "live.db-wal"]
