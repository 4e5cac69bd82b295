"""Who may see and control the containers, volumes and images that the nodes report."""

import pytest

from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client.docker_inventory import control_container, read_containers, read_disk_usage
from sextant._shared.kube.client.resources import CLUSTERROLEBINDINGS, CLUSTERROLES, ROLEBINDINGS, ROLES
from sextant._shared.kube.kinds.containers import ContainerState
from sextant._shared.kube.kinds.docker_inventory import Container, Containers, DiskUsage, Image, User, Volume
from sextant._systems.kubernetes.apiserver.docker_inventory import DockerInventoryHandler
from sextant._tools.simulation.cluster import Cluster, ClusterOptions
from sextant._tools.simulation.nodes import default_nodes
from tests.support.applications import RBAC, obj

pytestmark = pytest.mark.slow

OWN = Container("a" * 64, "own", "default", ContainerState("own", "running"))
OTHERS = Container("b" * 64, "other", "kube-public", ContainerState("other", "running"))
USERS = [User("Container", one.namespace, one.name) for one in (OWN, OTHERS)]
VOLUMES = [Volume(f"of-{namespace}", namespace, "", 1, users=USERS) for namespace in ("default", "kube-public", "")]
REPORTS = {
    "containers": Containers([OWN, OTHERS]),
    "diskusage": DiskUsage(VOLUMES, [Image("sha256:1", "a", [], 1, 1, 1, USERS)]),
}


async def grant(admin, name, verbs, resources, namespace="default"):
    role, binding = (ROLES, ROLEBINDINGS) if namespace else (CLUSTERROLES, CLUSTERROLEBINDINGS)
    rules = [{"apiGroups": [""], "resources": resources, "verbs": verbs}]
    await admin.create(role, obj(role.kind, name, RBAC, rules=rules), namespace)
    link = {"roleRef": {"kind": role.kind, "name": name}, "subjects": [{"kind": "User", "name": "ann"}]}
    await admin.create(binding, obj(binding.kind, name, RBAC, **link), namespace)


async def test_each_part_and_action_takes_the_rights_to_its_objects(monkeypatch):
    async def ask_all(_handler, subject, *_):
        return {"a": REPORTS[subject]}, []

    async def send_action(_handler, _node, container_id, action):
        sent.append((container_id, action))

    sent = []
    monkeypatch.setattr(DockerInventoryHandler, "_ask_all", ask_all)
    monkeypatch.setattr(DockerInventoryHandler, "_send_action", send_action)
    async with Cluster(ClusterOptions(nodes=default_nodes(1))) as cluster:
        admin, ann = cluster.client(), cluster.client("ann", ())
        for read in (read_containers, read_disk_usage):
            with pytest.raises(StatusError, match="cannot list"):
                await read(ann, "default")
        await grant(admin, "read", ["list"], ["pods", "persistentvolumeclaims"])
        await grant(admin, "nodes", ["list"], ["nodes"], "")
        assert (await read_containers(ann, "default")).items == [OWN]
        usage = await read_disk_usage(ann, "default")
        assert [volume.name for volume in usage.volumes] == ["of-default"]
        assert [(one.users, one.hidden_users) for one in (*usage.volumes, *usage.images)] == [(USERS[:1], 1)] * 2
        assert (await read_disk_usage(ann, "")).volumes == []
        assert (await read_disk_usage(admin, "")).volumes == VOLUMES

        with pytest.raises(StatusError, match="cannot patch"):
            await control_container(ann, OWN, "stop")
        await grant(admin, "act", ["patch"], ["pods"])
        await control_container(ann, OWN, "stop")
        for container, action in ((OWN, "remove"), (OTHERS, "stop")):
            with pytest.raises(StatusError, match="is forbidden"):
                await control_container(ann, container, action)
    assert sent == [(OWN.id, "stop")]


async def test_a_silent_node_is_not_taken_for_one_without_containers():
    silent = {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}
    assert (
        await DockerInventoryHandler(None, None)._ask(silent, "containers", Containers, 1) == "it has stopped reporting"
    )
