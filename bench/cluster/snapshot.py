"""Saving and restoring a default cluster with large CRDs, ten pods and a PostgreSQL of 200 MB.

Needs root and Debian's postgresql, whose programs are mounted into the pod. The cluster has a network namespace of its
own. Each restore follows damage to the rows, the volume, the pods, the CRDs and the image, and is checked.
"""

import contextlib
import json
import statistics
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from bench import Result, Scenario
from bench._machine import CLOCK, scratch
from tests.support.clusters import CHECKOUT, IMAGE, Cluster, network_namespace, until

ROUNDS, WEB_PODS, ROWS = 3, 10, 190_000
CRDS, CRD_FIELDS = 6, 600
"""cert-manager has six CRDs, of about a megabyte together."""
ADDRESS = "10.96.0.52"
CHECKSUM = "select count(*), sum(hashtext(body)) from items"
_START = """
cd /data
[ -d db ] || {{ {bin}/initdb -N -U postgres db && echo 'host all all all trust' >>db/pg_hba.conf; }}
exec {bin}/postgres -D db -h '*' -k /tmp -c max_wal_size=64MB -c min_wal_size=32MB
"""


def scenarios() -> list[Scenario]:
    return [Scenario("restore", "seconds from 'snapshot restore' until eleven pods are ready", restore)]


def _object(api_version: str, kind: str, name: str, spec: dict[str, Any]) -> dict[str, Any]:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, "spec": spec}


def _crd(number: int) -> dict[str, Any]:
    fields = {
        f"field{at}": {"type": "string", "description": f"What field {at} is for. " * 10} for at in range(CRD_FIELDS)
    }
    schema = {"type": "object", "properties": {"spec": {"type": "object", "properties": fields}}}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    names = {"kind": f"Kind{number}", "plural": f"kind{number}s"}
    spec = {"group": "bench.example", "scope": "Namespaced", "names": names, "versions": [version]}
    return _object("apiextensions.k8s.io/v1", "CustomResourceDefinition", f"kind{number}s.bench.example", spec)


def _workload(name: str, container: dict[str, Any], **pod: Any) -> dict[str, Any]:
    pod |= {"containers": [{"name": name, "image": IMAGE, **container}], "terminationGracePeriodSeconds": 0}
    return {
        "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": pod},
    }


def _applications(programs: Path) -> list[dict[str, Any]]:
    shown = [path for path in map(Path, ("/usr", "/lib", "/lib64")) if path.exists()]
    mounts = [{"name": path.name, "mountPath": str(path), "readOnly": True} for path in shown]
    container = {
        "command": ["sh", "-ec", _START.format(bin=programs)],
        "volumeMounts": [*mounts, {"name": "data", "mountPath": "/data"}],
        "readinessProbe": {"exec": {"command": [f"{programs}/pg_isready", "-h", "/tmp"]}, "periodSeconds": 1},
    }
    volumes = [{"name": path.name, "hostPath": {"path": str(path.resolve())}} for path in shown]
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    database = _workload("db", container, volumes=volumes, securityContext={"runAsUser": 65534})
    database["volumeClaimTemplates"] = [{"metadata": {"name": "data"}, "spec": claim}]
    web = {
        "command": ["httpd", "-f", "-p", "8000"],
        "readinessProbe": {"tcpSocket": {"port": 8000}, "periodSeconds": 1},
    }
    return [
        _object("apps/v1", "StatefulSet", "db", database),
        _object("v1", "Service", "db", {"selector": {"app": "db"}, "ports": [{"port": 5432}], "clusterIP": ADDRESS}),
        _object("apps/v1", "Deployment", "web", {"replicas": WEB_PODS, **_workload("web", web)}),
    ]


class _Site:
    """The cluster, with the commands that the scenario runs on it."""

    def __init__(self, cluster: Cluster, programs: Path) -> None:
        self.cluster, self.programs = cluster, programs

    def run(self, *words: str, stdin: str | None = None) -> str:
        environment = {"SEXTANT_DATA_DIR": str(self.cluster.data_dir)}
        done = self.cluster.run([sys.executable, "-m", "sextant", *words], stdin=stdin, timeout=300, env=environment)
        if done.code:
            raise RuntimeError(f"sextant {' '.join(words)}: {done.err}")
        return done.out

    def apply(self, items: list[dict[str, Any]]) -> None:
        self.run("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))

    def sql(self, statement: str) -> str:
        server = f"host={ADDRESS} user=postgres connect_timeout=5"
        return self.cluster.run([f"{self.programs}/psql", server, "-Atc", statement], timeout=200).out.strip()

    def objects(self) -> list[tuple[str, Any]]:
        kinds = "pods,deployments,statefulsets,services,pvc,pv,crds,kind0s"
        items = json.loads(self.run("get", kinds, "-o", "json"))["items"]
        return sorted((item["metadata"]["uid"], item["spec"]) for item in items)

    def count_pods(self, *, only_ready: bool) -> int:
        pods = json.loads(self.run("get", "pods", "-o", "json"))["items"]
        states = ((pod["status"].get("containerStatuses") or [{}])[0] for pod in pods)
        return sum(bool(state.get("ready")) or not only_ready for state in states)

    def wait_ready(self) -> None:
        until(lambda: self.count_pods(only_ready=True) == WEB_PODS + 1, 200, "all pods are ready")
        until(lambda: self.sql("select 1") == "1", 60, "PostgreSQL answers")

    def populate(self) -> None:
        archive = self.cluster.root / "hello.tar"
        subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", archive], check=True, capture_output=True)
        self.run("image", "load", str(archive))
        self.apply([*map(_crd, range(CRDS)), *_applications(self.programs)])
        self.wait_ready()
        self.apply([_object("bench.example/v1", "Kind0", "precious", {"field1": "saved"})])
        self.sql(f"create table items as select repeat(md5(n::text), 32) as body from generate_series(1, {ROWS}) n")
        self.sql("checkpoint")

    def damage(self) -> None:
        if self.sql("drop table items") != "DROP TABLE":
            raise RuntimeError("the table was not dropped")
        self.run(
            "delete", "deployment/web", "statefulset/db", "service/db", "pvc/data-db-0", "crd/kind0s.bench.example"
        )
        until(lambda: not self.count_pods(only_ready=False), 100, "the pods are gone")
        until(lambda: not any(self.cluster.data_dir.glob("node/volumes/*")), 100, "the volume is gone")
        self.run("image", "rm", IMAGE)


@contextlib.contextmanager
def _site() -> Iterator[_Site]:
    if not (found := sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))):
        sys.exit("error: this scenario needs PostgreSQL: apt-get install postgresql")
    with scratch() as directory, network_namespace() as prefix:
        cluster = Cluster(directory, prefix)
        try:
            cluster.start()
            yield _Site(cluster, found[-1].parent)
        finally:
            cluster.stop()


def restore() -> Iterator[Result]:
    with _site() as site:
        site.populate()
        rows, objects = site.sql(CHECKSUM), site.objects()
        if not rows.startswith(f"{ROWS}|"):
            raise RuntimeError(f"the table was not filled: {rows!r}")
        size = int(site.sql("select pg_database_size('postgres')")) / 1e6
        began = CLOCK.monotonic()
        site.run("snapshot", "save", "good")
        label = f"Saving, with a database of {size:.0f} MB"
        yield Result("snapshot.save", CLOCK.monotonic() - began, "s", "the command", label=label)
        commands, totals = [], []
        for _ in range(ROUNDS):
            site.damage()
            began = CLOCK.monotonic()
            site.run("snapshot", "restore", "-y", "good")
            commands.append(CLOCK.monotonic() - began)
            site.wait_ready()
            totals.append(CLOCK.monotonic() - began)
            if (site.sql(CHECKSUM), site.objects()) != (rows, objects):
                raise RuntimeError("the rows or the objects are not as they were saved")
        yield Result("snapshot.restore-command", statistics.median(commands), "s", f"median of {ROUNDS}")
        label = "Restoring, until all pods are ready and SQL is answered"
        how = f"median of {', '.join(f'{total:.1f}' for total in totals)}"
        yield Result("snapshot.restore", statistics.median(totals), "s", how, label=label)
