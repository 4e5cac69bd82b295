"""The platform layer keeps the same promises on every system, so these tests run on each."""

import asyncio
import errno
import os
import signal
import socket
import sys
from contextlib import closing
from pathlib import Path

import pytest

from sextant._shared.foundation.files.atomic import LockFile, LockHeldError, make_dir, write_atomic
from sextant._shared.foundation.files.trees import remove_tree
from sextant._shared.foundation.platform import files, folders, launchers, loop, signals, sockets, terminals
from sextant._shared.foundation.platform.windows import commands
from sextant._shared.kube.client import kubeconfig
from sextant._systems.etcd.disk.segment import OpenFile

BINARY = b"a\nb\r\n\x1a\0c"


def test_files_are_private_and_binary(tmp_path):
    make_dir(tmp_path / "a b/ü")
    write_atomic(tmp_path / "key", b"old")
    write_atomic(tmp_path / "key", BINARY)
    assert (tmp_path / "key").read_bytes() == BINARY
    assert files.is_private(tmp_path / "key")
    assert files.is_private(tmp_path / "a b/ü")
    assert not files.is_private(tmp_path.parents[-1])
    with pytest.raises(FileExistsError):
        files.create(tmp_path / "key", 0o600)


@pytest.mark.parametrize(("flag", "expected"), [(os.O_APPEND, b"oldn"), (os.O_TRUNC, b"n"), (0, b"nld")])
def test_flags_apply_to_an_existing_file(flag, expected, tmp_path):
    (tmp_path / "file").write_bytes(b"old")
    with os.fdopen(files.open_private(tmp_path / "file", os.O_WRONLY | os.O_CREAT | flag), "wb") as file:
        file.write(b"n")
    assert (tmp_path / "file").read_bytes() == expected


def test_a_lock_excludes_and_names_its_holder(tmp_path):
    with LockFile(tmp_path / "lock", locks_folder=True), pytest.raises(LockHeldError, match=f"pid {os.getpid()}"):
        LockFile(tmp_path / "lock").acquire()
    with LockFile(tmp_path / "lock") as again:
        assert again.is_held


def test_a_reader_keeps_a_file_that_is_replaced(tmp_path):
    old, new = (OpenFile(tmp_path / name, os.O_RDWR | os.O_CREAT) for name in ("1.log", "1.new"))
    files.pwritev(old.descriptor, [b"..", BINARY], 0)
    files.pwrite(new.descriptor, b"new", 0)
    files.replace_open(tmp_path / "1.new", tmp_path / "1.log")
    assert files.pread(old.descriptor, 99, 2) == BINARY
    del old, new
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == {"1.log": b"new"}


def test_an_interrupted_replacement_leaves_the_old_file_or_the_new(tmp_path):
    for name, content in {"1.log.0123abcd.replaced": "old", "2.log.0123abcd.replaced": "old", "2.log": "new"}.items():
        (tmp_path / name).write_text(content)
    files.recover_replaced(tmp_path)
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"1.log": "old", "2.log": "new"}


def test_a_tree_is_removed_with_its_read_only_files(tmp_path):
    make_dir(tmp_path / "top/inner")
    (tmp_path / "top/inner/file").touch(0o400)
    remove_tree(tmp_path / "top")
    with pytest.raises(FileNotFoundError):
        remove_tree(tmp_path / "top")


@pytest.mark.parametrize("has_add_reader", sorted({False, loop.HAS_ADD_READER}))
async def test_a_cancelled_wait_loses_no_connection(has_add_reader, monkeypatch):
    monkeypatch.setattr(loop, "HAS_ADD_READER", has_add_reader)
    with socket.create_server(("127.0.0.1", 0)) as server:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(loop.readable(server), 0.01)
        with socket.create_connection(server.getsockname()) as client:
            await loop.readable(server)
            with closing(sockets.for_transport(server.accept()[0])) as accepted:
                assert accepted.getpeername() == client.getsockname()


def test_rebinding_takes_no_port_from_a_listener():
    with socket.socket() as first, socket.socket() as second:
        sockets.allow_rebinding(first)
        sockets.allow_rebinding(second)
        first.bind(("127.0.0.1", 0))
        first.listen()
        with pytest.raises(OSError, match=str(errno.EADDRINUSE)):
            second.bind(first.getsockname())


async def test_a_signal_reaches_the_loop():
    received = asyncio.Queue()
    before = signal.getsignal(signal.SIGTERM)
    signals.add_handler(signal.SIGTERM, received.put_nowait, "stop")
    try:
        signal.raise_signal(signal.SIGTERM)
        assert await received.get() == "stop"
    finally:
        signals.remove_handler(signal.SIGTERM)
        signal.signal(signal.SIGTERM, before)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_files_that_powershell_wrote_are_read(encoding, tmp_path):
    contents = {
        "first": "clusters:\r\n- {name: ü, cluster: {server: 'https://127.0.0.1'}}\r\n",
        "second": "users:\r\n- {name: me, user: {tokenFile: token}}\r\n",
    }
    for name, content in contents.items():
        (tmp_path / name).write_bytes(f"\ufeff{content}".encode(encoding))
    (tmp_path / "token").write_bytes("secret\r\n".encode("utf-8-sig"))
    paths = kubeconfig.default_paths({"KUBECONFIG": f"{tmp_path / 'first'}{os.pathsep}{tmp_path / 'second'}"})
    assert kubeconfig.load(paths).client_config(cluster="ü", user="me").current_token() == "secret"


def test_the_windows_home_is_kubectls(tmp_path):
    home, profile, share = (tmp_path / name for name in ("home", "profile", "share"))
    environ = {"HOME": str(home), "USERPROFILE": str(profile), "HOMEDRIVE": str(tmp_path), "HOMEPATH": "/share"}
    assert folders.windows_kube_home(environ) == home
    for folder in (profile, share):
        make_dir(folder / ".kube")
    assert folders.windows_kube_home(environ) == profile
    for folder in (profile, share):
        (folder / ".kube/config").touch()
    assert folders.windows_kube_home(environ) == share


def test_a_windows_program_in_the_current_directory_needs_a_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "helm.exe").touch()
    assert commands.find("helm", ["", "."]) is None
    assert commands.find("./helm", []) == commands.find("helm", [f'"{tmp_path}"']) == str(tmp_path / "helm.exe")


@pytest.mark.parametrize("argument", ["a&b", "a | b", "%PATH%", "!x!", 'a"b', "a\nb", "a>b", "^", "a)"])
def test_a_batch_file_gets_no_argument_that_cmd_would_interpret(argument, tmp_path):
    for name in ("npm.cmd", "go.exe"):
        (tmp_path / name).touch()
    path = [str(tmp_path)]
    assert commands.resolve(["go", argument], path)[1:] == [argument]
    assert commands.resolve(["npm", "Files (x86)"], path) == [str(tmp_path / "npm.cmd"), "Files (x86)"]
    with pytest.raises(OSError, match=r"would interpret .* in argument 1"):
        commands.resolve(["npm", argument], path)


def test_the_null_device_is_no_terminal():
    with Path(os.devnull).open("rb") as null:
        assert not terminals.is_terminal(null.fileno())


@pytest.mark.parametrize(
    ("words", "line"),
    [
        (["sextant", "--replay=crash:1", "--", r".\bin\suite.exe"], r"sextant --replay=crash:1 -- .\bin\suite.exe"),
        ([r"C:\My Tools\sextant.exe", ""], r"& 'C:\My Tools\sextant.exe' ''"),
        (["go", "-run", "A|B", "$x y", "@a", "-test.v"], "go -run 'A|B' '$x y' '@a' '-test.v'"),
        (["echo", "it's", "it\u2019s"], "echo 'it''s' 'it\u2019\u2019s'"),
    ],
)
def test_a_command_to_paste_on_windows_is_for_powershell(words, line, monkeypatch):
    monkeypatch.setattr(sys, "platform", "win32")
    assert launchers.shell_line(words) == line


if sys.platform == "win32":

    def test_nothing_is_written_to_a_drive_without_access_control(tmp_path, monkeypatch):
        monkeypatch.setattr(files.acl, "_trustees", lambda _descriptor: set())
        with pytest.raises(PermissionError, match="NTFS"):
            write_atomic(tmp_path / "key", b"secret")
        with pytest.raises(PermissionError, match="NTFS"):
            make_dir(tmp_path / "keys")
        assert not list(tmp_path.iterdir())

else:

    def test_a_socket_is_bound_in_a_deep_folder_without_proc(tmp_path, monkeypatch):
        from sextant._shared.foundation.unix_sockets import short_address

        path = tmp_path / ("deep" * 30) / "socket"
        path.parent.mkdir()
        monkeypatch.setattr(sys, "platform", "darwin")
        with sockets.unix_socket() as server, short_address(path) as address:
            server.bind(address)
        assert path.is_socket()
        assert not os.path.lexists(address)

    @pytest.mark.parametrize(("hard", "connections"), [(-1, 10240 - 256), (4096, 4096 - 256), (256, 128)])
    def test_a_server_raises_the_256_open_files_of_macos(hard, connections, monkeypatch):
        import resource

        from sextant._shared.wire.limits import Limits

        limits = {resource.RLIMIT_NOFILE: (256, resource.RLIM_INFINITY if hard < 0 else hard)}
        monkeypatch.setattr(sys, "platform", "darwin")
        monkeypatch.setattr(resource, "getrlimit", limits.get)
        monkeypatch.setattr(resource, "setrlimit", limits.__setitem__)
        assert Limits().max_connections() == connections
