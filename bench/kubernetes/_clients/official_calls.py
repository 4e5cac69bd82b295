"""The calls of the workload with the official client, the package ``kubernetes``."""

from itertools import islice
from typing import Any

from kubernetes import client, config, watch

from bench.kubernetes._clients import workload
from bench.kubernetes._clients.workload import FEW, LARGE, POD


def read(pod: Any) -> int:
    return bool(pod.metadata.name and pod.spec.containers[0].image)


class Official:
    def __init__(self) -> None:
        config.load_kube_config()  # type: ignore[no-untyped-call]
        self._api: Any = client.CoreV1Api()

    async def get_pod(self) -> int:
        return read(self._api.read_namespaced_pod(POD, FEW))

    async def get_large(self) -> int:
        return len(self._api.read_namespaced_config_map("large", FEW).data)

    async def list_pods(self, namespace: str) -> int:
        return sum(map(read, self._api.list_namespaced_pod(namespace).items))

    async def watch_pods(self, namespace: str) -> int:
        watcher: Any = watch.Watch()  # type: ignore[no-untyped-call]
        events = islice(watcher.stream(self._api.list_namespaced_pod, namespace), workload.PODS[namespace])
        return sum(read(event["object"]) for event in events)

    async def label_pod(self) -> int:
        return read(self._api.patch_namespaced_pod(POD, FEW, {"metadata": {"labels": {"seen": "yes"}}}))

    async def patch_large(self) -> int:
        return len(self._api.patch_namespaced_config_map("large", FEW, {"data": LARGE}).data)


if __name__ == "__main__":
    workload.main(Official)
