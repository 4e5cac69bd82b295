"""The projects of the ``dev`` benchmarks: one small HTTP service per language, for ``sextant dev`` and for Tilt."""

import json
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

GREETING = "Hello from"
BASE = "sextant.local/base:1"
_PYTHON = f"""\
from http.server import BaseHTTPRequestHandler, HTTPServer

class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"{GREETING} Python")

HTTPServer(("", 8000), Handler).serve_forever()
"""
_NODE = f'require("http").createServer((_, response) => response.end("{GREETING} Node")).listen(8000);\n'
_GO = f"""\
package main

import "net/http"

func main() {{
	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {{ w.Write([]byte("{GREETING} Go")) }})
	panic(http.ListenAndServe(":8000", nil))
}}
"""
_GO_BUILD = "CGO_ENABLED=0 go build -buildvcs=false -ldflags='-s -w'"
_GO_DOCKERFILE = f"""\
FROM {BASE} AS build
WORKDIR /src
COPY go.mod main.go ./
RUN --mount=type=cache,target=/cache GOCACHE=/cache {_GO_BUILD} -o /server .
FROM scratch
COPY --from=build /server /app/server
CMD ["/app/server"]
"""
_MANIFESTS = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      terminationGracePeriodSeconds: 2
      containers:
        - {name: app, image: shop, readinessProbe: {tcpSocket: {port: 8000}, periodSeconds: 1, failureThreshold: 10}}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {type: LoadBalancer, selector: {app: shop}, ports: [{port: PORT, targetPort: 8000}]}
"""
# Tilt's restart_process extension needs GitHub and Docker. This loop stands in for it, and adds no delay.
_RESTARTING = ["sh", "-c", 'while :; do "$@" & echo $! >/tmp/pid; wait; done', "-"]


@dataclass(frozen=True, slots=True)
class Project:
    """A service whose answer is a string in the file ``source``. ``host`` names the programs of its base image."""

    source: str
    text: str
    command: list[str]
    host: dict[str, list[str]] = field(default_factory=dict)
    reloads: bool = False

    @property
    def is_go(self) -> bool:
        return self.source.endswith(".go")

    def base_recipe(self) -> str:
        recipe: dict[str, object] = {"host": self.host}
        if self.is_go:
            root = Path(subprocess.check_output(["go", "env", "GOROOT"], text=True).strip())
            names = [name for name in ("VERSION", "go.env", "bin", "lib", "pkg", "src") if (root / name).exists()]
            exclude = ["testdata", "*_test.go", "cmd"]
            recipe["files"] = [{"from": str(root / name), "to": f"/go/{name}", "exclude": exclude} for name in names]
            recipe["env"] = {"PATH": "/go/bin:/usr/bin", "GOROOT": "/go", "GOPATH": "/root/go"}
        return json.dumps(recipe)

    def write(self, folder: Path, port: int) -> None:
        files = {self.source: self.text, "k8s.yaml": _MANIFESTS.replace("PORT", str(port))}
        files["Dockerfile"] = _GO_DOCKERFILE if self.is_go else _dockerfile(self.source, self.command)
        folder.mkdir(parents=True)
        for name, text in (files | ({"go.mod": "module shop\n\ngo 1.21\n"} if self.is_go else {})).items():
            (folder / name).write_text(text)

    def add_files(self, folder: Path, count: int) -> None:
        """Add modules, a hundred to a package, and let the image have the whole folder."""
        for number in range(count):
            module = folder / f"packages/part{number // 100}/module{number}.py"
            module.parent.mkdir(parents=True, exist_ok=True)
            module.write_text(f"NUMBER = {number}\n")
        (folder / "Dockerfile").write_text(_dockerfile(".", self.command))

    def add_tiltfile(self, folder: Path) -> None:
        """Set up live update. Go is compiled on the host and its binary is synced, as in Tilt's own example."""
        synced = "server" if self.is_go else self.source
        steps = [f"sync('{synced}', '/app/{synced}')", "run('kill $(cat /tmp/pid)')"]
        if self.reloads:  # Tilt replaces the file, after which "node --watch" of Node 20 no longer sees it
            steps = [f"sync('{synced}', '/tmp/{synced}')", f"run('cat /tmp/{synced} >/app/{synced}')"]
        build = f"{sys.executable} -m sextant image build --load -t $EXPECTED_REF ."
        lines = [
            "allow_k8s_contexts(k8s_context())",
            "docker_prune_settings(disable=True)",
            "k8s_yaml('k8s.yaml')",
            f"custom_build('shop', {build!r}, ['{synced}'], skips_local_docker=True, disable_push=True,",
            f"    live_update=[{', '.join(steps)}])",
        ]
        if self.is_go:
            lines.append(f"local_resource('compile', {f'{_GO_BUILD} -o server .'!r}, deps=['main.go'])")
            lines.append("k8s_resource('shop', resource_deps=['compile'])")
        (folder / "Tiltfile").write_text("\n".join(lines))
        (folder / "Dockerfile").write_text(_dockerfile(synced, [*([] if self.reloads else _RESTARTING), *self.command]))


def _dockerfile(file: str, command: list[str]) -> str:
    return f"FROM {BASE}\nWORKDIR /app\nCMD {json.dumps(command)}\nCOPY {file} ./\n"


_WITH_NODE = {"programs": ["busybox", "node"]}
PROJECTS = {
    "python": Project("app.py", _PYTHON, ["python3", "app.py"], {"programs": ["busybox"], "python": []}),
    "node": Project("app.js", _NODE, ["node", "app.js"], _WITH_NODE),
    "node-watch": Project("app.js", _NODE, ["node", "--watch", "app.js"], _WITH_NODE, reloads=True),
    "go": Project("main.go", _GO, ["/app/server"], {"programs": ["busybox"]}),
}
