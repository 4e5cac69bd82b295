"""The ``etcd`` that envtest starts. It serves only ``/health``, and lends its data directory to the API server.

The API server embeds its store there, so that ``settle`` sees the writes and watch events in flight.
"""

import argparse
import sys
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer
from urllib.parse import urlsplit

_MAX_LINE_BYTES = 65536
_HEALTHY = b'HTTP/1.0 200 OK\r\n\r\n{"health":"true"}'
_NOT_SERVED = (
    b"HTTP/1.0 501 Not Implemented\r\n\r\nunder 'sextant test --envtest' the store is embedded in the API server\n"
)


class _Health(StreamRequestHandler):
    """Answers without ``http.server``, whose import would double the start that every suite waits for."""

    def handle(self) -> None:
        request_line = self.rfile.readline(_MAX_LINE_BYTES)
        while self.rfile.readline(_MAX_LINE_BYTES).strip():  # closing with unread headers would reset the connection
            pass
        self.wfile.write(_HEALTHY if request_line.startswith(b"GET /health ") else _NOT_SERVED)


class _Server(ThreadingTCPServer):
    allow_reuse_address = sys.platform != "win32"  # there it would take a port that is in use
    daemon_threads = True
    timeout = 0.5


def main(directory: Path, arguments: list[str]) -> None:
    """Serve until a signal ends the process or the session's ``directory`` is gone."""
    parser = argparse.ArgumentParser(prog="etcd", allow_abbrev=False)
    parser.add_argument("--listen-client-urls", dest="url", type=lambda urls: urls.partition(",")[0], required=True)
    parser.add_argument("--data-dir", type=Path, required=True)
    flags, _ = parser.parse_known_args(arguments)
    url = urlsplit(flags.url)
    with _Server((url.hostname, url.port), _Health) as server:
        flags.data_dir.mkdir(parents=True, exist_ok=True)
        (directory / "stores" / f"{url.port}.path").write_bytes(bytes(flags.data_dir.absolute()))
        while directory.exists():
            server.handle_request()


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2:])
