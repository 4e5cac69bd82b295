"""What was deployed decides whose files are saved, and not what the folder looks like afterwards."""

from unittest.mock import AsyncMock

import pytest

from sextant._cluster.layout import Layout
from sextant._shared.foundation.clock import VirtualClock
from sextant._shared.kube.client.resources import CONFIGMAPS
from sextant._shared.kube.kinds.project_updates import IMAGES_KEY
from sextant._tools.project.copy_back import fetched, interpreters
from sextant._tools.project.copy_back.deployed_images import read_images
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.workloads import SYNC_ANNOTATION

IMAGE = "registry.example/api:0123456789ab"
SUCCESS, FAILURE, KILLED = {"exitCode": 0}, {"exitCode": 1}, {"exitCode": 137, "reason": "OOMKilled"}
NO_PROGRAM = {"exitCode": 128, "message": 'exec: "python3": executable file not found in $PATH'}


def pod_of(image):
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "api-1", "namespace": "default", "uid": "1"},
        "spec": {"containers": [{"name": "api", "image": image}]},
        "status": {"containerStatuses": [{"name": "api", "containerID": "containerd://1", "state": {"running": {}}}]},
    }


class Client:
    """Holds a project's record. The pods that it creates end as ``ends`` says."""

    def __init__(self):
        self.clock, self.data, self.ends = VirtualClock(), {}, []
        self.create, self.delete = AsyncMock(return_value=pod_of(IMAGE)), AsyncMock()

    async def get(self, resource, *_):
        if resource == CONFIGMAPS:
            return {"data": self.data}
        return {"status": {"containerStatuses": [{"state": {"terminated": self.ends.pop(0)}}]}}

    async def patch(self, _resource, _name, patch, _namespace):
        self.data |= patch["data"]


class Project:
    """Its folder ``api`` is a Node.js program without a Dockerfile, whose pod is on another runtime."""

    def __init__(self, root, monkeypatch):
        self.root, self.api, self.pod = root, root / "api", pod_of(IMAGE)
        self.api.mkdir()
        (self.api / "package.json").write_text('{"scripts": {"start": "node server.js"}}')
        (self.api / "server.js").touch()
        self.client, self.said, self.fetch = Client(), [], AsyncMock(return_value="")
        self.files = fetched.FetchedFiles(self.client, "shop", "default", Layout(root / ".cluster"), self.said.append)
        monkeypatch.setattr(fetched, "deployed_folder", AsyncMock(side_effect=lambda *_: self.root))
        monkeypatch.setattr(fetched.FetchedFiles, "_pods", AsyncMock(return_value=[self.pod]))
        monkeypatch.setattr(fetched.FetchedFiles, "_try_fetch", self.fetch)

    async def deploy(self, image=IMAGE, *, is_copy):
        await self.files.remember([pod_of(image)], {image: self.api} if is_copy else {}, self.root)

    async def remove(self):
        """Return the folder and the interpreter of each container that was read."""
        await self.files.set_aside(lambda _: True)
        assert self.client.delete.call_count == self.client.create.call_count
        return [(call.args[1].path, call.args[2]) for call in self.fetch.call_args_list]

    def add_dockerfile(self):
        (self.api / "Dockerfile").write_text("FROM scratch\n")

    def rename(self):
        self.api.rename(self.root / "backend")


@pytest.fixture
def project(tmp_path, monkeypatch):
    return Project(tmp_path, monkeypatch)


@pytest.mark.parametrize("edit", [Project.add_dockerfile, Project.rename])
async def test_a_copy_is_read_whatever_has_become_of_its_folder(project, edit):
    await project.deploy(is_copy=True)
    edit(project)
    await project.deploy("registry.example/api:ba9876543210", is_copy=False)
    assert await project.remove() == [(project.api, interpreters.NODE)]


async def test_the_image_of_a_dockerfile_outside_its_folder_is_not_read(project):
    await project.deploy(is_copy=False)
    assert (await project.remove(), project.said) == ([], [])


async def test_a_copy_is_kept_if_the_project_has_moved(project):
    await project.deploy(is_copy=True)
    project.root = None
    with pytest.raises(DevError, match=r"api-1 is kept.*not where it was deployed from"):
        await project.remove()


async def test_images_without_pods_are_forgotten(project):
    failed, newest = "registry.example/api:111111111111", "registry.example/api:222222222222"
    for image in (IMAGE, failed, newest):
        await project.deploy(image, is_copy=True)
    assert (await read_images(project.client, "shop", "default")).keys() == {IMAGE, newest}


@pytest.mark.parametrize("edit", [Project.add_dockerfile, Project.rename])
@pytest.mark.parametrize("annotations", [{}, {f"{SYNC_ANNOTATION}api": "api"}], ids=["unsynced", "synced by 0.2.0"])
async def test_an_unrecorded_copy_is_recognised_by_its_image(project, edit, annotations):
    edit(project)
    project.pod["metadata"]["annotations"] = annotations
    project.client.ends = [NO_PROGRAM, SUCCESS]
    assert await project.remove() == [(project.root, interpreters.NODE)]


@pytest.mark.parametrize("data", [{}, {IMAGES_KEY: "damaged"}])
async def test_an_unrecorded_image_of_a_dockerfile_is_not_read(project, data):
    project.client.data, project.client.ends = data, [FAILURE, NO_PROGRAM]
    assert (await project.remove(), project.said, project.client.ends) == ([], [], [])


async def test_an_image_that_does_not_answer_is_read_or_kept(project):
    project.client.ends = [KILLED, KILLED]
    assert await project.remove() == [(project.api, interpreters.NODE)]
    project.add_dockerfile()
    with pytest.raises(DevError, match=r"api-1 is kept.*its image cannot be examined: OOMKilled"):
        await project.remove()
