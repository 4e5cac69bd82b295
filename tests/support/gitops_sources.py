"""Trees, charts, Git repositories and a web server for tests of what a GitOps commit refers to."""

import os
import subprocess
import threading
from collections.abc import Iterator, Mapping
from contextlib import aclosing, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from sextant._shared.foundation.formats import yamlio
from sextant._tools.plan.gitops.charts import packed
from sextant._tools.plan.gitops.sources import Sources

VALUES_TEMPLATE = """\
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ .Release.Name }}-{{ .Chart.Name }}}
data: {version: "{{ .Chart.Version }}", values: {{ toJson .Values | quote }}}
"""


class _OfflineSources(Sources):
    async def aclose(self) -> None:
        await self.close()


def offline_sources(folder: Path, mirrors: Mapping[str, str | Path] | None = None) -> aclosing:
    return aclosing(_OfflineSources(folder / "work", mirrors or {}, offline=True))


def _bytes(content: Any) -> bytes:
    if isinstance(content, bytes):
        return content
    return (content if isinstance(content, str) else yamlio.dump(content)).encode()


def write_tree(root: Path, contents: Mapping[str, Any]) -> Path:
    """Write bytes and text as they are, a Path as a link, and anything else as YAML."""
    for name, content in contents.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if isinstance(content, Path):
            path.symlink_to(content)
        else:
            path.write_bytes(_bytes(content))
    return root.resolve()


def config_map(name: str, **data: str) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}


def chart_files(name: str, version: str = "1.0.0", folder: str = "", **metadata: Any) -> dict[str, Any]:
    return {
        f"{folder}Chart.yaml": {"apiVersion": "v2", "name": name, "version": version, **metadata},
        f"{folder}templates/values.yaml": VALUES_TEMPLATE,
    }


def archive(contents: Mapping[str, Any]) -> bytes:
    return packed({name: _bytes(content) for name, content in contents.items()})


def git(root: Path, *arguments: str) -> bytes:
    identity = ["-c", "user.name=test", "-c", "user.email=test@example.test"]
    env = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
    return subprocess.run(["git", *identity, *arguments], cwd=root, env=env, check=True, capture_output=True).stdout


def commit(root: Path, contents: Mapping[str, Any], tag: str = "") -> Path:
    write_tree(root, contents)
    git(root, "init", "--initial-branch=main", "--template=")
    git(root, "add", "--all")
    git(root, "commit", "--message=change")
    if tag:
        git(root, "tag", tag)
    return root


@contextmanager
def web_server(pages: Mapping[str, Any]) -> Iterator[tuple[str, list[tuple[str, str | None]]]]:
    """Yield a loopback URL, and the path and Authorization of each request.

    A page is its content, or a function from the request to the status, the headers and the content.
    """
    seen = []

    class Handler(BaseHTTPRequestHandler):
        def answer(self) -> None:
            seen.append((self.path, self.headers["Authorization"]))
            page = pages.get(self.path.partition("?")[0])
            status, headers, content = page(self) if callable(page) else (200 if page else 404, {}, page)
            self.send_response(status)
            for name, value in {**headers, "Content-Length": len(_bytes(content))}.items():
                self.send_header(name, str(value))
            self.end_headers()
            self.wfile.write(_bytes(content))

        do_GET = do_POST = answer  # noqa: N815 - the names are http.server's

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", seen
        finally:
            server.shutdown()
