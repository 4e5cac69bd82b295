"""What pruning the engine's volumes leaves alone."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.kube.kinds.projects import PROJECT_LABEL
from sextant._systems.containers.docker.api.calls import Call
from sextant._systems.containers.docker.api.volumes import prune_volumes
from sextant._systems.containers.docker.errors import InvalidParameterError
from sextant._systems.containers.docker.filters import Filters
from sextant._systems.containers.docker.model.extension import VolumeExtension
from sextant._systems.containers.docker.volumes.catalog import Catalog
from sextant._systems.containers.docker.volumes.volume import Volume

MOUNT = {"name": "data", "persistentVolumeClaim": {"claimName": "data"}}


def catalog_with_claim(tmp_path, labels):
    client = Mock(get=AsyncMock(), list=AsyncMock(), delete=AsyncMock())
    client.get.return_value = {"metadata": {"name": "data", "namespace": "default", "uid": "1", "labels": labels}}
    client.list.return_value = {"items": []}
    node = SimpleNamespace(data_dir=tmp_path)
    daemon = SimpleNamespace(client=client, node=node, directory=tmp_path, events=Mock(), now=int)
    catalog = Catalog(daemon, tmp_path)
    catalog.volumes["data"] = Volume("data", 0, claim="data", extension=VolumeExtension("default", "shop"))
    return catalog, client


@pytest.mark.parametrize(
    ("labels", "pruned"), [({PROJECT_LABEL: "shop"}, ["data"]), ({PROJECT_LABEL: "blog"}, []), ({"app": "chart"}, [])]
)
async def test_only_a_claim_of_the_volumes_own_project_is_pruned(tmp_path, labels, pruned):
    catalog, client = catalog_with_claim(tmp_path, labels)
    assert (await catalog.prune(Filters(), includes_named=True))["VolumesDeleted"] == pruned
    assert client.delete.called == bool(pruned)


@pytest.mark.parametrize("plural", ["deployments", "statefulsets", "cronjobs"])
async def test_the_claim_of_a_workload_without_pods_is_not_pruned(tmp_path, plural):
    spec = {"template": {"metadata": {}, "spec": {"containers": [], "volumes": [MOUNT]}}}
    workload = {"metadata": {"name": "job"}, "spec": {"jobTemplate": {"spec": spec}} if plural == "cronjobs" else spec}
    catalog, client = catalog_with_claim(tmp_path, {PROJECT_LABEL: "shop"})
    client.list.side_effect = lambda resource, *_, **__: {"items": [workload] if resource.plural == plural else []}
    assert (await catalog.prune(Filters(), includes_named=True))["VolumesDeleted"] == []
    client.delete.assert_not_called()


async def test_an_old_client_cannot_ask_to_spare_named_volumes():
    engine = AsyncMock()
    engine.volumes.catalog.prune.return_value = {}
    with pytest.raises(InvalidParameterError, match="only one value"):
        await prune_volumes(Call(engine, None, (1, 41), "", {"filters": ['{"all": ["false"]}']}))
    engine.volumes.catalog.prune.assert_not_called()
