"""Writes until it is killed, and prints a line for each request: its subject, and ``ok`` or what went wrong."""

import asyncio
import itertools

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.endpoint import connect
from sextant._shared.kube.client.kubeconfig import load_client_config
from sextant._shared.kube.client.resources import CONFIGMAPS, ResourceType

OLD, NEW = (ResourceType("example.com", version, "disks", "Disk") for version in ("v1", "v2"))


async def main():
    client = connect(load_client_config(None), user_agent="writer")

    async def apply(subject, resource, expected_code=None, **fields):
        metadata = {"name": subject, "namespace": "default", "labels": {"disks": "yes"}}
        obj = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": metadata, **fields}
        try:
            await client.apply(resource, obj, field_manager="writer", force=True)
        except StatusError as error:
            print(subject, "refused" if error.code == expected_code else repr(error), flush=True)  # noqa: T201
        else:
            print(subject, "ok", flush=True)  # noqa: T201

    for count in itertools.count():
        size = count % 50 + 1
        await apply("old", OLD, spec={"size": size})
        await apply("settings", CONFIGMAPS, data={"count": str(count)})
        await apply("huge", OLD, 403, spec={"size": 500 + size})
        await apply("new", NEW, 404, spec={"gigabytes": size})
        await client.clock.sleep(0.2)


if __name__ == "__main__":
    asyncio.run(main())
