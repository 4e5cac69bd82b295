"""The pipelines controller beside a test cluster, and the objects that it works on."""

from sextant._cluster.addons.pipelines.controller import Pipelines, PipelinesConfig
from sextant._cluster.addons.pipelines.model.runs import condition_of
from sextant._shared.foundation.lifecycle import running

TASK = {"steps": [{"image": "localhost/unused", "script": "true"}]}


def controller(cluster, **settings):
    return running({"pipelines": Pipelines(cluster.client(), PipelinesConfig(**settings))})


async def create(cluster, resource, name, **fields):
    document = {"apiVersion": resource.api_version, "kind": resource.kind, "metadata": {"name": name}, **fields}
    return await cluster.client().create(resource, document, "default")


async def reaches(cluster, resource, name, text):
    client = cluster.client()
    while text not in "{reason}: {message}".format_map(
        {"message": ""} | condition_of(run := await client.get(resource, name, "default"))
    ):
        assert condition_of(run)["status"] == "Unknown", run["status"]
        await client.clock.sleep(0.02)
    return run
