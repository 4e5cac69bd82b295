"""Children end with their block or their starter on every system. A connection that closes shows a process's end."""

import asyncio
import os
import socket
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from sextant._shared.foundation.children import reaper
from sextant._shared.foundation.children.processes import started
from sextant._shared.foundation.platform.files import is_private
from sextant._shared.foundation.programs import started_program
from tests.support.waits import until

pytestmark = pytest.mark.slow

PYTHON = [sys.executable, "-I", "-S", "-c"]
STARTER = """
import asyncio, os, sys
from sextant._shared.foundation.children.processes import started, temporary_directory
async def main():
    with temporary_directory() as directory:
        print(directory, flush=True)
        async with started(sys.argv[1:], os.environ, directory / "log") as child:
            await child.wait()
asyncio.run(main())
"""


@pytest.fixture
def server():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(100)
        yield listener


def with_grandchild(server):
    grandchild = f"import socket; socket.create_connection({server.getsockname()}).recv(1)"
    return [*PYTHON, "import subprocess, sys; subprocess.run(sys.argv[1:])", *PYTHON, grandchild]


def has_ended(connection):
    connection.settimeout(100)
    with connection, suppress(ConnectionResetError):
        return connection.recv(1) == b""
    return True


async def test_arguments_output_and_exit_codes_arrive(tmp_path):
    words = ["a b", '"&%PATH%\\', ""]
    command = [*PYTHON, "import sys; print(sys.argv[1:]); sys.exit(7)", *words]
    for argv, code in ((command, 7), (["no-such-program"], 127)):
        async with started(argv, os.environ, tmp_path / "out") as child:
            assert await child.wait() == code
    assert (tmp_path / "out").read_text() == f"{words}\nerror: cannot run 'no-such-program': command not found\n"


async def test_a_grandchild_ends_with_the_block(server):
    async with started(with_grandchild(server), os.environ, subprocess.DEVNULL) as child:
        connection, _ = await asyncio.to_thread(server.accept)
    assert has_ended(connection)
    assert child.returncode == 137


async def test_a_grandchild_ends_with_its_group(server):
    async with started_program(*with_grandchild(server), own_group=True):
        connection, _ = await asyncio.to_thread(server.accept)
    assert has_ended(connection)


def test_what_a_replacing_program_starts_lives_on(server):
    """Such as the browser that kubectl's credential plug-in opens."""
    browser = f"import socket; line = socket.create_connection({server.getsockname()}); line.send(line.recv(1))"
    program = [*PYTHON, "import subprocess, sys; subprocess.Popen(sys.argv[1:]); sys.exit(7)", *PYTHON, browser]
    script = (
        "import sys; from sextant._shared.foundation.platform import processes; processes.replace_process(sys.argv[1:])"
    )
    assert subprocess.call([sys.executable, "-c", script, *program]) == 7
    with server.accept()[0] as connection:
        connection.send(b"?")
        assert connection.recv(1) == b"?"


async def test_a_killed_starter_leaves_neither_process_nor_directory(server):
    with subprocess.Popen([sys.executable, "-c", STARTER, *with_grandchild(server)], stdout=-1, text=True) as starter:
        try:
            directory = Path(starter.stdout.readline().strip())
            connection, _ = server.accept()
            assert is_private(directory)
        finally:
            starter.kill()
    assert has_ended(connection)
    await until(lambda: not directory.exists())


def test_on_macos_an_orphan_is_known_by_its_environment(monkeypatch):
    table = f" 11 etcd HOME=/ {reaper._MARK}=1\nrest of a value\n\n 12 sh\n 13 etcd SEXTANT_REAPER_other=1\n"
    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(os, "getpid", lambda: 9)
    monkeypatch.setattr(reaper, "parents", lambda: {10: 9, 11: 1, 12: 11, 13: 1})
    monkeypatch.setattr(subprocess, "run", lambda argv, **_: subprocess.CompletedProcess(argv, 0, table.encode()))
    assert reaper._descendants() == [10, 11, 12]


if sys.platform != "win32":

    def test_the_reaper_ends_quietly_if_it_may_not_kill_its_command():
        script = """if True:
            import json, os, socket, sys
            from sextant._shared.foundation.children import reaper

            def as_under_sudo(*_):
                raise PermissionError

            os.kill = as_under_sudo
            os.dup2(os.pipe()[0], 0)  # the command reads it until this process ends
            ours, theirs = socket.socketpair()
            ours.sendall(json.dumps([["cat"], dict(os.environ), 0, 0]).encode() + b"\\n")
            ours.shutdown(socket.SHUT_WR)
            sys.exit(reaper.main(theirs.fileno()))
        """
        done = subprocess.run([sys.executable, "-W", "ignore", "-c", script], capture_output=True, check=False)
        assert (done.returncode, done.stderr) == (137, b"")


def test_a_failed_start_names_the_missing_file_on_uvloop_too(tmp_path):
    uvloop = pytest.importorskip("uvloop", reason="uvloop is not installed")

    async def start(program, **options):
        async with started_program(program, **options):
            pass

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        with pytest.raises(FileNotFoundError, match="'no-such-ffmpeg'"):
            runner.run(start("no-such-ffmpeg"))
        with pytest.raises(FileNotFoundError, match="no-such-folder"):
            runner.run(start(sys.executable, cwd=tmp_path / "no-such-folder"))


@pytest.mark.skipif(sys.platform == "win32", reason="needs a shell")
async def test_a_program_is_looked_up_before_a_process_is_started(tmp_path):
    script = tmp_path / "bin/tool"
    script.parent.mkdir()
    script.write_text("#!/bin/sh\necho started\n")
    script.chmod(0o755)

    async def start(path, **options):
        async with started_program("tool", env={"PATH": path}, stdout=subprocess.PIPE, **options) as child:
            assert await child.stdout.read() == b"started\n"
            return child._transport.get_extra_info("subprocess").args[0]

    assert await start(f"{tmp_path}:{script.parent}") == str(script)
    assert await start("bin", cwd=tmp_path) == "tool"
