"""The API server beside kube-apiserver: start-up, creates, lists, events to watchers.

Each side is two processes with the same flags, a kube-apiserver on an etcd, with TLS and RBAC on loopback; the client
shares the machine. CPU seconds and memory are those of both processes. ``SEXTANT_KUBE_APISERVER`` and ``SEXTANT_ETCD``
name the originals where they are not on the PATH; ``SEXTANT_BENCH_OBJECTS`` sets the size.
"""

import asyncio
import os
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

import orjson

from bench import Result, Scenario
from bench._machine import CLOCK, cpu_of, scratch
from bench._peers import program
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS
from sextant._shared.wire.http.messages import ClientStream
from sextant._tools.testkit.kube_apiserver import SEXTANT, Commands, RunningApiServer, started

PODS = "/api/v1/namespaces/bench/pods"
WIDGETS = "/apis/bench.example/v1/namespaces/bench/widgets"
OBJECTS = int(os.environ.get("SEXTANT_BENCH_OBJECTS", "5000"))
APISERVER = os.environ.get("SEXTANT_KUBE_APISERVER") or shutil.which("kube-apiserver")
ETCD = os.environ.get("SEXTANT_ETCD") or shutil.which("etcd")
CLIENTS, WATCHERS, EVENTS, ROUNDS = 20, 200, 50, 10
RULES = (
    "self.min <= self.max",
    "self.max <= 100",
    "self.host.endsWith('.example')",
    "self.host.matches('^[a-z.]+$')",
    "!isIP(self.host)",
    "self.host.split('.').size() > 1",
    "self.ports.all(p, p > 0 && p < 65536)",
    "self.ports.all(p, self.ports.exists_one(q, p == q))",
    "self.ports.isSorted()",
    "443 in self.ports || self.min == 0",
)
Measure = Callable[[RunningApiServer], AsyncIterator[Result]]


def scenarios() -> list[Scenario]:
    peers = (program("kube-apiserver", APISERVER), program("etcd", ETCD))
    return [
        Scenario("start", "process start to /readyz with an empty store", partial(compared, start), peers),
        Scenario("create", "pods, and custom resources with ten rules", compared_creates, peers),
        Scenario("list", f"lists of {OBJECTS:,} pods: whole objects, pages, tables", partial(compared, lists), peers),
        Scenario("watch", f"changes told to {WATCHERS} watchers", partial(compared, watch), peers),
    ]


def compared(measure: Measure) -> Iterator[Result]:
    async def on(commands: Commands) -> list[Result]:
        with scratch() as directory:
            async with started(commands, directory) as server:
                await server.client.call("POST", "/api/v1/namespaces", body={"metadata": {"name": "bench"}})
                return [result async for result in measure(server)]

    ours = asyncio.run(on(SEXTANT))
    if not (APISERVER and ETCD):
        yield from ours
        return
    for one, other in zip(ours, asyncio.run(on(Commands([APISERVER], [ETCD]))), strict=True):
        yield replace(one, peer=other.ours, cpu_seconds_peer=other.cpu_seconds_ours)


def cpu(server: RunningApiServer) -> float:
    return sum(map(cpu_of, server.pids))


async def timed(server: RunningApiServer, work: Awaitable[object]) -> tuple[float, float]:
    """Return the seconds that ``work`` takes, and the server's CPU seconds."""
    began, used = CLOCK.monotonic(), cpu(server)
    await work
    return CLOCK.monotonic() - began, cpu(server) - used


async def fill(server: RunningApiServer, path: str, make: Callable[[str], JSONObject], count: int) -> None:
    async def client() -> None:
        for number in numbers:
            await server.client.call("POST", path, body=make(f"o{number:05}"))

    numbers = iter(range(count))
    await asyncio.gather(*(client() for _ in range(CLIENTS)))


def pod(name: str) -> dict[str, object]:
    resources = {"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"memory": "128Mi"}}
    container = {
        "name": "web",
        "image": "registry.example/web:1",
        "ports": [{"containerPort": 80}],
        "resources": resources,
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": {"app": "web", "tier": "front"}},
        "spec": {"containers": [container]},
    }


def replica(name: str) -> JSONObject:
    """Return a pod as the ReplicaSet of a usual chart creates it: with an owner, probes, settings and a volume."""
    secret = {"secretKeyRef": {"name": "web", "key": "password"}}
    container = {
        "name": "web",
        "image": "registry.example/web:1",
        "args": ["--config=/etc/web/config.yaml"],
        "ports": [{"name": "http", "containerPort": 8080}],
        "env": [
            {"name": "LOG_LEVEL", "value": "info"},
            {"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
            {"name": "PASSWORD", "valueFrom": secret},
        ],
        "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}, "limits": {"memory": "128Mi"}},
        "livenessProbe": {"httpGet": {"path": "/livez", "port": "http"}},
        "readinessProbe": {"httpGet": {"path": "/readyz", "port": "http"}},
        "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
        "volumeMounts": [{"name": "config", "mountPath": "/etc/web", "readOnly": True}],
    }
    owner = {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-5d8f7c9b6", "uid": "1", "controller": True}
    labels = {"app.kubernetes.io/name": "web", "app.kubernetes.io/instance": "shop", "pod-template-hash": "5d8f7c9b6"}
    annotations = {"prometheus.io/scrape": "true"}
    volume = {"name": "config", "configMap": {"name": "web"}}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": f"web-{name}", "labels": labels, "annotations": annotations, "ownerReferences": [owner]},
        "spec": {"containers": [container], "securityContext": {"runAsNonRoot": True}, "volumes": [volume]},
    }


def widget(name: str) -> JSONObject:
    spec = {"min": 1, "max": 5, "host": "web.example", "ports": [80, 443, 8080]}
    return {"apiVersion": "bench.example/v1", "kind": "Widget", "metadata": {"name": name}, "spec": spec}


def widget_definition() -> JSONObject:
    number = {"type": "integer"}
    ports = {"type": "array", "maxItems": 16, "items": number}
    fields = {"min": number, "max": number, "host": {"type": "string", "maxLength": 253}, "ports": ports}
    spec = {"type": "object", "properties": fields, "x-kubernetes-validations": [{"rule": rule} for rule in RULES]}
    schema = {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}
    return {
        "metadata": {"name": "widgets.bench.example"},
        "spec": {
            "group": "bench.example",
            "scope": "Namespaced",
            "names": {"kind": "Widget", "plural": "widgets"},
            "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
        },
    }


async def start(server: RunningApiServer) -> AsyncIterator[Result]:
    how = "etcd, then the API server until /readyz answers 200"
    label, memory = "Start of the API server and an empty store", sum(map(resident_bytes, server.pids)) / 2**20
    yield Result("apiserver.start", server.ready_seconds, "s", how, cpu_seconds_ours=cpu(server), label=label)
    yield Result("apiserver.idle-memory", memory, "MiB", "resident", label="Memory of both after the start")


def resident_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGESIZE")


def compared_creates() -> Iterator[Result]:
    return compared(partial(create, {}))


async def listed(server: RunningApiServer, path: str) -> AsyncIterator[JSONObject]:
    token: str | None = ""
    while token is not None:
        page = orjson.loads((await server.client.request("GET", path, [("limit", "500"), ("continue", token)])).body)
        token = page["metadata"].get("continue") or None
        for obj in page["items"]:
            yield obj


def comparable(obj: JSONObject) -> str:
    """Encode a list's item without what differs in every run, and without its type, which the original leaves out."""
    entries = [entry | {"time": None} for entry in obj["metadata"]["managedFields"]]
    assigned = dict.fromkeys(("uid", "resourceVersion", "creationTimestamp"))
    metadata = obj["metadata"] | assigned | {"managedFields": entries}
    return orjson.dumps(
        obj | {"apiVersion": None, "kind": None, "metadata": metadata}, option=orjson.OPT_SORT_KEYS
    ).decode()


async def create(stored: dict[str, list[str]], server: RunningApiServer) -> AsyncIterator[Result]:
    """Time the creates. The first server's objects are left in ``stored``, and the second one's must equal them."""
    await server.client.create(CUSTOMRESOURCEDEFINITIONS, widget_definition())
    await CLOCK.sleep(6)  # kube-apiserver delays creates in the first five seconds of a definition
    for name, what, path, make, unit in (
        ("create", "Pods of a usual chart", PODS, replica, "pods/s"),
        ("create-minimal", "Minimal pods", PODS, pod, "pods/s"),
        ("create-ten-rules", "Custom resources with ten rules", WIDGETS, widget, "objects/s"),
    ):
        await server.client.call("POST", path, body=make("warm-up"))
        seconds, used = await timed(server, fill(server, path, make, OBJECTS))
        how = f"{OBJECTS:,} by {CLIENTS} clients; admission, validation, managedFields, fsync"
        label = f"{what}, created by {CLIENTS} clients"
        yield Result(f"apiserver.{name}", OBJECTS / seconds, unit, how, cpu_seconds_ours=used, label=label)
    for path in (PODS, WIDGETS):
        found = [comparable(obj) async for obj in listed(server, path)]
        for first, second in zip(stored.setdefault(path, found), found, strict=True):
            if first != second:
                raise AssertionError(f"the servers stored different objects:\n{first}\n{second}")


async def lists(server: RunningApiServer) -> AsyncIterator[Result]:
    await fill(server, PODS, pod, OBJECTS)
    table = "application/json;as=Table;v=v1;g=meta.k8s.io"
    for name, label, limit, accept in (
        ("list", f"A list of {OBJECTS:,} pods", 0, "application/json"),
        ("list-page", "A page of 500 pods", 500, "application/json"),
        ("list-table", "A table of 500 pods", 500, table),
    ):
        ask = partial(server.client.request, "GET", PODS, [("limit", str(limit))], accept=accept)
        how = f"{len((await ask()).body) / 2**20:.1f} MiB of JSON per reply"
        seconds, used = map(sum, zip(*[await timed(server, ask()) for _ in range(ROUNDS)], strict=True))
        yield Result(
            f"apiserver.{name}", seconds * 1000 / ROUNDS, "ms", how, cpu_seconds_ours=used / ROUNDS, label=label
        )


async def watch(server: RunningApiServer) -> AsyncIterator[Result]:
    streams = [await open_watch(server, "0") for _ in range(WATCHERS)]
    following = asyncio.gather(*(follow(server, stream) for stream in streams))
    seconds, used = await timed(server, asyncio.gather(fill(server, PODS, pod, EVENTS), following))
    how = f"{EVENTS} creates told to {WATCHERS} watchers, until the last one has the last event"
    rate, label = WATCHERS * EVENTS / seconds, f"Events to {WATCHERS} watchers"
    yield Result("apiserver.watch", rate, "events/s", how, cpu_seconds_ours=used, label=label)
    yield Result(
        "apiserver.watch-opened", WATCHERS + sum(following.result()), "watches", "more if the server ends some"
    )


async def open_watch(server: RunningApiServer, version: str) -> ClientStream:
    return await server.client.stream("GET", PODS, [("watch", "1"), ("resourceVersion", version)])


async def follow(server: RunningApiServer, stream: ClientStream) -> int:
    """Read all events of a watch, and return how often it had to be resumed.

    kube-apiserver ends a watch whose channel, of as few as ten events, stays full for 100 ms.
    """
    seen, resumed, received = 0, 0, []
    while seen < EVENTS:
        if piece := await stream.read():
            received.append(piece)
            seen += piece.count(b"\n")
            continue
        *events, _ = b"".join(received).split(b"\n")
        version = orjson.loads(events[-1])["object"]["metadata"]["resourceVersion"] if events else "0"
        received, resumed = [events[-1], b"\n"] if events else [], resumed + 1
        stream = await open_watch(server, version)
    return resumed
