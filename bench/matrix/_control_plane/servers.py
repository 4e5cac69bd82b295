"""Two control planes, each of the same processes with the same flags, and how a row is measured on them.

A row is a function that prepares one control plane and returns its step. A step sends requests one after the other,
and returns what must be equal on both sides.
"""

import asyncio
import contextlib
import re
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

import orjson

from bench._machine import CLOCK, scratch
from bench._peers import program
from bench.matrix._control_plane.objects import shaped
from bench.matrix._outputs import compared, difference
from bench.matrix._runner import Cost, Group, Measure, Outcome, settled, timed
from bench.matrix._shapes import Shape
from bench.prometheus._servers import PEERS, Processes
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.lifecycle import StandaloneHost
from sextant._shared.kube.apimachinery.gvk import parse_api_version
from sextant._shared.kube.client import kubeconfig
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.kinds.kinds import catalog
from sextant._shared.wire.http.accept import TCPListener
from sextant._shared.wire.http.messages import ClientResponse, Request, Response, Transport
from sextant._shared.wire.http.server import HttpServer
from sextant._shared.wire.tls import ServerTLS
from sextant._systems.kubernetes.apiserver.handlers.patch import MERGE_PATCH
from sextant._systems.kubernetes.apiserver.pki.cluster import ClusterPKI
from sextant._tools.testkit.kube_apiserver import SEXTANT, Commands, started
from sextant._tools.testkit.ports import free_port

ETCD = PEERS / "etcd/etcd"
APISERVER, CONTROLLER_MANAGER = (
    PEERS / "control-plane" / name for name in ("kube-apiserver", "kube-controller-manager")
)
BESIDE = (program("Kubernetes", str(APISERVER)), program("etcd", str(ETCD)))
COMMANDS = (SEXTANT, Commands([str(APISERVER)], [str(ETCD)]))
_MANAGERS = ((sys.executable, "-m", "sextant", "run", "kube-controller-manager"), (str(CONTROLLER_MANAGER),))
_FLAGS = ("--service-cluster-ip-range=10.0.0.0/16", "--authorization-mode=Node,RBAC")
_REPLACED = ("service-cluster-ip-range", "authorization-mode", "disable-admission-plugins")
_WARM_UP, _AT_ONCE = 3, 16
_STARTED_SECONDS = 2.0
_ASSIGNED = re.compile(
    r"(.*-)?uid|resourceVersion|time|\w+Time|\w+Timestamp|timeAdded|clusterIPs?|nodePort|continue|token|.*/credential-id"
)
_ASSIGNED_PART = re.compile(r'(?<=kube-api-access-)\w{5}|(?<=^k:\{"uid":")[^"]*')
"""The suffix of a token's volume, and an owner's UID in managed fields."""

Step = Callable[[int], Awaitable[Any]]
Pairs = Sequence[tuple[str, str]]


class RefusedError(Exception):
    def __init__(self, request: str, reply: ClientResponse) -> None:
        super().__init__(f"{request} got {reply.status}: {reply.body[:400]!r}")
        self.status = reply.status


@dataclass(slots=True)
class Plane:
    """One control plane. ``namespace`` is the current row's own, and ``owner`` refers to it."""

    transport: Transport
    directory: Path
    processes: Processes
    namespace: str = ""
    owner: JSONObject = field(default_factory=dict)
    shape: Shape = Shape()  # noqa: RUF009 - immutable
    shared: set[object] = field(default_factory=set)
    cleanup: contextlib.AsyncExitStack = field(default_factory=contextlib.AsyncExitStack)

    async def raw(self, method: str, path: str, body: bytes = b"", headers: Pairs = ()) -> ClientResponse:
        reply = await self.transport.request(method, path, headers=headers, body=body)
        if reply.status >= 300:
            raise RefusedError(f"{method} {path}", reply)
        return reply

    async def send(self, method: str, path: str, body: object = None, content_type: str = "application/json") -> Any:
        headers = [("content-type", content_type)]
        return orjson.loads((await self.raw(method, path, b"" if body is None else orjson.dumps(body), headers)).body)

    def collection(self, obj: JSONObject) -> str:
        """Return the path of an object's kind. A custom resource is namespaced, and its plural is regular."""
        resource = catalog().by_gvk(*parse_api_version(obj["apiVersion"]), obj["kind"])
        root = f"/apis/{obj['apiVersion']}" if "/" in obj["apiVersion"] else "/api/v1"
        if resource is None or resource.namespaced:
            root += f"/namespaces/{obj.get('metadata', {}).get('namespace', self.namespace)}"
        return f"{root}/{resource.plural if resource else obj['kind'].lower() + 's'}"

    def path(self, obj: JSONObject) -> str:
        return f"{self.collection(obj)}/{obj['metadata']['name']}"

    def count(self, usual: int) -> int:
        """Return how many objects stand for ``usual`` ones in the row's shape. One stays one."""
        return self.shape.count(usual) if usual > 1 else usual

    def shaped(self, obj: JSONObject) -> JSONObject:
        return shaped(obj, self.shape, self.owner)

    async def post(self, obj: JSONObject, query: str = "") -> Any:
        """Send an object to its collection, in the row's shape."""
        return await self.send("POST", self.collection(obj) + query, self.shaped(obj))

    async def create(self, obj: JSONObject) -> Any:
        """Create an object, and then write its status if it has one."""
        created = await self.post(obj)
        if "status" in obj:
            return await self.merge(obj, {"status": obj["status"]}, "/status")
        return created

    async def merge(self, obj: JSONObject, patch: JSONObject, subresource: str = "") -> Any:
        return await self.send("PATCH", self.path(obj) + subresource, patch, MERGE_PATCH)

    async def remove(self, obj: JSONObject) -> None:
        try:
            left = await self.send("DELETE", f"{self.path(obj)}?gracePeriodSeconds=0")
            if left.get("metadata", {}).get("finalizers") and obj["kind"] != "CustomResourceDefinition":
                await self.merge(obj, {"metadata": {"finalizers": None}})
        except RefusedError as error:
            if error.status != 404:
                raise

    async def given(self, *objects: JSONObject) -> None:
        """Create objects that last as long as the row."""
        self.cleanup.push_async_callback(each, self.remove, objects)
        await each(self.create, objects)

    async def once(self, prepare: Callable[[Plane], Awaitable[None]]) -> None:
        """Prepare something that all later rows of the group share."""
        if prepare not in self.shared:
            self.shared.add(prepare)
            await prepare(self)

    async def until(self, path: str, is_reached: Callable[[list[JSONObject]], object]) -> list[JSONObject]:
        """Watch a collection until its objects are in a state."""
        objects: dict[str, JSONObject] = {}
        query = "watch=1&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan"
        is_whole = False
        async with self.watching(f"{path}{'&' if '?' in path else '?'}{query}") as events:
            async for event in events:
                if event["type"] == "BOOKMARK":
                    is_whole = True
                elif event["type"] == "DELETED":
                    del objects[event["object"]["metadata"]["uid"]]
                else:
                    objects[event["object"]["metadata"]["uid"]] = event["object"]
                if is_whole and is_reached(list(objects.values())):
                    return list(objects.values())
        raise RuntimeError(f"the watch of {path} has ended")

    @contextlib.asynccontextmanager
    async def watching(self, target: str) -> AsyncIterator[AsyncIterator[JSONObject]]:
        async def events() -> AsyncIterator[JSONObject]:
            rest = b""
            while piece := await stream.read():
                *lines, rest = (rest + piece).split(b"\n")
                for line in lines:
                    yield orjson.loads(line)

        stream = await self.transport.stream("GET", target)
        async with contextlib.AsyncExitStack() as stack:
            stack.push_async_callback(stream.close)
            if stream.status != 200:
                raise RuntimeError(f"{target} got {stream.status}: {await stream.read()!r}")
            yield events()

    def as_user(self, **credentials: Any) -> Plane:
        """Return this control plane for other credentials, which are fields of a ``ClientConfig``."""
        admin = kubeconfig.load_file(self.directory / "kubeconfig").client_config()
        return self._connected(kubeconfig.ClientConfig(admin.server, ca_data=admin.ca_data, **credentials))

    def with_own_connections(self) -> Plane:
        return self._connected(kubeconfig.load_file(self.directory / "kubeconfig").client_config())

    def _connected(self, config: kubeconfig.ClientConfig) -> Plane:
        client = connect(config)
        self.cleanup.push_async_callback(client.close)
        return replace(self, transport=client.transport)


Row = Callable[[Plane], Awaitable[Step]]
Flags = Callable[[Path], Sequence[str]]
"""Further flags of an API server, whose files are in the given directory."""


async def each(work: Callable[[Any], Awaitable[object]], items: Iterable[Any]) -> None:
    async def worker() -> None:
        for item in waiting:
            await work(item)

    waiting = iter(items)
    await asyncio.gather(*(worker() for _ in range(_AT_ONCE)))


async def eventually(attempt: Callable[[], Awaitable[object]]) -> None:
    """Repeat a request until a server's caches know what it needs."""
    for _ in range(100):
        with contextlib.suppress(RefusedError):
            await attempt()
            return
        await CLOCK.sleep(0.1)
    await attempt()


def plain(value: Any) -> Any:
    """Leave out what a server assigns, what is empty, and the type of a list's items, which the original omits."""
    if isinstance(value, bytes):
        return plain(orjson.loads(value))
    if isinstance(value, list | tuple):
        return [plain(item) for item in value]
    if isinstance(value, str):
        return _ASSIGNED_PART.sub("", value)
    if not isinstance(value, dict):
        return value
    skipped = ("apiVersion", "kind") if "metadata" in value else ()
    kept = {plain(key): plain(one) for key, one in value.items() if key not in skipped and not _ASSIGNED.fullmatch(key)}
    return {key: one for key, one in kept.items() if one not in (None, [], {})}


def require_peers() -> None:
    if not (APISERVER.exists() and ETCD.exists()):
        sys.exit("error: the originals are missing: scripts/install/install_peers.sh .venv/bin/python control-plane")


@contextlib.asynccontextmanager
async def serving_tls(
    directory: Path, handler: Callable[[Request], Awaitable[Response]], port: int = 0
) -> AsyncIterator[tuple[str, bytes]]:
    """Serve HTTPS on loopback with a control plane's certificate. Give the URL and the authority's certificate."""
    pki, port = ClusterPKI(directory / "pki", CLOCK), port or free_port()
    pair = pki.server()
    server = HttpServer(handler, [TCPListener("127.0.0.1", port, ServerTLS(str(pair.certificate), str(pair.key)))])
    async with StandaloneHost("webhook") as host:
        await server.start(host)
        try:
            yield f"https://127.0.0.1:{port}", pki.ca_bundle()
        finally:
            await server.stop()


def group_of(
    rows: Mapping[str, Row], flags: Flags = lambda _: (), *, has_controllers: bool = False, shared_data: str = ""
) -> Group:
    @contextlib.asynccontextmanager
    async def start(_rows: Sequence[Row]) -> AsyncIterator[Measure]:
        async with contextlib.AsyncExitStack() as stack:
            planes = [await stack.enter_async_context(_plane(side, flags, has_controllers)) for side in (0, 1)]
            numbers = iter(range(len(rows)))
            yield lambda row, shape: _measure(
                planes, row, shape, f"row-{next(numbers)}", 0.1 if has_controllers else 0.0
            )

    return Group(start, rows, shared_data)


def group_of_first_steps(rows: Mapping[str, Row]) -> Group:
    """Return a group in which each row has new servers and only one step, for work that a server does once."""

    async def measure(row: Row, shape: Shape) -> Outcome:
        async with _plane(0, lambda _: (), False) as ours, _plane(1, lambda _: (), False) as theirs:
            await settled([ours.processes, theirs.processes], _STARTED_SECONDS)
            seconds, peaks, outputs = [], [], []
            for plane in (ours, theirs):
                step = await row(replace(plane, shape=shape))
                before = plane.processes.cpu
                outputs.append(plain(await step(0)))
                seconds.append(plane.processes.cpu - before)
                peaks.append(plane.processes.peak_mib)
            return Cost(seconds, peaks, 1), compared(outputs)

    return Group(lambda _: contextlib.nullcontext(measure), rows)


@contextlib.asynccontextmanager
async def _plane(side: int, flags: Flags, has_controllers: bool) -> AsyncIterator[Plane]:
    require_peers()
    with scratch() as directory, contextlib.ExitStack() as stack:
        async with started(COMMANDS[side], directory, *_FLAGS, *flags(directory), without=_REPLACED) as server:
            pids = [*server.pids, *([stack.enter_context(_manager(side, directory))] if has_controllers else [])]
            yield Plane(server.client.transport, directory, Processes(pids))


@contextlib.contextmanager
def _manager(side: int, directory: Path) -> Iterator[int]:
    pki = directory / "pki"
    flags = (
        *(f"--kubeconfig={directory / 'kubeconfig'}", "--leader-elect=false", "--secure-port=0"),
        *("--kube-api-qps=5000", "--kube-api-burst=5000", "--controllers=*,bootstrapsigner,tokencleaner"),
        *(f"--cluster-signing-cert-file={pki / 'ca.crt'}", f"--cluster-signing-key-file={pki / 'ca.key'}"),
        *(f"--service-account-private-key-file={pki / 'sa.key'}", f"--root-ca-file={pki / 'ca.crt'}"),
        *("--allocate-node-cidrs=true", "--cluster-cidr=10.128.0.0/9", "--node-monitor-grace-period=1h"),
    )
    command = [*_MANAGERS[side], *flags]
    with (directory / "manager.log").open("wb") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            yield process.pid
        finally:
            process.kill()


async def _measure(planes: Sequence[Plane], row: Row, shape: Shape, namespace: str, delay: float) -> Outcome:
    async with contextlib.AsyncExitStack() as stack:
        steps = []
        for plane in planes:
            plane.namespace, plane.cleanup = namespace, await stack.enter_async_context(contextlib.AsyncExitStack())
            uid = await new_namespace(plane, namespace)
            plane.owner = {"apiVersion": "v1", "kind": "Namespace", "name": namespace, "uid": uid, "controller": True}
            plane.shape = shape
            steps.append(partial(_shaped_step, plane, await row(plane)))
        return await compare_steps([plane.processes for plane in planes], steps, delay, plain)


async def _shaped_step(plane: Plane, step: Step, number: int) -> Any:
    plane.shape = plane.shape.at(number + 1)
    return await step(number)


async def new_namespace(plane: Plane, name: str, labels: Mapping[str, str] | None = None) -> str:
    """Create a namespace and its default ServiceAccount, and return its UID."""
    created = await plane.send("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
    try:
        await plane.send("POST", f"/api/v1/namespaces/{name}/serviceaccounts", {"metadata": {"name": "default"}})
    except RefusedError as error:
        if error.status != 409:  # the controller was first
            raise
    return str(created["metadata"]["uid"])


async def compare_steps(
    servers: Sequence[Processes], steps: Sequence[Step], delay: float, normalize: Callable[[Any], Any]
) -> Outcome:
    """Time both sides' steps, and compare the results of those that warm them up."""
    outputs: list[list[Any]] = [[], []]

    async def step(number: int) -> None:
        for own_step, output in zip(steps, outputs, strict=True):
            result = await own_step(number)
            if number < _WARM_UP:
                output.append(normalize(result))

    cost = await timed(servers, step, _WARM_UP, delay)
    return cost, difference(*outputs) if outputs[1][0] else "the original's output is empty"
