"""What ``@crd`` generates, in Sextant's API server and in the original: schemas, scale, and the life of a version."""

import pytest
from msgspec import Struct, defstruct

from sextant._shared.kube.apimachinery.schema import check_structural
from sextant._shared.kube.apimachinery.status import StatusError
from sextant._shared.kube.client import types
from sextant._shared.kube.client.controller.custom import CustomResource, crd, definition_of, merged_manifests
from sextant._shared.kube.client.controller.installation import install_definitions
from sextant._shared.kube.client.controller.stored_versions import MigrationError, migrate
from sextant._shared.kube.client.controller.structural import schema_of
from sextant._shared.kube.client.resources import CUSTOMRESOURCEDEFINITIONS
from sextant._shared.kube.client.types import PodTemplateSpecInput, ResourceRequirementsInput, TolerationInput
from sextant._shared.kube.client.types.index import DEFINITIONS
from sextant._tools.testkit.kube_apiserver import SEXTANT, Commands, started
from tests.support.peers import find_peer
from tests.support.waits import becomes


class FleetSpec(Struct):
    """What the fleet should be."""

    replicas: int = 1
    resources: ResourceRequirementsInput | None = None
    tolerations: list[TolerationInput] = []
    template: PodTemplateSpecInput | None = None


class FleetStatus(Struct):
    replicas: int = 0
    selector: str = ""


@crd(group="example.com", scale=(".spec.replicas", ".status.replicas", ".status.selector"))
class Fleet(CustomResource[FleetSpec, FleetStatus]):
    """A group of ships."""


def disk(version, **options):
    class Disk(CustomResource[defstruct("Spec", [("size", int)]), None]):
        pass

    return definition_of(crd(group="example.com", version=version, **options)(Disk))


@pytest.fixture(params=["sextant", pytest.param("original", marks=pytest.mark.long)])
async def client(request, tmp_path):
    commands = SEXTANT if request.param == "sextant" else Commands([find_peer("kube-apiserver")], [find_peer("etcd")])
    async with started(commands, tmp_path) as server:
        yield server.client


def test_every_built_in_type_has_a_structural_schema():
    for names in DEFINITIONS.values():
        schema = schema_of(getattr(types, names[1]))
        assert not check_structural({"type": "object", "properties": {"field": schema}}), names


async def test_built_in_types_are_validated_and_the_scale_has_a_selector(client):
    definition = definition_of(Fleet)
    fleets = definition.resource
    await install_definitions(client, [definition.manifest()], "test")
    stored = await client.get(CUSTOMRESOURCEDEFINITIONS, "fleets.example.com")
    schema = stored["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    spec = schema["properties"]["spec"]
    assert (schema["description"], spec["description"]) == ("A group of ships.", "What the fleet should be.")
    assert (
        "maximum amount of compute resources" in spec["properties"]["resources"]["properties"]["limits"]["description"]
    )
    for wrong, place in (
        ({"resources": {"limits": {"memory": "1 GB"}}}, "spec.resources.limits.memory"),
        ({"tolerations": [{"effect": "Sometimes"}]}, r"spec.tolerations\[0\].effect"),
        ({"template": {"spec": {"containers": [{"image": "a"}]}}}, r"spec.template.spec.containers\[0\].name"),
    ):
        with pytest.raises(StatusError, match=place):
            await client.create(fleets, {"metadata": {"name": "a"}, "spec": wrong}, "default")
    container = {"name": "a", "ports": [{"containerPort": 80}], "readinessProbe": {"httpGet": {"port": "web"}}}
    template = {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [container]}}
    good = {"replicas": 2, "resources": {"limits": {"cpu": 2, "memory": "1.5Gi"}}, "template": template}
    assert (await client.create(fleets, {"metadata": {"name": "a"}, "spec": good}, "default"))["spec"] == good
    await client.patch(fleets, "a", {"status": {"replicas": 1, "selector": "a=b"}}, "default", subresource="status")
    assert (await client.get(fleets, "a", "default", subresource="scale"))["status"]["selector"] == "a=b"


async def test_a_version_is_deprecated_then_not_served_then_retired(client):
    async def release(*versions):
        await install_definitions(client, manifests := merged_manifests(versions), "test")
        return manifests[0]

    async def status_of(version):
        return (await client.transport.request("GET", version.resource.path("default"))).status

    old, new = disk("v1"), disk("v2")
    await release(old)
    await client.create(old.resource, {"metadata": {"name": "a"}, "spec": {"size": 1}}, "default")
    with pytest.raises(MigrationError, match="as v1, not v2"):
        await migrate(client, new.manifest())
    await release(disk("v1", storage=False, deprecated="use v2"), new)
    await becomes(lambda: status_of(new), 200)
    assert "use v2" in (await client.request("GET", old.resource.path("default"))).headers.get("warning")
    manifest = await release(disk("v1", storage=False, served=False), new)
    await becomes(lambda: status_of(old), 404)
    with pytest.raises(StatusError, match="storedVersions"):
        await release(new)
    before = await client.get(new.resource, "a", "default")
    assert await migrate(client, manifest) == "disks.example.com: stored 1 object as v2; retired v1"
    assert await migrate(client, manifest) == "disks.example.com: only v2 is stored"
    await release(new)
    after = await client.get(new.resource, "a", "default")
    assert after["spec"] == {"size": 1}
    assert after["metadata"]["resourceVersion"] != before["metadata"]["resourceVersion"]
