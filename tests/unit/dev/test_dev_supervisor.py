"""The supervisor script, run by this machine's BusyBox: a command behaves as without it, and a sync restarts it."""

import contextlib
import os
import shutil
import signal
import socket
import subprocess
from importlib import resources
from pathlib import Path

import pytest

from sextant._shared.foundation.programs import find_program
from sextant._tools.dev.filesync.transfer import pack
from sextant._tools.project.sync.planning import SyncedFile
from sextant._tools.testkit.ports import free_port
from tests.support.clusters import until
from tests.support.privileges import why_unprivileged

pytestmark = pytest.mark.skipif(not find_program("busybox"), reason="busybox is not installed")
IDLE = "exec sleep 600"


class Sandbox:
    def __init__(self, root):
        self.root, self.app = root, root / "my app.sh"
        (root / "run").mkdir()
        (root / "busybox").symlink_to(find_program("busybox"))
        (root / "supervisor.sh").write_bytes(
            (resources.files("sextant._tools.project.sync") / "supervisor.sh").read_bytes()
        )
        self.supervisor = [root / "busybox", "sh", root / "supervisor.sh"]
        self.started = []

    def start(self, *command, prefix=(), **options):
        pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
        # A test run that was started in the background ignores these, and a shell could not trap them.
        signals = ["/usr/bin/env", "--default-signal"]
        words = [*signals, *prefix, *self.supervisor, "init", *command]
        self.started.append(subprocess.Popen(words, text=True, **pipes, **options))
        return self.started[-1]

    def run(self, *command, stdin="", **options):
        process = self.start(*command, **options)
        return (*process.communicate(stdin, timeout=60), process.returncode)

    def start_app(self, script):
        self.app.write_text(script)
        return self.start("sh", self.app)

    def apply(self, files):
        archive = pack({str(path): file for path, file in files.items()})
        command = [*self.supervisor, "apply", str(len(archive))]
        done = subprocess.run(command, input=archive, capture_output=True, timeout=60, check=False)
        return done.returncode, (done.stdout + done.stderr).decode().splitlines()

    def edit(self, script, *, restarts=True):
        return self.apply({self.app: SyncedFile(script.encode(), restarts=restarts)})


@pytest.fixture
def sandbox(tmp_path):
    sandbox = Sandbox(tmp_path)
    yield sandbox
    for process in sandbox.started:
        if process.poll() is None:
            process.terminate()
        with contextlib.suppress(ValueError):  # it has been read already
            process.communicate(timeout=60)


def test_arguments_input_output_and_the_exit_code_are_the_commands(sandbox):
    script = 'read line; printf "%s|" "$line" "$@"; echo complaint >&2; exit 7'
    assert sandbox.run("sh", "-c", script, "-", "a b", "", "*", stdin="typed\n") == ("typed|a b||*|", "complaint\n", 7)


def test_a_port_of_localhost_is_relayed_for_each_connection(sandbox):
    with socket.create_server(("127.0.0.1", 0)) as service:
        port = free_port()
        relays = f"{port}:127.0.0.1:{service.getsockname()[1]}"
        process = sandbox.start("sh", "-c", f"echo; {IDLE}", env={**os.environ, "SEXTANT_LOCALHOST": relays})
        try:
            process.stdout.readline()
            for _ in range(2):
                with socket.socket() as client:
                    until(lambda: client.connect_ex(("127.0.0.1", port)) == 0)
                    client.sendall(b"?")
                    with service.accept()[0] as peer:
                        peer.sendall(peer.recv(1) + b"!")
                    assert client.makefile("rb").read() == b"?!"
        finally:  # in a container they end with process 1
            for file in Path("/proc").glob("[0-9]*/cmdline"):
                with contextlib.suppress(OSError):
                    if file.read_bytes().startswith(bytes(sandbox.root / "busybox") + b"\0nc\0"):
                        os.kill(int(file.parent.name), signal.SIGKILL)


@pytest.mark.slow
def test_a_program_on_the_loopback_is_reached_at_the_pods_address_also_after_a_sync(sandbox):
    port = free_port()
    serve = f"exec {sandbox.root}/busybox nc -ll -p {port} 127.0.0.1 -e {sandbox.root}/busybox echo"
    sandbox.app.write_text(f"{serve} one")
    sandbox.start("sh", sandbox.app, env={**os.environ, "SEXTANT_PORT": str(port), "SEXTANT_POD_IP": "127.0.0.2"})

    def answer():
        with contextlib.suppress(ConnectionError), socket.create_connection(("127.0.0.2", port)) as client:
            return client.recv(10)

    until(lambda: answer() == b"one\n")
    sandbox.edit(f"{serve} two")
    until(lambda: answer() == b"two\n")


def test_the_environment_is_passed_on_whole(sandbox):
    environment = {"PATH": os.environ["PATH"], "spring.profile": "a\nb", "data-1": "", "state": " x ", "IFS": "/"}
    out, _, _ = sandbox.run("env", "-0", env=environment)
    assert dict(entry.split("=", 1) for entry in out.split("\0")[:-1]) == environment


def test_the_images_program_is_run_and_not_an_applet_of_that_name(sandbox):
    (sandbox.root / "httpd").write_text("#!/bin/sh\necho own")
    (sandbox.root / "httpd").chmod(0o755)
    assert sandbox.run("httpd", "--help", env={"PATH": f"/nowhere:{sandbox.root}"}) == ("own\n", "", 0)


def test_a_missing_program_is_named(sandbox):
    assert sandbox.run("no-such") == ("", 'exec: "no-such": executable file not found in $PATH\n', 127)


def test_no_signal_is_ignored_and_no_descriptor_is_inherited(sandbox):
    out, _, _ = sandbox.run("sh", "-c", "grep SigIgn /proc/self/status; ls /proc/$$/fd; true")
    _, ignored, *descriptors = out.split()
    assert int(ignored, 16) & 0x7FFFFFFF == 0  # the C library keeps some of the higher ones for itself
    assert descriptors == ["0", "1", "2"]


@pytest.mark.parametrize("name", ["TERM", "INT", "QUIT", "HUP", "USR1", "USR2", "WINCH", "ABRT"])
def test_a_signal_reaches_the_command(sandbox, name):
    process = sandbox.start_app(f"trap 'echo got; exit 5' {name}; echo up; while :; do sleep 0.02; done")
    assert process.stdout.readline() == "up\n"
    process.send_signal(signal.Signals[f"SIG{name}"])
    assert (*process.communicate(timeout=60), process.returncode) == ("got\n", "", 5)


def test_death_by_a_signal_is_reported_as_a_runtime_would(sandbox):
    assert sandbox.run("sh", "-c", "kill -KILL $$") == ("", "", 137)


def test_the_command_runs_although_nothing_can_be_written(sandbox):
    (sandbox.root / "run").rmdir()
    assert sandbox.run("sh", "-c", "echo up; exit 3") == ("up\n", "", 3)


def test_orphans_are_reaped(sandbox):
    namespace = ["unshare", "--pid", "--fork", "--mount-proc"]
    if subprocess.run([*namespace, "true"], capture_output=True, check=False).returncode:
        pytest.skip(why_unprivileged())
    script = "orphan=$(sleep 0.01 >/dev/null & echo $!); while [ -e /proc/$orphan ]; do sleep 0.01; done; exit 4"
    assert sandbox.run("sh", "-c", script, prefix=namespace) == ("", "", 4)


@pytest.mark.slow
def test_a_sync_restarts_the_whole_process_group(sandbox):
    process = sandbox.start_app("(trap '' TERM; sh -c 'echo $PPID'; exec sleep 600) & wait")
    stubborn = Path("/proc", process.stdout.readline().strip(), "cmdline")
    assert sandbox.edit(f"echo two; {IDLE}") == (0, ["changed 0", "restarted"])
    assert process.stdout.readline() == "two\n"
    until(lambda: not stubborn.exists() or not stubborn.read_text())
    assert sandbox.edit(f"echo two; {IDLE}") == (0, [])
    assert sandbox.edit(f"echo three; {IDLE}", restarts=False) == (0, ["changed 0"])
    process.terminate()
    assert (*process.communicate(timeout=60), process.returncode) == ("", "", 143)


@pytest.mark.slow
def test_a_version_that_exits_at_once_is_rolled_back(sandbox):
    process, added = sandbox.start_app(f"echo one; {IDLE}"), sandbox.root / "new/file"
    assert process.stdout.readline() == "one\n"
    sandbox.apply({sandbox.app: SyncedFile(b"exit 3", restarts=True), added: SyncedFile(b"")})
    assert process.stderr.readline() == "the new version exited with code 3: the previous one runs again\n"
    assert process.stdout.readline() == "one\n"
    assert not added.exists()


def test_files_are_created_overwritten_in_place_and_deleted(sandbox):
    root = sandbox.root / "app"
    (root / "__pycache__").mkdir(parents=True)
    for name in ("a.py", "gone", "__pycache__/a.cpython-313.pyc", "__pycache__/ab.cpython-313.pyc"):
        (root / name).write_text("old")
    inode, odd = (root / "a.py").stat().st_ino, root / "-ü $(x)/\\ '* "
    files = {root / "a.py": SyncedFile(b"new"), root / "gone": SyncedFile(None), root / "never": SyncedFile(None)}
    files[odd] = SyncedFile(bytes(range(256)), is_executable=True)
    assert sandbox.apply(files) == (0, ["changed 0", "changed 1", "changed 3"])
    assert ((root / "a.py").read_text(), (root / "a.py").stat().st_ino) == ("new", inode)
    assert (odd.read_bytes(), odd.stat().st_mode & 0o777) == (bytes(range(256)), 0o755)
    assert not (root / "gone").exists()
    assert [file.name for file in (root / "__pycache__").iterdir()] == ["ab.cpython-313.pyc"]


def test_a_running_binary_is_replaced(sandbox):
    program = Path(shutil.copy(find_program("cat"), sandbox.root))
    process = sandbox.start(program, "-u")
    print("up", file=process.stdin, flush=True)
    assert process.stdout.readline() == "up\n"
    assert sandbox.apply({program: SyncedFile(b"new", restarts=False)}) == (0, ["changed 0"])
    assert (program.read_text(), os.access(program, os.X_OK)) == ("new", True)


def test_a_file_that_cannot_be_written_fails_the_sync(sandbox):
    sandbox.app.write_text("")
    code, lines = sandbox.apply({sandbox.app / "below": SyncedFile(b"", restarts=True)})
    assert code != 0
    assert str(sandbox.app) in lines[0]


@pytest.mark.parametrize("size", [1, 65536, 300_000, 320_000])  # the last archive is five times 64 KiB
def test_an_archive_of_any_size_is_installed_although_the_input_stays_open(sandbox, size):
    content = os.urandom(size)
    archive = pack({str(sandbox.app): SyncedFile(content)})
    command = [*sandbox.supervisor, "apply", str(len(archive))]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as process:
        process.stdin.write(archive)
        process.stdin.flush()
        assert process.wait(60) == 0
    assert sandbox.app.read_bytes() == content
