"""Count the tasks of a checkout of tektoncd/catalog that are accepted unchanged, each in its newest version."""

import argparse
import asyncio
import sys
from pathlib import Path

from packaging.version import Version

from sextant._cluster.addons.pipelines.controller import Pipelines, PipelinesConfig
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.lifecycle import running
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.discovery import Discovery
from sextant._shared.kube.client.resources import NAMESPACES
from sextant._shared.kube.client.rest import WriteOptions
from sextant._tools.simulation.cluster import Cluster, ClusterOptions


async def count_accepted(files: list[Path]) -> int:
    accepted = 0
    async with (
        Cluster(ClusterOptions((), scheduler=False)) as cluster,
        running({"pipelines": Pipelines(cluster.client(), PipelinesConfig())}),
    ):
        client, strict = cluster.client(), WriteOptions(field_validation="Strict", dry_run=True)
        discovery = Discovery(client)
        for file in files:
            try:
                for document in filter(None, yamlio.load_all(file.read_bytes())):
                    if namespace := document["metadata"].get("namespace"):
                        await client.apply(NAMESPACES, {"metadata": {"name": namespace}}, field_manager="check")
                    resource = (await discovery.resource_of(document)).type
                    await client.create(resource, document, namespace or "default", options=strict)
            except (StatusError, yamlio.YAMLError) as refusal:
                sys.stdout.write(f"{file.name}: {refusal}\n")
            else:
                accepted += 1
    return accepted


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("checkout", type=Path)
    tasks = sorted((parser.parse_args().checkout / "task").iterdir())
    versions = ([*task.glob(f"*/{task.name}.yaml")] for task in tasks)
    files = [max(found, key=lambda file: Version(file.parent.name)) for found in versions if found]
    sys.stdout.write(f"{asyncio.run(count_accepted(files))} of {len(files)} tasks are accepted\n")


if __name__ == "__main__":
    main()
