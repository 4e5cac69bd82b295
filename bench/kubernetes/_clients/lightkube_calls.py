"""The calls of the workload with lightkube's synchronous client, which takes less CPU time than its async one."""

from itertools import islice
from typing import Any

from lightkube import Client
from lightkube.resources.core_v1 import ConfigMap, Pod
from lightkube.types import PatchType

from bench.kubernetes._clients import workload
from bench.kubernetes._clients.workload import FEW, LARGE, POD


def read(pod: Any) -> int:
    return bool(pod.metadata.name and pod.spec.containers[0].image)


class Lightkube:
    def __init__(self) -> None:
        self._client: Any = Client()
        # Only lightkube asks for gzip, and it has no option against it. Decompressing would cost it CPU time.
        self._client._client._client.headers["accept-encoding"] = "identity"  # noqa: SLF001

    async def get_pod(self) -> int:
        return read(self._client.get(Pod, POD, namespace=FEW))

    async def get_large(self) -> int:
        return len(self._client.get(ConfigMap, "large", namespace=FEW).data)

    async def list_pods(self, namespace: str) -> int:
        return sum(map(read, self._client.list(Pod, namespace=namespace)))

    async def watch_pods(self, namespace: str) -> int:
        events = islice(self._client.watch(Pod, namespace=namespace), workload.PODS[namespace])
        return sum(read(pod) for _, pod in events)

    async def label_pod(self) -> int:
        patch = {"metadata": {"labels": {"seen": "yes"}}}
        return read(self._client.patch(Pod, POD, patch, namespace=FEW, patch_type=PatchType.MERGE))

    async def patch_large(self) -> int:
        patched = self._client.patch(ConfigMap, "large", {"data": LARGE}, namespace=FEW, patch_type=PatchType.MERGE)
        return len(patched.data)


if __name__ == "__main__":
    workload.main(Lightkube)
