"""The OCI hook that connects the network namespace of a ``RUN`` of buildah, with or without root.

    python3 -I -S _slirp_hook.py SETTINGS < STATE

It leaves a process behind until the step ends. That runs slirp4netns, which leads to everything but the machine's
loopback and the ``closed`` ranges, and forwards the ``servers`` from the same addresses in the step. The step reaches
the machine at a ``linked_gateway`` over a link of its own. If the network cannot be made, the hook fails, and so
does the step. The sandbox of build code calls ``connect`` itself.
"""

import contextlib
import ctypes
import json
import os
import select
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from ipaddress import ip_address, ip_network
from pathlib import Path
from typing import Any

_SLIRP_OPTIONS = ("--configure", "--mtu=65520", "--disable-host-loopback", "--netns-type=path")
_ROUTER = "10.0.2.2"
_PIDFD_OPEN = 434  # on every architecture; not every build of Python has os.pidfd_open
_CHUNK = 1 << 16
_READY = "ready"
_LINKED_STEPS = ip_network("169.254.128.0/19")


def _start_slirp(program: str, namespace: str) -> subprocess.Popen[bytes]:
    """Start slirp4netns, which ends with this process, and wait until it has configured the namespace."""
    if not program:
        raise OSError("slirp4netns is not installed")
    ready, reports_ready = os.pipe()
    sees_exit, _held_until_exit = os.pipe()
    command = [program, *_SLIRP_OPTIONS, f"--ready-fd={reports_ready}", f"--exit-fd={sees_exit}", namespace, "tap0"]
    slirp = subprocess.Popen(command, pass_fds=[reports_ready, sees_exit], stderr=subprocess.PIPE)  # noqa: S603
    os.close(reports_ready)
    if not os.read(ready, 1):
        complaints = slirp.communicate()[1].decode(errors="replace").splitlines()
        causes = [line for line in complaints if not line.startswith("WARNING")]
        raise OSError(f"slirp4netns has failed: {causes[0] if causes else f'exit code {slirp.returncode}'}")
    threading.Thread(target=slirp.communicate, daemon=True).start()
    return slirp


def _prepare_namespace(pid: int, settings: dict[str, Any]) -> list[socket.socket]:
    """Move the calling thread into the step's namespace, close its ranges, and return a listener for each server."""
    if not settings["ip"]:
        raise OSError("ip is not installed")
    lines = [f"route replace prohibit {cidr}" for cidr in settings["closed"]]
    lines += [f"route replace {address} via {_ROUTER}" for address in settings["open"]]
    addresses = {address for address, *_ in settings["servers"] if not ip_address(address).is_loopback}
    lines += [f"address replace {address}/32 dev lo" for address in addresses]
    if gateway := settings.get("linked_gateway"):
        lines += _link_to_machine(pid, settings["ip"], gateway)
    with Path(f"/proc/{pid}/ns/net").open("rb") as file:
        os.setns(file, os.CLONE_NEWNET)
    _run_ip(settings["ip"], lines, "the machine's addresses cannot be closed")
    return [socket.create_server((address, port), family=_family(address)) for address, port, *_ in settings["servers"]]


def _link_to_machine(pid: int, program: str, gateway: str) -> list[str]:
    """Make a link that ends with the step's namespace, and return the commands of ``ip`` for the step's side."""
    link, failure = f"vethb{pid}", "host-gateway cannot be linked"
    _run_ip(program, [f"link add {link} up type veth peer name host0 netns {pid}"], failure)
    step = _LINKED_STEPS[socket.if_nametoindex(link) % _LINKED_STEPS.num_addresses]
    _run_ip(program, [f"address add {gateway} peer {step} dev {link} scope link"], failure)
    return ["link set host0 up", f"address add {step}/32 dev host0", f"route replace {gateway} dev host0"]


def _run_ip(program: str, lines: list[str], failure: str) -> None:
    script = "\n".join(lines) + "\n"
    done = subprocess.run([program, "-batch", "-"], input=script, capture_output=True, text=True, check=False)  # noqa: S603
    if done.returncode:
        raise OSError(f"{failure}: {done.stderr.strip()}")


def _family(address: str) -> int:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def _accept(listener: socket.socket, port: int, targets: list[str], source: str) -> None:
    while True:
        client, _ = listener.accept()
        threading.Thread(target=_forward, args=(client, port, targets, source), daemon=True).start()


def _forward(client: socket.socket, port: int, targets: list[str], source: str) -> None:
    """Relay a connection to the first of ``targets`` that accepts it. If none does, the client sees it closed."""
    with client:
        for target in targets:
            own = (source, 0) if source and _family(target) == socket.AF_INET else None
            with contextlib.suppress(OSError), socket.create_connection((target, port), source_address=own) as server:
                answers = threading.Thread(target=_copy, args=(server, client), daemon=True)
                answers.start()
                _copy(client, server)
                answers.join()
                return


def _copy(sender: socket.socket, receiver: socket.socket) -> None:
    with contextlib.suppress(OSError):  # either side has reset the connection
        receiver.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := sender.recv(_CHUNK):
            receiver.sendall(data)
    with contextlib.suppress(OSError):
        receiver.shutdown(socket.SHUT_WR)


def _serve(pid: int, settings: dict[str, Any], report: int) -> None:
    """Connect the step whose first process is ``pid``, write the outcome to ``report``, and wait for the step's end."""
    namespace = f"/proc/{pid}/ns/net"
    with contextlib.ExitStack() as stack:
        try:
            step = ctypes.CDLL(None, use_errno=True).syscall(_PIDFD_OPEN, pid, 0)
            if step < 0:
                raise OSError(f"pidfd_open: {os.strerror(ctypes.get_errno())}")  # noqa: TRY301 - reported like the others
            slirp = _start_slirp(settings["slirp"], namespace)
            stack.callback(slirp.wait)
            stack.callback(slirp.kill)
            with ThreadPoolExecutor(1) as thread:
                listeners = thread.submit(_prepare_namespace, pid, settings).result()
        except OSError as error:
            os.write(report, str(error).encode())
            return
        for listener, (_, *server) in zip(listeners, settings["servers"], strict=True):
            threading.Thread(target=_accept, args=(listener, *server), daemon=True).start()
        os.write(report, _READY.encode())
        os.close(report)
        select.select([step], [], [])


def connect(pid: int, settings: dict[str, Any], *, unshares: bool = False) -> str:
    """Connect the network namespace of the process ``pid`` until that ends. Return why that has failed, or "".

    If the caller ``unshares``, it is that process, and first moves into a new namespace.
    """
    outcome, report = os.pipe()
    may_start, holds_start = os.pipe()
    if not os.fork():
        try:
            null = os.open(os.devnull, os.O_RDWR)
            for stream in range(3):  # the caller's parent waits until the output is closed
                os.dup2(null, stream)
            os.close(holds_start)
            if os.read(may_start, 1):
                _serve(pid, settings, report)
        finally:
            os._exit(0)
    os.close(report)
    if unshares:
        os.unshare(os.CLONE_NEWNET)
    os.write(holds_start, b".")
    os.close(holds_start)
    os.close(may_start)
    with os.fdopen(outcome) as file:
        answer = file.read()
    return "" if answer == _READY else answer or "its helper has ended"


def main(settings_file: str) -> int:
    settings = json.loads(Path(settings_file).read_bytes())
    if problem := connect(json.load(sys.stdin)["pid"], settings):
        Path(settings["problem"]).write_text(problem)
    return 1 if problem else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
