"""Access to the local node's images through the CRI socket, and to the cluster's build cache."""

import asyncio
import json
import tempfile
from collections.abc import Callable, Container, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from sextant._cluster import outbound
from sextant._cluster.invocation import to_type
from sextant._cluster.layout import Layout
from sextant._cluster.settings import ClusterSettings, load_settings, lock_holder
from sextant._shared.cri.json_calls import IMAGES, PULL_SECONDS, RUNTIME, CRIError, call_json
from sextant._shared.cri.pulls import pull_image
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.request import BuildKit
from sextant._shared.images.building.steps import Progress
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import with_login_source
from sextant._shared.images.local import LocalImage
from sextant._shared.images.remote.access import Access
from sextant._shared.images.remote.auth import Credentials
from sextant._shared.images.remote.cluster_route import ALL_PORTS
from sextant._shared.wire.http.client import HttpClient
from sextant._shared.wire.http.messages import TransportError
from sextant._systems.containers.docker.access import EngineError, find_builder

_REPEATABLE = frozenset({"ImageFsInfo", "ImageStatus", "ImportImage", "ListContainers", "ListImages", "RemoveImage"})


class NoNodeError(SextantError):
    """The local node is not running, or its container runtime does not respond."""


class NodeImageStore:
    """A CRI client for the images of the local node."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout

    def require_node(self) -> None:
        if not self._layout.cri_socket.exists():
            status, up = to_type("status", layout=self._layout), to_type("up", layout=self._layout)
            raise NoNodeError(
                f"no node runs in {self._layout.root}, and images belong to a node: "
                f"see '{status}', or start it with '{up}'"
            )

    async def call(self, method: str, body: JSONObject, service: str = IMAGES) -> JSONObject:
        """Make one CRI call.

        ``NoNodeError`` is raised only if the runtime does not respond, not if a registry is unreachable.
        An idempotent call is repeated once if its connection breaks: on an overloaded machine, the runtime's time
        limit for a request's head can pass before the request is read.
        """
        self.require_node()
        transport = HttpClient(f"unix://{self._layout.cri_socket}")
        try:
            if method == "PullImage":
                return await pull_image(partial(call_json, transport, service, seconds=None), body)
            try:
                return await call_json(transport, service, method, body, PULL_SECONDS)
            except CRIError as error:
                if not (method in _REPEATABLE and isinstance(error.__cause__, TransportError) and error.__cause__.sent):
                    raise
            return await call_json(transport, service, method, body, PULL_SECONDS)
        except CRIError as error:
            if isinstance(error.__cause__, TransportError):
                status = to_type("status", layout=self._layout)
                raise NoNodeError(f"the node does not answer, see '{status}': {error}") from error
            raise
        finally:
            await transport.close()

    async def has(self, name: str) -> bool:
        return bool((await self.call("ImageStatus", {"image": {"image": name}})).get("image"))

    async def config(self, name: str) -> JSONObject | None:
        """Return the ``config`` section of an image's configuration; None if the node lacks the image."""
        status = await self.call("ImageStatus", {"image": {"image": name}, "verbose": True})
        if not status.get("image"):
            return None
        return dict(json.loads(status["info"]["info"])["imageSpec"].get("config") or {})

    async def pull(self, name: str, login: Credentials) -> str:
        """Have the node pull an image with ``login``, which it does not keep, and return the image's id."""
        try:
            reply = await self.call("PullImage", {"image": {"image": name}, "auth": login.to_cri()})
        except CRIError as error:
            raise CRIError(error.code, with_login_source(str(error), login.source)) from error
        return str(reply.get("imageRef", ""))

    async def load(self, image: LocalImage, name: str, *aliases: str) -> None:
        """Import the image under ``name`` and its ``aliases``, sending only the blobs that the node lacks."""
        self.require_node()
        on_node = ContentStore(self._layout.runtime / "content")
        present = set(on_node.digests())
        try:
            await self._import(image, name, aliases, omit=present)
        except CRIError:
            has_collected_garbage = not all(map(on_node.has, present))
            if not has_collected_garbage:
                raise
            await self._import(image, name, aliases, omit=())

    async def _import(self, image: LocalImage, name: str, aliases: Sequence[str], *, omit: Container[str]) -> None:
        with tempfile.NamedTemporaryFile(dir=self._layout.run, prefix="image-", suffix=".tar") as archive:
            await asyncio.to_thread(image.save, Path(archive.name), name, omit, aliases=aliases)
            await self.call("ImportImage", {"path": archive.name})

    async def prune(self, is_unwanted: Callable[[list[str]], bool]) -> list[str]:
        """Remove the node's images, pinned or not, that no container uses, and return their names.

        Only those are removed for whose list of tags ``is_unwanted`` returns True.
        """
        containers = (await self.call("ListContainers", {}, RUNTIME)).get("containers") or ()
        used = {container.get(field) for container in containers for field in ("imageRef", "imageId")}
        removed: list[str] = []
        for image in (await self.call("ListImages", {})).get("images") or ():
            tags = image.get("repoTags") or []
            is_used = not used.isdisjoint([image["id"], *(image.get("repoDigests") or ())])
            if not is_used and is_unwanted(tags) and await self._remove_unless_shared(image["id"]):
                removed += tags or [image["id"]]
        return removed

    async def _remove_unless_shared(self, image_id: str) -> bool:
        """Remove an image and return True, unless a container of a further node uses it."""
        try:
            await self.call("RemoveImage", {"image": {"image": image_id}})
        except CRIError as error:
            if error.code != "FAILED_PRECONDITION":
                raise
            return False
        return True


def open_build_cache(layout: Layout, access: Access, progress: Progress) -> BuildCache:
    """Open the cluster's image build cache.

    It gets base images from the local node and through the cluster's registry mirrors. Builds go out as the
    cluster does: its proxy and CA variables are set in this process, unless that has its own.
    """
    outbound.export_for_builds(layout, load_settings(layout) or ClusterSettings())
    access = replace(access, hosts_directories=[layout.root / "certs.d", *access.hosts_directories])
    settings = load_settings(layout)
    if settings is not None and settings.has_balancer and layout.kubeconfig.exists():
        from sextant._cluster.balancer.registries import control_planes_of

        own_ports = ALL_PORTS if "registry" in settings.added else ()
        access = replace(
            access, cluster_route=lambda: asyncio.to_thread(control_planes_of, layout, layout.kubeconfig, own_ports)
        )
    cache = BuildCache(layout.build_cache, layout.runtime, access, progress)
    cache.closed_ranges = closed_ranges(layout)
    cache.find_buildkit = partial(_find_buildkit, layout, progress)
    return cache


def closed_ranges(layout: Layout) -> tuple[str, ...]:
    """Return the addresses of the local cluster's pods and Services, which build code may not reach."""
    settings = load_settings(layout)
    return (settings.cluster_cidr, settings.pod_cidr, settings.service_cidr) if settings and settings.node else ()


async def _find_buildkit(layout: Layout, progress: Progress, is_needed: bool) -> BuildKit | str:
    """Return the running cluster's BuildKit, or why there is none.

    After a pull of BuildKit has failed, it is tried again only if it ``is_needed``, so that no other build waits.
    """
    if not layout.docker_socket.exists():
        return f"no cluster with a node runs in {layout.root}"
    try:
        builder = await find_builder(layout.docker_socket, is_probe=True)
        if builder.may_pull:
            progress("looking for BuildKit, which the cluster pulls once")
        if builder.is_buildkit or builder.may_pull or is_needed:
            builder = await find_builder(layout.docker_socket)
    except EngineError as error:
        return str(error)
    if not builder.is_buildkit:
        return builder.reason.partition(". To build with buildah")[0]
    return BuildKit(
        builder.client,
        builder.address,
        has_machines_network=lock_holder(layout.keeper_lock) is None,
        gateway=builder.gateway,
    )
