"""A Git repository for tests, served over smart HTTP by ``git http-backend``."""

import base64
import contextlib
import os
import subprocess
import threading
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path


def git(directory, *arguments) -> str:
    identity = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
    command = ["git", "-C", str(directory), *identity, *map(str, arguments)]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout.strip()


@dataclass
class Repository:
    directory: Path
    address: str = ""
    password: str = ""

    @property
    def url(self) -> str:
        return f"http://{self.address}/{self.directory.name}"

    def commit(self, files: dict[str, str]) -> str:
        for name, text in files.items():
            (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / name).write_text(text)
        git(self.directory, "add", ".")
        git(self.directory, "commit", "--allow-empty", "-m", "Change")
        return git(self.directory, "rev-parse", "HEAD")


@contextlib.contextmanager
def serving_git(directory: Path):
    """Yield a new repository in ``directory``. ``/moved`` redirects to it."""
    repository = Repository(directory)
    git(directory.parent, "init", "--initial-branch=main", directory)
    git(directory, "config", "uploadpack.allowFilter", "true")

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            login = base64.b64decode(self.headers.get("authorization", "Basic ")[6:]).decode()
            if self.path.startswith("/moved"):
                self.wfile.write(f"HTTP/1.0 302 Found\r\nLocation: {repository.url}{self.path[6:]}\r\n\r\n".encode())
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
                self.wfile.write(b"HTTP/1.0 200 OK\r\n" + done.stdout)

        do_POST = do_GET  # noqa: N815 - the name that http.server calls

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        repository.address = f"localhost:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        try:
            yield repository
        finally:
            server.shutdown()
