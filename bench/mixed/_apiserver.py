"""The API server's part of ``mixed``: Lease renewals beside lists, OpenAPI and slow readers, and a real rollout.

Both API servers run on a real etcd if there is one, whose CPU time is not counted.
"""

import asyncio
import gzip
import os
import resource
import shutil
import subprocess
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

import orjson

from bench import Result, Scenario
from bench._machine import CLOCK, cpu_of, scratch
from bench._peers import program
from bench.kubernetes.apiserver import APISERVER, ETCD, PODS, comparable, fill, replica, resident_bytes
from bench.mixed._prober import Ask, probing
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.protobuf import MAGIC, MEDIA_TYPE, decode_envelope
from sextant._shared.kube.client import resources
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_client_config
from sextant._shared.kube.client.rest import RestClient
from sextant._shared.wire.http.messages import ClientStream
from sextant._systems.kubernetes.apiserver.openapi.handler import PROTOBUF_V2
from sextant._tools.testkit.kube_apiserver import SEXTANT, Commands, RunningApiServer, started

SCALE = float(os.environ.get("SEXTANT_BENCH_SCALE", "1"))
LISTED, ROLLED_OUT = round(10_000 * SCALE), round(1000 * SCALE)
SECONDS = max(4 * SCALE, 1)
SLOW_READERS, SLOW_BYTES_PER_SECOND, HEADROOM_MIB = 100, 200_000, 256
NODES = 20
LARGE_CRDS, CONFIG_MAP_KEYS = 8, 40_000
OPENAPI_STARTS = max(round(5 * SCALE), 1)
"""A first read lasts for only a few renewals, so one start says little."""
CLIENTS = {name: shutil.which(name) for name in ("kube-controller-manager", "kube-scheduler")}
JSON = "application/json"


class Form(NamedTuple):
    name: str
    summary: str
    accept: str
    encoding: str = "identity"
    query: str = ""


FORMS = (
    Form("protobuf", "as protobuf", MEDIA_TYPE),
    Form("table", "as one table", f"{JSON};as=Table;v=v1;g=meta.k8s.io"),
    Form("client-go", "as client-go asks", f"{MEDIA_TYPE},{JSON}", "gzip"),
    # On an etcd before 3.4.31, this is the only one that the original answers from its watch cache.
    Form("informer", "as an informer asks", f"{MEDIA_TYPE},{JSON}", "gzip", "?resourceVersion=0"),
)


@dataclass(frozen=True, slots=True)
class Side:
    """One of the two servers. They share ``answers``."""

    server: RunningApiServer
    is_ours: bool
    answers: dict[str, list[str]]

    @property
    def pid(self) -> int:
        return self.server.pids[-1]

    def check_equal(self, name: str, found: list[str]) -> None:
        for ours, theirs in zip(self.answers.setdefault(name, found), found, strict=True):
            if ours != theirs:
                raise AssertionError(f"the servers' answers differ in {name}:\n{ours}\n{theirs}")


def scenarios() -> list[Scenario]:
    peers = (program("kube-apiserver", APISERVER), program("etcd", ETCD))
    clients = tuple(program(name, path) for name, path in CLIENTS.items())
    return [
        Scenario("lists", f"Lease renewals during lists of {LISTED:,} pods", partial(_compared, _lists), peers),
        Scenario("openapi", "Lease renewals during first reads of OpenAPI", partial(_over_starts, _openapi), peers),
        Scenario(
            "openapi-crds",
            "Lease renewals during the first read of all OpenAPI v3, with large CRDs",
            partial(_over_starts, _openapi_with_crds, min(OPENAPI_STARTS, 3)),
            peers,
        ),
        Scenario(
            "large-object",
            "Lease renewals while a ConfigMap with many keys is written and read",
            partial(_compared, _large_object),
            peers,
        ),
        Scenario("rollout", f"the real controllers roll out {ROLLED_OUT:,} pods", _compared_rollouts, peers + clients),
    ]


def _compared(measure: Callable[[Side], AsyncIterator[Result]]) -> Iterator[Result]:
    async def on(commands: Commands, *, is_ours: bool) -> list[Result]:
        with scratch() as directory:
            async with started(commands, directory) as server:
                await server.client.create(resources.NAMESPACES, {"metadata": {"name": "bench"}})
                return [result async for result in measure(Side(server, is_ours, answers))]

    answers: dict[str, list[str]] = {}
    ours = asyncio.run(on(SEXTANT._replace(etcd=[ETCD]) if ETCD else SEXTANT, is_ours=True))
    if APISERVER and ETCD:
        theirs = asyncio.run(on(Commands([APISERVER], [ETCD]), is_ours=False))
        ours = [replace(one, peer=other.ours) for one, other in zip(ours, theirs, strict=True)]
    yield from ours


@asynccontextmanager
async def _client(kubeconfig: Path) -> AsyncIterator[RestClient]:
    """Connect over HTTP/2, as client-go does."""
    client = connect(load_client_config([kubeconfig]), multiplexes=True, is_direct=True)
    try:
        await client.request("GET", "/version")
        yield client
    finally:
        await client.close()


@asynccontextmanager
async def _renewals(kubeconfig: Path) -> AsyncIterator[Ask]:
    async def renew() -> None:
        lease["spec"] = {"holderIdentity": "bench", "renewTime": meta.rfc3339_micro(CLOCK.now())}
        lease.update(await client.update(resources.LEASES, lease))

    async with _client(kubeconfig) as client:
        lease = await client.create(resources.LEASES, {"metadata": {"generateName": "leader-"}}, "bench")
        yield renew


async def _open(client: RestClient, path: str, accept: str, encoding: str) -> ClientStream:
    reply = await client.transport.stream("GET", path, headers=[("accept", accept), ("accept-encoding", encoding)])
    if reply.status != 200:
        raise RuntimeError(f"{path} answered with status {reply.status}")
    return reply


async def _rest(reply: ClientStream) -> list[bytes]:
    pieces = []
    while piece := await reply.read():
        pieces.append(piece)
    await reply.close()
    return pieces


def _contents(pieces: list[bytes]) -> list[str]:
    """Return the items or rows of a list of all pods, without what differs in every run."""
    body = _unpacked(pieces)
    document = decode_envelope(body) if body.startswith(MAGIC) else orjson.loads(body)
    if document["kind"] == "Table":
        age = [column["name"] for column in document["columnDefinitions"]].index("Age")
        items = [row["object"] | {"cells": row["cells"][:age] + row["cells"][age + 1 :]} for row in document["rows"]]
    else:
        items = document["items"]
    if len(items) != LISTED:
        raise AssertionError(f"a list has {len(items)} of {LISTED} pods")
    return [comparable(item) for item in items]


def _unpacked(pieces: list[bytes]) -> bytes:
    body = b"".join(pieces)
    return gzip.decompress(body) if body.startswith(b"\x1f\x8b") else body


async def _lists(side: Side) -> AsyncIterator[Result]:
    await fill(side.server, PODS, replica, LISTED)
    for form in FORMS:
        # The later forms find the first one's encodings, so they have no cold list.
        for is_first in (True, False) if form in FORMS[:2] else (False,):
            for result in await _list(side, form, is_first=is_first):
                yield result
    for result in await _slow_readers(side):
        yield result


async def _list(side: Side, form: Form, *, is_first: bool) -> list[Result]:
    kubeconfig = side.server.kubeconfig
    async with _client(kubeconfig) as client, probing(partial(_renewals, kubeconfig)) as latencies:
        end, before, rounds = CLOCK.monotonic() + (0 if is_first else SECONDS), cpu_of(side.pid), 0
        while not rounds or CLOCK.monotonic() < end:
            pieces = await _rest(await _open(client, PODS + form.query, form.accept, form.encoding))
            rounds += 1
        cpu_ms = (cpu_of(side.pid) - before) / rounds * 1000
    if not is_first:
        side.check_equal(form.name, _contents(pieces))
    name = f"mixed.list-{form.name}{'-first' if is_first else ''}"
    what = f"{'the first' if is_first else 'a repeated'} list of {LISTED:,} pods {form.summary}"
    return [
        Result(name, latencies.p99_ms, "ms", "a renewal every 10 ms", label=f"p99 of a Lease renewal during {what}"),
        Result(f"{name}-cpu", cpu_ms, "ms", "of the API server, with the renewals", label=f"CPU time of {what}"),
    ]


def _cap_memory(pid: int) -> None:
    used = int(Path(f"/proc/{pid}/status").read_text().partition("VmData:")[2].split()[0]) * 1024
    limit = used + HEADROOM_MIB * 2**20
    resource.prlimit(pid, resource.RLIMIT_DATA, (limit, limit))


async def _slow_readers(side: Side) -> list[Result]:
    """Read slowly for a while; then one reader finishes its list, and the others leave."""

    async def read_slowly(client: RestClient, keeps: bool) -> tuple[ClientStream, list[bytes]]:
        # From the cache, as informers ask. The original may otherwise decode a copy of etcd's reply for each.
        reply, pieces = await _open(client, f"{PODS}?resourceVersion=0", MEDIA_TYPE, "identity"), []
        while CLOCK.monotonic() < end and (piece := await reply.read()):
            if keeps:
                pieces.append(piece)
            sizes.append(resident_bytes(side.pid))
            await CLOCK.sleep(min(len(piece) / SLOW_BYTES_PER_SECOND, end - CLOCK.monotonic()))
        sizes.append(resident_bytes(side.pid))
        return reply, pieces

    kubeconfig, sizes = side.server.kubeconfig, [resident_bytes(side.pid)]
    if side.is_ours:
        _cap_memory(side.pid)
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(_client(kubeconfig)) for _ in range(SLOW_READERS)]
        async with probing(partial(_renewals, kubeconfig)) as latencies:
            end = CLOCK.monotonic() + 2 * SECONDS
            (reply, pieces), *_ = await asyncio.gather(*(read_slowly(one, one is clients[0]) for one in clients))
        pieces += await _rest(reply)
    side.check_equal("protobuf", _contents(pieces))
    what = f"{SLOW_READERS} slow readers of {LISTED:,} pods"
    how = f"ours may allocate {HEADROOM_MIB} MiB more; the original has no cap"
    growth = (max(sizes) - sizes[0]) / 2**20
    return [
        Result("mixed.slow-readers", latencies.p99_ms, "ms", how, label=f"p99 of a Lease renewal beside {what}"),
        Result("mixed.slow-readers-memory", growth, "MiB", how, label=f"Added memory for {what}"),
    ]


def _over_starts(measure: Callable[[Side], AsyncIterator[Result]], count: int = OPENAPI_STARTS) -> Iterator[Result]:
    starts = [list(_compared(measure)) for _ in range(count)]
    for results in zip(*starts, strict=True):
        ours = median(one.ours for one in results)
        peers = [one.peer for one in results if one.peer is not None]
        how = f"{results[0].how}; median of {count} starts"
        yield replace(results[0], ours=ours, peer=median(peers) if peers else None, how=how)


async def _openapi(side: Side) -> AsyncIterator[Result]:
    await CLOCK.sleep(2)  # both servers have work left when they get ready
    kubeconfig = side.server.kubeconfig
    async with _client(kubeconfig) as client:
        for version, accept, paths in (
            ("v3", JSON, ("", "/api/v1", "/apis/apps/v1", "/apis/batch/v1")),
            ("v2", PROTOBUF_V2, ("",)),
        ):
            async with probing(partial(_renewals, kubeconfig)) as latencies:
                for path in paths:
                    pieces = await _rest(await _open(client, f"/openapi/{version}{path}", accept, "gzip"))
            if b"io.k8s.api.core.v1.PodSpec" not in _unpacked(pieces):
                raise AssertionError(f"OpenAPI {version} does not describe pods")
            label = f"p99 of a Lease renewal during the first read of OpenAPI {version}"
            yield Result(f"mixed.openapi-{version}", latencies.p99_ms, "ms", "as kubectl asks", label=label)


def _schema(depth: int) -> JSONObject:
    if not depth:
        return {"type": "string", "description": "What this field is for. " * 8}
    return {"type": "object", "properties": {f"f{number}": _schema(depth - 1) for number in range(7)}}


def _large_crd(number: int) -> JSONObject:
    """Return a CRD of 570 kB, which shares its group with three others."""
    schema = {"type": "object", "properties": {"spec": _schema(4)}}
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}
    group, names = f"g{number // 4}.example.com", {"plural": f"things{number}", "kind": f"Thing{number}"}
    spec = {"group": group, "scope": "Cluster", "names": names, "versions": [version]}
    return {"metadata": {"name": f"things{number}.{group}"}, "spec": spec}


async def _until_idle(pid: int) -> None:
    while True:
        before = cpu_of(pid)
        await CLOCK.sleep(1)
        if cpu_of(pid) - before < 0.05:
            return


async def _openapi_with_crds(side: Side) -> AsyncIterator[Result]:
    for number in range(LARGE_CRDS):
        await side.server.client.create(resources.CUSTOMRESOURCEDEFINITIONS, _large_crd(number))
    await _until_idle(side.pid)
    kubeconfig = side.server.kubeconfig
    async with _client(kubeconfig) as client, probing(partial(_renewals, kubeconfig)) as latencies:
        paths = orjson.loads((await client.request("GET", "/openapi/v3")).body)["paths"]
        replies = [await _rest(await _open(client, one["serverRelativeURL"], JSON, "gzip")) for one in paths.values()]
    schemas: JSONObject = {}
    for pieces in replies:
        schemas |= orjson.loads(_unpacked(pieces))["components"].get("schemas", {})
    for number in range(LARGE_CRDS):
        if schemas[f"com.example.g{number // 4}.v1.Thing{number}"]["properties"]["spec"] != _schema(4):
            raise AssertionError(f"OpenAPI v3 has another schema for Thing{number}")
    label = f"p99 of a Lease renewal during the first read of all OpenAPI v3, with {LARGE_CRDS} CRDs of 570 kB"
    yield Result("mixed.openapi-crds", latencies.p99_ms, "ms", "one document after the other", label=label)


async def _large_object(side: Side) -> AsyncIterator[Result]:
    await _until_idle(side.pid)
    kubeconfig = side.server.kubeconfig
    data = {f"key{number}": "a" for number in range(CONFIG_MAP_KEYS)}
    async with _client(kubeconfig) as client, probing(partial(_renewals, kubeconfig)) as latencies:
        await client.create(resources.CONFIGMAPS, {"metadata": {"name": "large"}, "data": data}, "bench")
        patched = await client.patch(resources.CONFIGMAPS, "large", {"data": {"key0": "b"}}, "bench")
        await _rest(await _open(client, "/api/v1/namespaces/bench/configmaps/large", "application/yaml", "gzip"))
    if patched["data"] != data | {"key0": "b"}:
        raise AssertionError("the ConfigMap has other data")
    label = f"p99 of a Lease renewal while a ConfigMap of {CONFIG_MAP_KEYS:,} keys is written and read"
    yield Result("mixed.large-object", latencies.p99_ms, "ms", "a create, a patch, and a get as YAML", label=label)


def _compared_rollouts() -> Iterator[Result]:
    if all(CLIENTS.values()):
        yield from _compared(_rollout)
    else:
        print(f"the rollout is not measured: it needs {' and '.join(CLIENTS)} on the PATH")


@contextmanager
def _running(name: str, kubeconfig: Path, *flags: str) -> Iterator[int]:
    common = ["--secure-port=0", "--leader-elect=false", "--kube-api-qps=1000", "--kube-api-burst=1000"]
    command = [name, f"--kubeconfig={kubeconfig}", *common, *flags]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
        try:
            yield process.pid
        finally:
            process.kill()


def _node(name: str) -> JSONObject:
    room = {"cpu": "1000", "memory": "1Ti", "pods": "1000"}
    return {"metadata": {"name": name}, "status": {"capacity": room, "allocatable": room}}


async def _roll_out(client: RestClient, name: str, replicas: int) -> None:
    """Create a Deployment, and wait until all its pods are bound."""
    labels = {"app": name}
    pod_spec = replica(name)["spec"] | {"tolerations": [{"operator": "Exists"}]}  # no kubelet makes the nodes ready
    template = {"metadata": {"labels": labels}, "spec": pod_spec}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    await client.create(resources.DEPLOYMENTS, {"metadata": {"name": name}, "spec": spec}, "bench")
    unbound = [("fieldSelector", "spec.nodeName="), ("resourceVersion", "0")]
    async with asyncio.timeout(180):
        while (await client.get(resources.DEPLOYMENTS, name, "bench"))["status"].get("replicas") != replicas:
            await CLOCK.sleep(0.5)
        while orjson.loads((await client.request("GET", PODS, unbound)).body)["items"]:
            await CLOCK.sleep(0.5)


async def _rollout(side: Side) -> AsyncIterator[Result]:
    client, kubeconfig = side.server.client, side.server.kubeconfig
    await fill(side.server, "/api/v1/nodes", _node, NODES)
    with (
        _running("kube-controller-manager", kubeconfig, "--controllers=*,-node-lifecycle-controller") as manager,
        _running("kube-scheduler", kubeconfig) as scheduler,
    ):
        await _roll_out(client, "warm-up", 1)
        await CLOCK.sleep(2)  # the other controllers finish starting
        before = {pid: cpu_of(pid) for pid in (side.pid, manager, scheduler)}
        await _roll_out(client, "web", ROLLED_OUT)
        server, *clients = (cpu_of(pid) - used for pid, used in before.items())
    pods = orjson.loads((await client.request("GET", PODS)).body)["items"]
    specs = (pod["spec"] | {"nodeName": bool(pod["spec"]["nodeName"])} for pod in pods)
    side.check_equal("pods", [orjson.dumps(spec, option=orjson.OPT_SORT_KEYS).decode() for spec in specs])
    label = f"CPU time of a rollout of {ROLLED_OUT:,} pods, with the real controller manager and scheduler"
    yield Result("mixed.rollout", server + sum(clients), "s", "until all pods are bound", label=label)
    yield Result("mixed.rollout-server", server, "s", "CPU time of the API server")
    yield Result("mixed.rollout-clients", sum(clients), "s", "CPU time of the controller manager and the scheduler")
