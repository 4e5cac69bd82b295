"""A Git repository for tests, served over smart HTTP by ``git http-backend``."""

import base64
import contextlib
import os
import subprocess
import threading
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from tests.support.peers import peer


def git(directory, *arguments) -> str:
    identity = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
    command = [peer("git"), "-C", str(directory), *identity, *map(str, arguments)]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


@dataclass
class Repository:
    directory: Path
    address: str = ""
    password: str = ""
    moved_to: str = ""
    scheme: str = "http"
    gate: threading.Semaphore | None = None
    """If set, each request waits for it."""
    requests: int = 0

    @property
    def url(self) -> str:
        return f"{self.scheme}://{self.address}/{self.directory.name}"

    def commit(self, files: dict[str, str]) -> str:
        for name, text in files.items():
            (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / name).write_text(text)
        git(self.directory, "add", ".")
        git(self.directory, "commit", "--allow-empty", "-m", "Change")
        return git(self.directory, "rev-parse", "HEAD")


@contextlib.contextmanager
def serving_git(directory: Path, tls=None):
    """Yield a new repository in ``directory``. ``/moved`` redirects to it. ``tls`` is a server's context."""
    repository = Repository(directory)
    git(directory.parent, "init", "--initial-branch=main", directory)
    git(directory, "config", "uploadpack.allowFilter", "true")

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            login = base64.b64decode(self.headers.get("authorization", "Basic ")[6:]).decode()
            repository.requests += 1
            with repository.gate or contextlib.nullcontext():
                location = f"{repository.moved_to or repository.url}{self.path[6:]}"
            if self.path.startswith("/moved"):
                self.wfile.write(f"HTTP/1.0 301 Moved\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n".encode())
            elif login.partition(":")[2] != repository.password:
                self.send_error(401)
            else:
                path, _, query = self.path.partition("?")
                env = {"PATH": os.environ["PATH"], "GIT_PROJECT_ROOT": str(directory.parent), "GIT_HTTP_EXPORT_ALL": ""}
                env |= {"PATH_INFO": path, "QUERY_STRING": query, "REQUEST_METHOD": self.command}
                env |= {"CONTENT_TYPE": self.headers.get("content-type", "")}
                env |= {"GIT_PROTOCOL": self.headers.get("git-protocol", "")}
                body = self.rfile.read(int(self.headers.get("content-length", 0)))
                done = subprocess.run(["git", "http-backend"], input=body, env=env, capture_output=True, check=False)
                length = len(done.stdout.partition(b"\r\n\r\n")[2])
                self.wfile.write(b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n" % length + done.stdout)

        do_POST = do_GET  # noqa: N815 - the name that http.server calls

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        repository.address = f"localhost:{server.server_port}"
        if tls:
            server.socket, repository.scheme = tls.wrap_socket(server.socket, server_side=True), "https"
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        try:
            yield repository
        finally:
            server.shutdown()
