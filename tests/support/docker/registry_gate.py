"""A server in front of a test host's registry, which prints each request's target.

It asks for the login ``me:open``, unless it is called as a proxy. It never delivers a layer of the repository
``stuck``, which otherwise is a copy of ``alpine``.
"""

import base64
import threading
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

PORT = 5001
LOGIN = base64.b64encode(b"me:open").decode()
_CONFIG_BYTES = 10_000


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        print(self.path, flush=True)  # noqa: T201 - the test reads it
        if self.path.startswith("/") and self.headers["Authorization"] != f"Basic {LOGIN}":
            self.answer(401, {"WWW-Authenticate": 'Basic realm="gate"', "Content-Length": "0"}, b"")
            return
        path = urlsplit(self.path).path
        registry = HTTPConnection("127.0.0.1", 5000)
        registry.request(self.command, path.replace("/stuck/", "/alpine/"), headers={"Accept": self.accepted()})
        reply = registry.getresponse()
        body = reply.read()
        if "/stuck/blobs/" in path and len(body) > _CONFIG_BYTES:
            print("holding a layer", flush=True)  # noqa: T201 - the test reads it
            threading.Event().wait()
        self.answer(reply.status, dict(reply.getheaders()), body)

    do_HEAD = do_GET  # noqa: N815 - the base class looks for this name

    def accepted(self):
        return ", ".join(self.headers.get_all("Accept") or ["*/*"])

    def answer(self, status, headers, body):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    server = ThreadingHTTPServer(("", PORT), Handler)
    print("ready", flush=True)  # noqa: T201 - the test waits for it
    server.serve_forever()
