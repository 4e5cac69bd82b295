"""The pod monitor's event loop, which serves requests with one selector and reaps children on SIGCHLD."""

import contextlib
import errno
import fcntl
import json
import os
import selectors
import signal
import socket
import struct
import sys
import termios
import time
from collections.abc import Callable
from typing import Any

from sextant._systems.containers.runtime.monitor import crun as crun_module
from sextant._systems.containers.runtime.monitor.client import Client
from sextant._systems.containers.runtime.monitor.container import Container
from sextant._systems.containers.runtime.monitor.log import STDERR, STDOUT, Log
from sextant._systems.containers.runtime.monitor.process import (
    exit_code,
    has_input,
    listen_for_console,
    read_available,
    read_pid,
    receive_console,
    spawn,
    write_whole,
)

READ_BYTES = 65536
MAX_UNCLAIMED = 1024
STDIN, RESIZE, CLOSE = 0, 4, 255


class Monitor:
    """The pod monitor (shim): an event loop that serves requests with one selector and reaps children on SIGCHLD."""

    def __init__(self, directory: str, pause_pid: int) -> None:
        self.directory = directory
        self.pause_pid = pause_pid
        self.selector = selectors.DefaultSelector()
        self.containers: dict[str, Container] = {}
        self.subscribers: list[Client] = []
        self._lossless: set[Client] = set()
        self.children: dict[int, Callable[[int], None]] = {}
        self.unclaimed: dict[int, int] = {}
        self._jobs = 0
        self.execs: dict[str, int] = {}
        self.is_running = True
        self._wake, wake = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN)
        self.selector.register(self._wake, selectors.EVENT_READ, self._on_wake)
        if pause_pid:
            self.watch_child(pause_pid, self._on_pause_exit)

    def listen(self) -> None:
        os.chdir(self.directory)  # a relative name: socket paths are limited to 107 bytes
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        listener.bind("monitor.sock")
        os.chmod("monitor.sock", 0o600)  # noqa: PTH101 - pathlib costs this process memory
        listener.listen(64)
        os.chdir("/")
        self.selector.register(listener, selectors.EVENT_READ, lambda _: self._accept(listener))

    def run(self) -> None:
        while self.is_running:
            for key, mask in self.selector.select():
                # an earlier event of this round may have closed it
                if self.selector.get_map().get(key.fd) is key:
                    self._handle(key, mask)

    @staticmethod
    def _handle(key: selectors.SelectorKey, mask: int) -> None:
        try:
            key.data(mask)
        except Exception:  # noqa: BLE001 - one broken stream must not end the other containers; kept in monitor.log
            sys.__excepthook__(*sys.exc_info())  # as traceback prints it, without the memory of that module

    def _accept(self, listener: socket.socket) -> None:
        try:
            connection, _ = listener.accept()
        except OSError:
            return
        Client(self, connection)

    def dispatch(self, client: Client, line: bytes) -> None:
        try:
            request = json.loads(line)
            getattr(self, "op_" + request["op"])(client, request)
        except (OSError, ValueError, KeyError, AttributeError, TypeError) as problem:
            client.reply({"error": f"{type(problem).__name__}: {problem}"})

    # --- children -------------------------------------------------------------------------------------------------

    def watch_child(self, pid: int, callback: Callable[[int], None]) -> None:
        """Call ``callback`` with the wait status of ``pid``; at once if it has been reaped already."""
        if pid in self.unclaimed:
            callback(self.unclaimed.pop(pid))
        else:
            self.children[pid] = callback

    def _watch_job(self, pid: int, callback: Callable[[int], None]) -> None:
        """Watch an OCI runtime command that was just spawned. The process that it starts may be reaped before it.

        Statuses from before are dropped: they are of orphans, whose pids the kernel will use again.
        """
        if not self._jobs:
            self.unclaimed.clear()
        self._jobs += 1

        def ended(status: int) -> None:
            self._jobs -= 1
            callback(status)

        self.children[pid] = ended

    def _on_wake(self, _: int) -> None:
        with contextlib.suppress(BlockingIOError):
            os.read(self._wake, 4096)
        while True:
            try:
                pid, status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if not pid:
                return
            callback = self.children.pop(pid, None)
            if callback:
                callback(status)
                continue
            self.unclaimed[pid] = status  # its pid file may not have been read yet
            while len(self.unclaimed) > MAX_UNCLAIMED:
                self.unclaimed.pop(next(iter(self.unclaimed)))

    def _on_pause_exit(self, _: int) -> None:
        self.pause_pid = 0
        self.publish({"event": "pause-exit"})

    # --- requests -------------------------------------------------------------------------------------------------

    def op_list(self, client: Client, _: dict[str, Any]) -> None:
        client.reply(self._listing())

    def op_subscribe(self, client: Client, _: dict[str, Any]) -> None:
        """Handle ``subscribe``: send the client the current container states, then each event as it happens."""
        self.subscribers.append(client)
        client.reply({"event": "state", **self._listing()}, last=False)

    def _listing(self) -> dict[str, Any]:
        described = {key: value.describe() for key, value in self.containers.items()}
        return {"pid": os.getpid(), "pause": self.pause_pid, "containers": described}

    def op_create(self, client: Client, request: dict[str, Any]) -> None:
        container = Container(request)
        console = listen_for_console(request["consoleSocket"]) if container.tty else None
        given, client.fds = client.fds, []  # the daemon then holds the other ends
        stdio, keep = (given, list[int]()) if given else self._open_streams(container, request)
        try:
            job = spawn(request["argv"], stdio)
        except OSError:  # out of process ids or memory: the node tries again
            for fd in [*keep, *([console.detach()] if console else [])]:
                os.close(fd)
            container.log.close()
            raise
        finally:
            for fd in set(stdio):
                os.close(fd)

        def created(status: int) -> None:
            master = receive_console(console) if console else -1
            if status:
                error = b"".join(read_available(fd) for fd in container.outputs)
                for fd in [*keep, *([master] if master >= 0 else [])]:
                    os.close(fd)
                container.log.close()
                client.reply(
                    {"error": error.decode(errors="replace") or "failed", "status": os.waitstatus_to_exitcode(status)}
                )
                return
            container.pid = read_pid(request["pidFile"])
            self.containers[container.id] = container
            if master >= 0:
                os.set_blocking(master, False)
                container.outputs[master] = STDOUT
                container.stdin = master if request.get("stdin") else -1
            for fd in container.outputs:
                self._watch_output(container, fd)
            client.reply({"pid": container.pid})
            self.watch_child(container.pid, lambda status: self._on_exit(container, status))

        self._watch_job(job, created)

    def _open_streams(self, container: Container, request: dict[str, Any]) -> tuple[list[int], list[int]]:
        """Create a container's stdio; return the container's descriptors, then the monitor's."""
        null = os.open(os.devnull, os.O_RDWR | os.O_CLOEXEC)
        if container.tty:
            return [null, null, null], []
        out, err = os.pipe2(os.O_CLOEXEC), os.pipe2(os.O_CLOEXEC)
        container.outputs = {out[0]: STDOUT, err[0]: STDERR}
        keep = [out[0], err[0]]
        for fd in keep if request.get("owner") else ():  # or root in a user namespace could not open /dev/stdout
            os.fchown(fd, *request["owner"])
        theirs = null
        if request.get("stdin"):
            theirs, container.stdin = os.pipe2(os.O_CLOEXEC)
            keep.append(container.stdin)
            os.close(null)
        for fd in keep:
            os.set_blocking(fd, False)
        return [theirs, out[1], err[1]], keep

    def op_exec(self, client: Client, request: dict[str, Any]) -> None:
        """Handle ``exec``: run a process in a container, with the request's file descriptors as its stdio.

        If the request names the file of ``crun``, the command gets a keyring of its own, and runs a sealed copy.
        Replies first with its pid, then with its exit code.
        """
        null = os.open(os.devnull, os.O_RDWR | os.O_CLOEXEC)
        stdio = (client.fds + [null] * 3)[:3]
        key, crun = request["id"], request.get("crun")
        try:
            job = crun_module.spawn_exec(request["argv"], stdio, crun) if crun else spawn(request["argv"], stdio)
        finally:
            for fd in {*client.fds, null}:
                os.close(fd)
            client.fds = []

        def exited(status: int) -> None:
            self.execs.pop(key, None)
            client.reply({"exitCode": exit_code(status)})

        def started(status: int) -> None:
            if status:
                client.reply({"error": "failed", "status": os.waitstatus_to_exitcode(status)})
                return
            pid = read_pid(request["pidFile"])
            self.execs[key] = pid
            client.reply({"pid": pid}, last=False)
            self.watch_child(pid, exited)

        self._watch_job(job, started)

    def op_signal(self, client: Client, request: dict[str, Any]) -> None:
        """Signal a container's init or exec process. The monitor is its parent, so the pid cannot have been reused."""
        container = self.containers.get(request["id"])
        pid = self.execs.get(request["id"], 0)
        if container and container.exit is None:
            pid = container.pid
            container.kill_sent = container.kill_sent or request["signal"] == signal.SIGKILL
        if pid:
            os.kill(pid, request["signal"])
        client.reply({"ok": bool(pid)})

    def op_mark_killed(self, client: Client, request: dict[str, Any]) -> None:
        """Record that the daemon is about to kill the container's cgroup, so it is not reported as an OOM kill."""
        self.containers[request["id"]].kill_sent = True
        client.reply({"ok": True})

    def op_reopen(self, client: Client, request: dict[str, Any]) -> None:
        self.containers[request["id"]].log.reopen()
        client.reply({"ok": True})

    def op_configure(self, client: Client, request: dict[str, Any]) -> None:
        """Set up a created container for Docker's engine, whose clients decide when stdin closes.

        The output also goes to the log ``logPath``, which outlasts the pod. Without that path, nothing is logged.
        """
        container = self.containers[request["id"]]
        container.stdin_once = False
        if request["logPath"]:
            container.log.copy = Log(request["logPath"], *request["logLimits"])
        else:
            container.log.close()
            container.log = Log("")
        client.reply({"ok": True})

    def op_attach(self, client: Client, request: dict[str, Any]) -> None:
        container = self.containers[request["id"]]
        client.attached = container
        container.clients.append(client)
        client.streams = request.get("streams", client.streams)
        client.closes_stdin = request.get("closesStdin", False)
        reply: dict[str, Any] = {"ok": True, "tty": container.tty}
        if request.get("lossless"):
            self._lossless.add(client)
            client.on_backlog = self._apply_backpressure
            reply["time"] = time.time_ns()  # the log has the lines from before
        client.reply(reply, last=False)
        if container.exit is not None and not container.outputs:
            client.finish()
            return
        client.take_frames(container)

    def op_resize(self, client: Client, request: dict[str, Any]) -> None:
        self._resize(self.containers[request["id"]], request["height"], request["width"])
        client.reply({"ok": True})

    def op_forget(self, client: Client, request: dict[str, Any]) -> None:
        container = self.containers.pop(request["id"], None)
        if container:
            for fd in list(container.outputs):
                self._end_output(container, fd)
            self._close_stdin(container)
            container.log.close()
        client.reply({"ok": True})

    def op_shutdown(self, client: Client, _: dict[str, Any]) -> None:
        for attached in list(self._lossless):
            attached.deliver_rest()
        if self.pause_pid:
            os.kill(self.pause_pid, signal.SIGKILL)
        os.unlink(os.path.join(self.directory, "monitor.sock"))  # noqa: PTH108, PTH118
        client.reply({"ok": True})
        self.is_running = False

    # --- streams --------------------------------------------------------------------------------------------------

    def _apply_backpressure(self, client: Client) -> None:
        """Stop reading a container's output while its lossless ``client`` is behind."""
        container = client.attached
        is_behind = bool(client.outbox) and not client.is_closed
        if container is None or is_behind == (client in container.awaited):
            return
        if is_behind:
            container.awaited.add(client)
        else:
            container.awaited.remove(client)
        for fd in container.outputs:
            self._watch_output(container, fd)

    def _watch_output(self, container: Container, fd: int) -> None:
        mask = 0 if container.awaited else selectors.EVENT_READ
        if fd == container.stdin and container.stdin_buffer:  # a terminal is both directions of one descriptor
            mask |= selectors.EVENT_WRITE
        self._unwatch(fd)
        if mask:
            self.selector.register(fd, mask, lambda ready: self._on_ready(container, fd, ready))

    def _unwatch(self, fd: int) -> None:
        if fd in self.selector.get_map():
            self.selector.unregister(fd)

    def _on_output(self, container: Container, fd: int) -> None:
        try:
            data = os.read(fd, READ_BYTES)
        except BlockingIOError:
            return
        except OSError as problem:
            if problem.errno != errno.EIO:  # EIO: the last holder of a terminal has closed it
                raise
            data = b""
        if not data:
            self._end_output(container, fd)
            return
        stream = container.outputs[fd]
        container.log.feed(stream, data)
        for client in list(container.clients):
            client.frame(stream, data)

    def _end_output(self, container: Container, fd: int) -> None:
        container.log.finish(container.outputs.pop(fd))
        self._unwatch(fd)
        if fd == container.stdin:
            container.stdin = -1
        os.close(fd)
        if container.exit is not None and not container.outputs:
            self._release_clients(container)

    def _on_exit(self, container: Container, status: int) -> None:
        for fd in list(container.outputs):
            while fd in container.outputs and has_input(fd):
                self._on_output(container, fd)
        code = exit_code(status)
        container.exit = {
            "exitCode": code,
            "finishedAt": time.time_ns(),
            # one of its processes may have been killed for memory, and the first one have ended because of that
            "oomKilled": container.read_oom_kills() > 0,
        }
        try:
            write_whole(container.exit_file, json.dumps(container.exit).encode())
        except OSError:  # a full disk: the daemon must hear of the end all the same, or nothing frees room
            sys.__excepthook__(*sys.exc_info())
        self._close_stdin(container)
        self.publish({"event": "exit", "id": container.id, **container.exit})
        if not container.outputs:
            self._release_clients(container)

    @staticmethod
    def _release_clients(container: Container) -> None:
        for client in list(container.clients):
            client.finish()

    def on_frame(self, container: Container, stream: int, data: bytes) -> None:
        if stream == STDIN and container.stdin >= 0 and not container.stdin_closing:
            container.stdin_buffer += data
            self._flush_stdin(container)
        elif stream == RESIZE:
            size = json.loads(data)
            self._resize(container, int(size.get("Height", 0)), int(size.get("Width", 0)))
        elif stream == CLOSE and container.stdin_once and not container.tty:
            container.stdin_closing = True
            self._flush_stdin(container)

    @staticmethod
    def _resize(container: Container, height: int, width: int) -> None:
        if container.tty:
            for fd in container.outputs:
                fcntl.ioctl(fd, termios.TIOCSWINSZ, struct.pack("HHHH", height, width, 0, 0))

    def _flush_stdin(self, container: Container) -> None:
        fd = container.stdin
        while fd >= 0 and container.stdin_buffer:
            try:
                written = os.write(fd, container.stdin_buffer)
            except BlockingIOError:
                break
            except OSError:
                self._close_stdin(container)
                return
            container.stdin_buffer = container.stdin_buffer[written:]
        self._watch_stdin(container)
        if container.stdin_closing and not container.stdin_buffer:
            self._close_stdin(container)
        for client in container.clients:
            client.watch()

    def _watch_stdin(self, container: Container) -> None:
        fd, waiting = container.stdin, bool(container.stdin_buffer)
        if fd < 0:
            return
        if fd in container.outputs:
            self._watch_output(container, fd)
        elif waiting and fd not in self.selector.get_map():
            self.selector.register(fd, selectors.EVENT_WRITE, lambda _: self._flush_stdin(container))
        elif not waiting:
            self._unwatch(fd)

    def _on_ready(self, container: Container, fd: int, mask: int) -> None:
        if mask & selectors.EVENT_WRITE:
            self._flush_stdin(container)
        if mask & selectors.EVENT_READ and fd in container.outputs:
            self._on_output(container, fd)

    def _close_stdin(self, container: Container) -> None:
        fd, container.stdin, container.stdin_buffer = container.stdin, -1, b""
        if fd in container.outputs:
            self._watch_output(container, fd)
        elif fd >= 0:
            self._unwatch(fd)
            os.close(fd)
        for client in container.clients:
            client.watch()

    def on_client_closed(self, client: Client) -> None:
        if client in self.subscribers:
            self.subscribers.remove(client)
        if client in self._lossless:
            self._lossless.remove(client)
            self._apply_backpressure(client)
        container = client.attached
        if container and client in container.clients:
            container.clients.remove(client)
            closes_stdin = client.closes_stdin or (container.stdin_once and not container.clients)
            if closes_stdin and container.exit is None:
                container.stdin_closing = True
                self._flush_stdin(container)

    def publish(self, event: dict[str, Any]) -> None:
        for client in list(self.subscribers):
            client.reply(event, last=False)
