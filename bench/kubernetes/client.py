"""The Python client beside lightkube and the official client, and an operator beside kopf: CPU time.

Each side is a process of its own, which talks to Sextant's API server over TLS. Only that process is measured.
"""

import asyncio
import os
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from functools import partial

import orjson

from bench import CHECKOUT, Result, Scenario
from bench._machine import CLOCK, cpu_of, scratch
from bench._peers import library
from bench.kubernetes._clients import workload
from bench.kubernetes._clients.sextant_operator import Page, app
from bench.kubernetes.apiserver import fill, replica
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.controller.custom import resource_type
from sextant._shared.kube.client.resources import CONFIGMAPS, NAMESPACES, PODS
from sextant._shared.kube.client.rest import Selection
from sextant._tools.testkit.kube_apiserver import SEXTANT, RunningApiServer, started

LIGHTKUBE, OFFICIAL, KOPF = library("lightkube"), library("kubernetes"), library("kopf")
PAGES = resource_type(Page)
OPERATOR_CASES = (
    ("one", "From the start until one object is reconciled", 1, 1),
    ("small", "1,000 objects of 100 bytes", 1000, 1),
    ("large", "200 objects of 20 kB", 200, 200),
)
"""Each row's name and label, its number of objects, and how many entries of 100 bytes each object has."""
_DEADLINE_SECONDS = 600


def scenarios() -> list[Scenario]:
    return [
        Scenario("calls", "gets, lists, patches and watches", partial(on_a_server, calls), (LIGHTKUBE,), OFFICIAL),
        Scenario("operator", "a child and a status for each object", partial(on_a_server, operators), (KOPF,)),
    ]


def on_a_server(measure: Callable[[RunningApiServer], AsyncIterator[Result]]) -> Iterator[Result]:
    async def run() -> list[Result]:
        with scratch() as directory:
            async with started(SEXTANT, directory) as server:
                return [result async for result in measure(server)]

    yield from asyncio.run(run())


def spawn(server: RunningApiServer, *arguments: str) -> subprocess.Popen[bytes]:
    environment = os.environ | {"KUBECONFIG": str(server.kubeconfig)}
    return subprocess.Popen([sys.executable, *arguments], cwd=CHECKOUT, env=environment, stdout=subprocess.PIPE)


async def calls(server: RunningApiServer) -> AsyncIterator[Result]:
    for namespace, count in workload.PODS.items():
        await server.client.create(NAMESPACES, {"metadata": {"name": namespace}})
        await fill(server, PODS.path(namespace), replica, count)
    await server.client.create(CONFIGMAPS, {"metadata": {"name": "large"}, "data": workload.LARGE}, workload.FEW)
    ours = milliseconds(server, "sextant_calls")
    lightkube = milliseconds(server, "lightkube_calls") if LIGHTKUBE.version() else {}
    official = milliseconds(server, "official_calls") if OFFICIAL.version() else {}
    for row in workload.ROWS:
        how = f"the mean of {row.calls} calls, one at a time"
        yield Result(
            f"client.{row.name}",
            ours[row.name],
            "CPU ms",
            how,
            lightkube.get(row.name),
            second_peer=official.get(row.name),
            label=row.label,
        )


def milliseconds(server: RunningApiServer, program: str) -> dict[str, float]:
    """Run one library's calls, and return the CPU time of one call by its row's name."""
    with spawn(server, "-m", f"bench.kubernetes._clients.{program}") as process:
        output = process.communicate()[0]
    if process.returncode:
        raise AssertionError(f"{program} has failed")
    figures: dict[str, float] = orjson.loads(output)
    return figures


async def operators(server: RunningApiServer) -> AsyncIterator[Result]:
    await app.install(server.client)
    ours = ("-m", "bench.kubernetes._clients.sextant_operator", "run", "--no-install-crds")
    kopf = ("-m", "kopf", "run", "--standalone", "--quiet", "-m", "bench.kubernetes._clients.kopf_operator")
    for name, label, count, entries in OPERATOR_CASES:
        own = await reconciled(server, ours, f"sextant-{name}", count, entries)
        peer = await reconciled(server, kopf, f"kopf-{name}", count, entries) if KOPF.version() else None
        how = "the process from its start until each object has its ConfigMap and status, and a second more"
        yield Result(f"client.operator-{name}", own, "CPU s", how, peer, label=label)


async def reconciled(
    server: RunningApiServer, command: tuple[str, ...], namespace: str, count: int, entries: int
) -> float:
    """Return the CPU seconds that an operator takes for ``count`` new objects."""
    spec = {f"key-{number:03}": "x" * 90 for number in range(entries)}

    def page(name: str) -> JSONObject:
        return {"apiVersion": PAGES.api_version, "kind": PAGES.kind, "metadata": {"name": name}, "spec": spec}

    async def is_done() -> bool:
        children = await server.client.list(CONFIGMAPS, namespace, selection=Selection(metadata_only=True))
        if len(children["items"]) < count:
            return False
        pages = await server.client.list(PAGES, namespace)
        return all(one.get("status", {}).get("entries") == entries for one in pages["items"])

    await server.client.create(NAMESPACES, {"metadata": {"name": namespace}})
    await fill(server, PAGES.path(namespace), page, count)
    deadline = CLOCK.monotonic() + _DEADLINE_SECONDS
    with spawn(server, *command, "--namespace", namespace) as process:
        try:
            while not await is_done():
                if process.poll() is not None or CLOCK.monotonic() > deadline:
                    raise AssertionError(f"the operator of {namespace} has not reconciled its objects")
                await CLOCK.sleep(0.5)
            await CLOCK.sleep(1)
            return cpu_of(process.pid)
        finally:
            process.kill()
