"""A cluster with a registry, a Git server and an upstream of dependencies: the way from a push to staging."""

import contextlib
import json
import shutil
import sys
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.foundation.formats import yamlio
from tests.support.clusters import Cluster, Result, network_namespace, until
from tests.support.egress import allow_list
from tests.support.git_servers import git

UPSTREAM_PORT, GIT_ADDRESS = 8700, "127.0.0.1:9418"


@dataclass
class Delivery:
    cluster: Cluster
    namespace: str = "default"
    """That of the runs."""

    def sextant(self, *arguments, stdin=None, timeout=900) -> Result:
        command, env = (
            [sys.executable, "-m", "sextant", *map(str, arguments)],
            {"GOMODCACHE": str(self.cluster.root / "go")},
        )
        env["SEXTANT_DATA_DIR"] = str(self.cluster.data_dir)
        return self.cluster.run(command, stdin=stdin, timeout=timeout, env=env)

    def publish(self, checkout: Path) -> None:
        """Mirror a checkout on the Git server, and make that its origin."""
        mirror = self.cluster.root / "git" / checkout.name
        shutil.rmtree(mirror, ignore_errors=True)
        git(checkout, "clone", "--bare", ".", mirror)
        git(checkout, "config", "remote.origin.url", f"git://{GIT_ADDRESS}/{checkout.name}")
        git(checkout, "config", "remote.origin.pushurl", mirror)

    def runs(self) -> set[str]:
        return set(self.sextant("-n", self.namespace, "get", "pipelineruns", "-o", "name").lines)

    def push(self, checkout: Path, files=None) -> str:
        for name, text in (files or {}).items():
            (checkout / name).write_text(text)
        git(checkout, "add", "--all")
        git(checkout, "commit", "--allow-empty", "-m", "Change")
        git(checkout, "push", "origin", "HEAD")
        return git(checkout, "rev-parse", "HEAD")

    def push_and_follow(self, checkout: Path, files=None) -> Result:
        before = self.runs()
        self.push(checkout, files)
        (run,) = until(lambda: self.runs() - before, 180, "a run starts")
        return self.sextant("-n", self.namespace, "pipeline", "logs", run, timeout=3000)


@contextlib.contextmanager
def delivering(root: Path, upstream: Path, **registry):
    """Start all that, in a network of its own. ``upstream`` is served as files; ``registry`` holds settings."""
    for name in ("data", "git"):
        (root / name).mkdir(mode=0o700, parents=True, exist_ok=True)
    (root / "data/registry.yaml").write_text(yamlio.dump(registry))
    daemon = [f"{git(root, '--exec-path')}/git-daemon", "--listen=127.0.0.1", "--export-all", f"--base-path={root}/git"]
    serve = "import http.server as h, os, sys; os.chdir(sys.argv[1]); sys.stderr = open(os.devnull, 'w'); "
    serve += f"h.ThreadingHTTPServer(('127.0.0.1', {UPSTREAM_PORT}), h.SimpleHTTPRequestHandler).serve_forever()"
    with network_namespace() as prefix:
        delivery = Delivery(cluster := Cluster(root, prefix))
        with cluster.running(daemon), cluster.running([sys.executable, "-c", serve, str(upstream)]):
            try:
                started = cluster.sextant("up", "--detach", "--only", "node,registry,pipelines", timeout=600)
                assert started.code == 0, started.err + cluster.logs()
                assert delivery.sextant("apply", "-f", "-", stdin=json.dumps(allow_list(GIT_ADDRESS))).code == 0
                yield delivery
            finally:
                cluster.sextant("down", timeout=300)
