"""The namespaces that a pod's containers share, and the pause process of a shared pid namespace."""

import contextlib
import ctypes
import fcntl
import os
import signal
import socket
import struct
from typing import Any

MS_BIND = 4096
CLONE_FLAGS = {"uts": 0x04000000, "ipc": 0x08000000, "net": 0x40000000, "pid": 0x20000000, "user": 0x10000000}
PAUSE_USER = 65535
LIBC = ctypes.CDLL(None, use_errno=True)


def make_namespaces(config: dict[str, Any]) -> int:
    """Make the pod's namespaces and pin them to files; returns the pid of the pause process, 0 if none is needed."""
    ours, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
    pid = os.fork()
    if not pid:
        try:
            ours.close()
            _enter_namespaces(config, theirs)
        except BaseException as problem:  # noqa: BLE001 - a forked child must end here and tell why
            theirs.send(f"error {problem}".encode())
        finally:
            os._exit(0)
    theirs.close()
    try:
        if "user" in config["namespaces"]:
            _hear(ours)
            for name, text in config["idMaps"].items():
                _write(f"/proc/{pid}/{name}", text)
            ours.send(b"mapped")
        pause = _hear(ours)
        for name, target in config["namespaces"].items():
            source = f"/proc/{pid}/ns/{'pid_for_children' if name == 'pid' else name}"
            check(LIBC.mount(source.encode(), target.encode(), None, MS_BIND, None), f"pin {name} namespace")
    finally:
        ours.close()
        os.waitpid(pid, 0)
    return pause


def _hear(child: socket.socket) -> int:
    text = child.recv(4096).decode()
    if not text.isdigit():
        raise OSError(text or "the process that makes the namespaces has died")
    return int(text)


def _enter_namespaces(config: dict[str, Any], parent: socket.socket) -> None:
    pins: dict[str, str] = config["namespaces"]
    os.chdir(os.path.dirname(next(iter(pins.values()))))  # noqa: PTH120 - pathlib costs this process memory
    if "user" in pins:  # first: it is to own the others
        check(LIBC.unshare(CLONE_FLAGS["user"]), "unshare user namespace")
        parent.send(b"0")
        parent.recv(16)
        _become(0)
    check(LIBC.unshare(sum(CLONE_FLAGS[name] for name in pins if name != "user")), "unshare")
    if "uts" in pins and config.get("hostname"):
        socket.sethostname(config["hostname"])
    if "net" in pins:
        raise_loopback()
    for key, value in config.get("defaultSysctls", {}).items():
        with contextlib.suppress(OSError):  # an older kernel does without
            _write("/proc/sys/" + key.replace(".", "/"), value)
    for key, value in config.get("sysctls", {}).items():
        _write("/proc/sys/" + key.translate(str.maketrans("./", "/.")), value)
    pause = os.fork() if "pid" in pins else 0
    if "pid" in pins and not pause:
        run_pause()
    parent.send(str(pause).encode())
    parent.recv(16)


def _write(path: str, text: str) -> None:
    with open(path, "wb", buffering=0) as file:  # noqa: PTH123
        file.write(text.encode())


def _become(number: int) -> None:
    os.setgroups([])
    os.setresgid(number, number, number)
    os.setresuid(number, number, number)


def run_pause() -> None:
    """Run the pause process: PID 1 of a shared PID namespace, without files or privileges, reaping until killed."""
    os.closerange(0, 256)  # the starter waits for the end of the pipes it gave the monitor
    for _ in range(3):
        os.open(os.devnull, os.O_RDWR)
    os.chroot(".")
    with contextlib.suppress(OSError):  # a user namespace may lack that user
        _become(PAUSE_USER)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while True:
        signal.pause()


def raise_loopback() -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as control:
        # SIOCSIFFLAGS with IFF_UP
        fcntl.ioctl(control, 0x8914, struct.pack("16sh14x", b"lo", 1))


def check(result: int, what: str) -> None:
    if result != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{what}: {os.strerror(number)}")
