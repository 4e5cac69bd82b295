"""A kubelet's log directory, the ``pod_logs`` receiver, the explorer and an API server, in one process."""

import contextlib
from datetime import UTC, datetime
from itertools import count

import orjson

from sextant._cluster.bundled.telemetry_route import TelemetryRoute
from sextant._shared.foundation.clock import SystemClock
from sextant._shared.kube.client.stored_telemetry import search
from sextant._shared.wire.http.client import HttpClient
from sextant._systems.collector.component import Signal
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.testkit.telemetry_data import exporter, receiver
from tests.support.telemetry import started

_TICKS = count()

PYTHON = """\
Traceback (most recent call last):
  File "/app/db.py", line 7, in query
    cursor.execute(sql)
psycopg.errors.UndefinedTable: relation "songs" does not exist
LINE 1: SELECT * FROM songs
                      ^

The above exception was the direct cause of the following exception:

Traceback (most recent call last):
  File "/app/main.py", line 12, in songs
    return query()
           ^^^^^^^
app.StorageFailure: no songs"""


def stamp(age=5.0):
    """Return the runtime's timestamp of ``age`` seconds ago. No two are equal."""
    time = datetime.fromtimestamp(SystemClock().now() - age, UTC)
    return f"{time:%Y-%m-%dT%H:%M:%S.%f}{next(_TICKS) % 1000:03d}Z"


def cri_lines(text, stream="stdout", age=5.0):
    head = stamp(age)
    return "".join(f"{head} {stream} F {line}\n" for line in text.split("\n")).encode()


class Site:
    """``write`` plays the runtime, ``collect`` polls once, and ``ask`` searches as the administrator."""

    def __init__(self, directory, cluster, explorer):
        self.directory, self.cluster, self.explorer = directory, cluster, explorer
        self.admin = cluster.client()
        self.receiver = None

    def file(self, pod, namespace="default", container="app", name="0.log", uid=""):
        path = self.directory / "pods" / f"{namespace}_{pod}_{uid or pod + '-uid'}" / container / name
        path.parent.mkdir(parents=True, exist_ok=True)
        return path

    def write(self, pod, text, stream="stdout", age=5.0, **place):
        with self.file(pod, **place).open("ab") as file:
            file.write(cri_lines(text, stream, age))

    @contextlib.asynccontextmanager
    async def receiving(self, kubeconfig=None, next_=None, **more):
        config = {
            "auth_type": "kubeConfig",
            "kube_config_path": str(kubeconfig or self.cluster.kubeconfig),
            "directory": str(self.directory / "positions"),
            "log_directories": [str(self.directory / "pods")],
            "local_nodes": ["here"],
            "poll_interval": "1h",
        }
        stage = receiver("pod_logs", orjson.dumps(config | more).decode(), {Signal.LOGS: next_ or self.explorer})
        async with started(stage) as self.receiver:
            await stage._listing.wait_synced()
            yield

    async def collect(self):
        if self.receiver is not None and not self.receiver._is_ending:
            await self.receiver.poll()
            return
        async with self.receiving():
            await self.receiver.poll()

    async def ask(self, name, /, **parameters):
        return await search(self.admin, name, **parameters)

    async def bodies(self, query="", **parameters):
        records = (await self.ask("logs", query=query, **{"limit": 1000, **parameters}))["logs"]
        return [record["body"] for record in reversed(records)]

    async def ask_openly(self, target):
        client = HttpClient(f"http://127.0.0.1:{self.explorer.http.address[1]}")
        try:
            return await client.request("GET", target)
        finally:
            await client.close()

    async def reader(self, user, *namespaces):
        """Return the client of a user who may get pods/log in ``namespaces``, and nothing else."""
        group = "rbac.authorization.k8s.io"
        rule = {"verbs": ["get"], "apiGroups": [""], "resources": ["pods/log"]}
        binding = {"roleRef": {"apiGroup": group, "kind": "Role", "name": user}}
        binding["subjects"] = [{"apiGroup": group, "kind": "User", "name": user}]
        for namespace in namespaces:
            for kind, fields in (("Role", {"rules": [rule]}), ("RoleBinding", binding)):
                document = {"apiVersion": f"{group}/v1", "kind": kind, "metadata": {"name": user}, **fields}
                await self.admin.call("POST", f"/apis/{group}/v1/namespaces/{namespace}/{kind.lower()}s", (), document)
        return self.cluster.client(user, ("system:authenticated",))


@contextlib.asynccontextmanager
async def site(directory, store=None, **options):
    socket = directory / "explorer.sock"
    config = {"directory": str(store or directory / "store"), "endpoint": "127.0.0.1:0", "private_socket": str(socket)}
    async with (
        Cluster(ClusterOptions(controllers=(), scheduler=False, listen=True)) as cluster,
        started(exporter("explorer", orjson.dumps(config | options).decode())) as explorer,
    ):
        server = cluster.api.server
        TelemetryRoute(server, socket).install()
        server.chain.wrap(server.routes.middlewares)
        yield Site(directory, cluster, explorer)
