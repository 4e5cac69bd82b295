"""The monitor's loop, turned by hand, when a disk is full or a container does not read."""

import contextlib
import errno
import json
import os
import shutil
import signal
import socket
import sys
from collections.abc import Iterator
from ipaddress import IPv4Network
from pathlib import Path
from unittest.mock import Mock

import pytest

from sextant._systems.containers.runtime.monitor.client import STDIN_BUFFER_BYTES, Client
from sextant._systems.containers.runtime.monitor.container import Container
from sextant._systems.containers.runtime.monitor.crun import _KEYCTL_CALLS
from sextant._systems.containers.runtime.monitor.loop import STDIN, Monitor
from sextant._systems.containers.runtime.monitor.namespaces import LIBC
from sextant._systems.containers.runtime.net.ipam import AddressPool

Connected = tuple[Monitor, Client, socket.socket]


@pytest.fixture
def connected(tmp_path: Path) -> Iterator[Connected]:
    with contextlib.ExitStack() as stack:
        with pytest.MonkeyPatch.context() as patch:  # the signals of this process are pytest's
            patch.setattr(signal, "signal", lambda *_: None)
            patch.setattr(signal, "set_wakeup_fd", lambda fd, **_: stack.callback(os.close, fd))
            monitor = Monitor(str(tmp_path), 0)
        stack.callback(os.close, monitor._wake)
        stack.enter_context(monitor.selector)
        near, far = map(stack.enter_context, socket.socketpair())
        far.setblocking(False)
        yield monitor, Client(monitor, near), far


def test_an_exit_is_told_though_it_cannot_be_written_down(connected: Connected, tmp_path: Path) -> None:
    monitor, client, far = connected
    monitor.subscribers.append(client)
    monitor._on_exit(Container({"id": "a", "exitFile": str(tmp_path / "absent" / "exit")}), 3 << 8)
    assert json.loads(far.recv(4096))["exitCode"] == 3


@pytest.mark.parametrize("then", ["reads", "closes"])
def test_the_loop_rests_while_a_container_does_not_read_its_input(connected: Connected, then: str) -> None:
    monitor, client, far = connected
    container = monitor.containers["a"] = Container({"id": "a", "exitFile": ""})
    theirs, container.stdin = os.pipe2(os.O_NONBLOCK)
    with os.fdopen(theirs, "rb", buffering=0) as pipe:
        monitor.op_attach(client, {"id": "a"})
        while len(container.stdin_buffer) <= STDIN_BUFFER_BYTES:
            monitor.on_frame(container, STDIN, bytes(4096))
        far.send(b"more")
        assert monitor.selector.select(0) == []
        (pipe.read if then == "reads" else pipe.close)()
        while ready := monitor.selector.select(0):
            monitor._handle(*ready[0])
        assert client.inbox == b"more"
        monitor.op_forget(client, {"id": "a"})


@pytest.mark.parametrize("operation", ["create", "exec"])
def test_a_command_that_cannot_be_spawned_leaks_no_descriptor(connected: Connected, tmp_path: Path, operation) -> None:
    monitor, client, _ = connected
    request = {
        "id": "a",
        "exitFile": "",
        "logPath": str(tmp_path / "log"),
        "stdin": True,
        "argv": ["/absent"],
    }
    before = set(Path("/proc/self/fd").iterdir())
    with pytest.raises(FileNotFoundError):
        getattr(monitor, f"op_{operation}")(client, request)
    assert set(Path("/proc/self/fd").iterdir()) <= before


def test_a_reused_pid_does_not_get_the_status_of_an_orphan(connected: Connected, monkeypatch) -> None:
    monitor, client, far = connected
    monitor.unclaimed[4242] = 1 << 8
    monkeypatch.setattr("sextant._systems.containers.runtime.monitor.loop.spawn", lambda *_: 4242)
    monitor.op_exec(client, {"id": "probe", "argv": ["runc"]})
    assert (list(monitor.children), monitor.unclaimed) == ([4242], {})
    with pytest.raises(BlockingIOError):
        far.recv(4096)


def output_of_exec(connected: Connected, argv: list[str], **fields) -> str:
    monitor, client, _ = connected
    reader, writer = os.pipe()
    client.fds = [os.open(os.devnull, os.O_RDONLY), writer]
    monitor.op_exec(client, {"id": "probe", "argv": argv, **fields})
    with os.fdopen(reader) as output:
        text = output.read()
    os.waitpid(monitor.children.popitem()[0], 0)
    return text


def test_each_exec_of_crun_has_its_own_sealed_copy(connected: Connected, tmp_path: Path) -> None:
    """A shell stands in for crun. It takes the right to execute from its own file, and tries to write to it."""
    crun = shutil.copy("/bin/sh", str(tmp_path / "crun"))
    script = "readlink /proc/$$/exe; chmod 600 /proc/$$/exe; echo more >>/proc/$$/exe || echo sealed"
    for _ in range(2):
        assert output_of_exec(connected, [crun, "-c", script], crun=crun) == "/memfd:crun (deleted)\nsealed\n"


def test_a_wrapper_script_of_crun_runs_from_its_file(connected: Connected, tmp_path: Path) -> None:
    crun = tmp_path / "crun"
    crun.write_text('#!/bin/sh\necho "$0"\n')
    crun.chmod(0o755)
    assert output_of_exec(connected, [str(crun)], crun=str(crun)) == f"{crun}\n"


def test_an_exec_of_crun_does_not_get_the_monitors_keyring(connected: Connected) -> None:
    get_id, session, create = 0, -3, 1
    call = (_KEYCTL_CALLS[os.uname().machine], get_id, session, create)
    argv = [sys.executable, "-S", "-c", f"import ctypes; print(ctypes.CDLL(None).syscall{call})"]
    own = LIBC.syscall(*call)
    assert int(output_of_exec(connected, argv)) == own
    assert int(output_of_exec(connected, argv, crun="/absent/crun")) != own


def test_a_full_disk_uses_up_no_address(tmp_path: Path) -> None:
    pool = AddressPool(tmp_path, IPv4Network("10.0.0.0/30"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "write", Mock(side_effect=OSError(errno.ENOSPC, "No space left")))
        with pytest.raises(OSError, match="No space"):
            pool.allocate("first")
    assert str(pool.allocate("second")) == "10.0.0.2"
