"""PostgreSQL and SQLite that write to claims without a break, and checks of their restored files.

The programs are this machine's own, mounted into the pods.
"""

import contextlib
import json
import sqlite3
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from tests.support.clusters import CHECKOUT, IMAGE, Cluster, until

POSTGRES = next((path.parent for path in Path("/usr/lib/postgresql").glob("*/bin/pg_amcheck")), None)
PYTHON = Path("/usr/bin/python3")
NOBODY = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]
# Few buffers and frequent checkpoints, so that a copy that is not of one moment is corrupt.
_POSTGRES = """
export PATH={programs}:$PATH PGHOST=/tmp PGUSER=postgres PGDATA=/postgres/db
initdb -N -k -U postgres --wal-segsize=1
pg_ctl start -t 300 -o "-h '' -k /tmp -c shared_buffers=2MB -c max_wal_size={wal}MB -c min_wal_size=2MB"
pgbench -i -q -s {scale}
touch /postgres/filled
pgbench -n -c 2 -R 60 -T 100000
"""
# Each number goes into two databases on one volume, and then through a mapping into a file on another.
_SQLITE = """
import itertools, mmap, sqlite3, time
databases = [sqlite3.connect(f"/sqlite/{name}.db") for name in ("wal", "mmap")]
for database, pragma in zip(databases, ("journal_mode = wal", "mmap_size = 1000000000")):
    database.executescript(f"pragma {pragma}; pragma wal_autocheckpoint = 20; pragma synchronous = off;"
        "create table rows (number integer primary key, body blob unique)")
file = open("/counter/committed", "w+b")
file.truncate(8)
counter = memoryview(mmap.mmap(file.fileno(), 8)).cast("Q")
for number in itertools.count(1):
    for database in databases:
        with database:
            database.execute("insert into rows values (?, randomblob(200))", (number,))
    counter[0] = number
    time.sleep(0.005)
"""
_BALANCES = """
select (select sum(abalance) from pgbench_accounts), (select sum(tbalance) from pgbench_tellers),
    (select sum(bbalance) from pgbench_branches), (select sum(delta) from pgbench_history)
"""
_TRANSACTIONS = "select count(*) from pgbench_history"


def pod_with_claims(name: str, commands: list[list[str]], *claims: str) -> list[dict[str, Any]]:
    """Return a pod with a container for each command, and its claims, which it mounts at their names."""
    shown = [path for path in map(Path, ("/usr", "/lib", "/lib64")) if path.exists()]
    volumes: list[Any] = [{"name": path.name, "hostPath": {"path": str(path.resolve())}} for path in shown]
    volumes += [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in claims]
    mounts = [{"name": one["name"], "mountPath": f"/{one['name']}", "readOnly": "hostPath" in one} for one in volumes]
    containers = [
        {"name": f"c{number}", "image": IMAGE, "command": command, "volumeMounts": mounts}
        for number, command in enumerate(commands)
    ]
    pod = {"containers": containers, "volumes": volumes, "securityContext": {"runAsUser": 65534}}
    request = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "4Gi"}}}
    objects = [("Pod", name, {**pod, "restartPolicy": "Never", "terminationGracePeriodSeconds": 0})]
    objects += [("PersistentVolumeClaim", claim, request) for claim in claims]
    return [{"apiVersion": "v1", "kind": kind, "metadata": {"name": one}, "spec": spec} for kind, one, spec in objects]


def postgres_command(scale: int = 1, wal_megabytes: int = 4) -> list[str]:
    return ["sh", "-ec", _POSTGRES.format(programs=POSTGRES, scale=scale, wal=wal_megabytes)]


def sextant(cluster: Cluster, *words: object, stdin: str | None = None) -> str:
    """Run a command that must succeed, and call no volume inconsistent."""
    command = [sys.executable, "-m", "sextant", *map(str, words)]
    done = cluster.run(command, stdin=stdin, timeout=200, env={"SEXTANT_DATA_DIR": str(cluster.data_dir)})
    assert (done.code, "may not fit" in done.err) == (0, False), done.err
    return done.out


def deploy(cluster: Cluster, objects: list[dict[str, Any]]) -> None:
    """Apply objects, among them the pod ``postgres``, and wait until that has filled its tables."""
    image = cluster.root / "hello.tar"
    subprocess.run([sys.executable, CHECKOUT / "examples/01-hello/build", image], check=True, capture_output=True)
    sextant(cluster, "image", "load", image)
    sextant(cluster, "apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
    try:
        until(lambda: in_volumes(cluster.data_dir, "filled"), 200, "PostgreSQL has its tables")
    except AssertionError as error:
        error.add_note(cluster.logs())
        raise


def start_writers(cluster: Cluster, node: str) -> None:
    postgres = pod_with_claims("postgres", [postgres_command()], "postgres")
    sqlite = pod_with_claims("sqlite", [[str(PYTHON), "-c", _SQLITE]], "sqlite", "counter")
    for pod in (postgres[0], sqlite[0]):
        pod["spec"]["nodeSelector"] = {"kubernetes.io/hostname": node}
    deploy(cluster, [*postgres, *sqlite])
    until(lambda: in_volumes(cluster.data_dir, "committed"), 100, "SQLite writes")


def in_volumes(root: Path, name: str) -> list[Path]:
    return [*root.glob(f"node/volumes/*/{name}"), *root.glob(f"nodes/*/node/volumes/*/{name}")]


def committed_to_sqlite(root: Path) -> int:
    return int.from_bytes(in_volumes(root, "committed")[0].read_bytes(), sys.byteorder)


def committed_to_postgres(cluster: Cluster) -> int:
    psql = [f"{POSTGRES}/psql", "-h", "/tmp", "-U", "postgres", "-Atc", _TRANSACTIONS]
    return int(sextant(cluster, "exec", "postgres", "--", *psql))


def check_sqlite(root: Path, committed: int) -> None:
    counted = committed_to_sqlite(root)
    assert counted >= committed
    for name in ("wal.db", "mmap.db"):
        with contextlib.closing(sqlite3.connect(in_volumes(root, name)[0])) as database:
            assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
            rows, last = database.execute("select count(*), max(number) from rows").fetchone()
        assert rows == last
        assert last - counted in (0, 1), "the pod's two volumes are not of one moment"


def check_postgres(root: Path, committed: int) -> int:
    """Move the database out of ``root``, let it recover, check it, and return the number of its transactions."""

    def run(program: str, *words: str) -> str:
        environment = ["env", f"PGHOST={place}", "PGUSER=postgres", f"PGDATA={place}/db"]
        command = [*NOBODY, *environment, f"{POSTGRES}/{program}", *words]
        done = subprocess.run(command, cwd=place, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{done.stdout}{done.stderr}{Path(place, 'log').read_text()}"
        return done.stdout.strip()

    with tempfile.TemporaryDirectory() as place:
        subprocess.run(["mv", in_volumes(root, "db")[0], place], check=True)
        subprocess.run(["chown", "-R", "65534:65534", place], check=True)
        Path(place, "db/postmaster.pid").unlink()  # its number is that of another PID namespace
        run("pg_ctl", "start", "-l", "log", "-o", f"-h '' -k {place} -F")
        try:
            run("pg_amcheck", "--install-missing", "--heapallindexed", "--parent-check", "postgres")
            saved = int(run("psql", "-Atc", _TRANSACTIONS))
            assert saved >= committed
            assert len(set(run("psql", "-Atc", _BALANCES).split("|"))) == 1
            assert run("psql", "-Atc", "select count(*) from pgbench_accounts") == "100000"
        finally:
            run("pg_ctl", "stop", "-m", "immediate")
    return saved
