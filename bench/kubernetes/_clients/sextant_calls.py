"""The calls of the workload with Sextant's client."""

from bench.kubernetes._clients import workload
from bench.kubernetes._clients.workload import FEW, LARGE, POD
from sextant.client import connect
from sextant.client.types import CONFIGMAPS, PODS, Pod


def read(pod: Pod) -> int:
    return bool(pod["metadata"]["name"] and pod["spec"]["containers"][0]["image"])


class Sextant:
    def __init__(self) -> None:
        self._client = connect()

    async def get_pod(self) -> int:
        return read(await self._client.get(PODS, POD, FEW))

    async def get_large(self) -> int:
        return len((await self._client.get(CONFIGMAPS, "large", FEW))["data"])

    async def list_pods(self, namespace: str) -> int:
        return sum(map(read, (await self._client.list(PODS, namespace))["items"]))

    async def watch_pods(self, namespace: str) -> int:
        seen = 0
        async with await self._client.watch(PODS, namespace, bookmarks=False) as watch:
            async for event in watch:
                seen += read(event.object)
                if seen == workload.PODS[namespace]:
                    break
        return seen

    async def label_pod(self) -> int:
        return read(await self._client.patch(PODS, POD, {"metadata": {"labels": {"seen": "yes"}}}, FEW))

    async def patch_large(self) -> int:
        return len((await self._client.patch(CONFIGMAPS, "large", {"data": LARGE}, FEW))["data"])


if __name__ == "__main__":
    workload.main(Sextant)
