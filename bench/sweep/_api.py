"""Programs on Sextant's Python API. The arguments are a function's name and the size."""

import asyncio
import json
import sys
import time
import urllib.request

from sextant.client import InformerFactory, connect
from sextant.client.types import CONFIGMAPS, PODS
from sextant.metrics import Database
from sextant.store.etcd_client import EtcdClient

_WRITERS = 10


def _require(found: int, wanted: int) -> None:
    if found < wanted:
        sys.exit(f"found {found}, wanted {wanted}")


async def list_pods(size: int) -> None:
    async with connect() as client:
        _require(len((await client.list(PODS))["items"]), size)


async def inform_pods(size: int) -> None:
    async with connect() as client, InformerFactory(client) as factory:
        pods = factory.informer(PODS)
        await factory.wait_synced()
        _require(len(pods.lister.list()), size)


async def edit_settings(size: int) -> None:
    async with connect() as client:
        for number in range(size):
            await client.patch(CONFIGMAPS, "settings", {"data": {"version": str(number)}}, "default")


async def put_keys(size: int) -> None:
    async def write(first: int) -> None:
        for number in range(first, size, _WRITERS):
            await client.put(b"key/%d" % number, b"value %d" % number)

    async with EtcdClient("127.0.0.1:2379") as client:
        await asyncio.gather(*map(write, range(_WRITERS)))


async def query_database(size: int) -> None:
    _require(len(Database("tsdb").query("rate(visits_total[1m])").labels), size)


async def send_traces(size: int) -> None:
    now = time.time_ns()
    resource = {"attributes": [{"key": "service.name", "value": {"stringValue": "shop"}}]}
    for first in range(0, size, 100):
        spans = [
            {
                "traceId": f"{number + 1:032x}",
                "spanId": f"{number + 1:016x}",
                "name": f"GET /{number % 10}",
                "kind": 2,
                "startTimeUnixNano": str(now - number * 1000),
                "endTimeUnixNano": str(now),
            }
            for number in range(first, min(first + 100, size))
        ]
        body = json.dumps({"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": spans}]}]}).encode()
        request = urllib.request.Request("http://127.0.0.1:4318/v1/traces", body, {"content-type": "application/json"})
        reply = await asyncio.to_thread(urllib.request.urlopen, request)
        reply.close()


if __name__ == "__main__":
    asyncio.run(globals()[sys.argv[1]](int(sys.argv[2])))
