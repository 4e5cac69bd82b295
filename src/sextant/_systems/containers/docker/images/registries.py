"""Pulls and pushes, through the runtime's transfer service, and so with the node's mirrors and image policies."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import aclosing, contextmanager, suppress
from dataclasses import replace

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images import errors
from sextant._shared.images.oci.manifest import MAX_MANIFEST_BYTES, Descriptor, Index, load_object, parse_manifest
from sextant._shared.images.oci.platform import Platform
from sextant._shared.images.oci.reference import Reference
from sextant._shared.images.remote.auth import Credentials
from sextant._systems.containers.docker.errors import DockerError, ForbiddenError, NotFoundError, UnauthorizedError
from sextant._systems.containers.docker.images.catalog import Catalog
from sextant._systems.containers.docker.images.logins import Login, host_of
from sextant._systems.containers.docker.images.messages import Messages, layer_status
from sextant._systems.containers.docker.images.names import familiar, parse_name, parse_tag
from sextant._systems.containers.runtime.image.store import Image
from sextant._systems.containers.runtime.image.transfer import Transfer

_PROGRESS_SECONDS = 0.2


def _transfer(catalog: Catalog) -> Transfer:
    transfer: Transfer = catalog.daemon.plugin("transfer")
    return transfer


async def pull(
    catalog: Catalog, reference: Reference, login: Credentials, platform: Platform | None = None
) -> Messages:
    """Pull an image, or all of a repository if ``reference`` has no tag and no digest."""
    if familiar(reference.repository) == "scratch":
        raise ForbiddenError("'scratch' is a reserved name")
    wanted = [reference]
    is_newer = False
    with _pull_errors(reference):
        if not reference.target:
            async with _transfer(catalog).connect(reference, login) as repository:
                wanted = [parse_tag(reference.repository, tag) for tag in await repository.tags()]
        for one in wanted:
            before = catalog.named(one)
            async with aclosing(_Pull(catalog, one, platform).run(login)) as messages:
                async for message in messages:
                    yield message
            is_newer |= catalog.named(one) is not before
    outcome = "Downloaded newer image" if is_newer else "Image is up to date"
    yield {"status": f"Status: {outcome} for {familiar(reference)}"}


@contextmanager
def _pull_errors(reference: Reference) -> Iterator[None]:
    """Give a registry's refusals the status and words that clients look for."""
    try:
        yield
    except errors.VerificationError:
        raise
    except errors.NotFoundError as error:
        raise NotFoundError(f"manifest for {familiar(reference)} not found: manifest unknown: {error}") from error
    except errors.PermissionDeniedError as error:
        raise NotFoundError(
            f"pull access denied for {familiar(reference.repository)}, "
            f"repository does not exist or may require 'docker login': {error}"
        ) from error
    except errors.UnavailableError as error:
        raise DockerError(str(error)) from error


class _Pull:
    """The pull of one image. Its progress is read from the sizes of the files that it writes."""

    def __init__(self, catalog: Catalog, reference: Reference, platform: Platform | None) -> None:
        self._catalog = catalog
        self._platform = platform
        self._reference = reference
        self._digest = ""
        self._unsent: list[JSONObject] = []
        self._missing: list[Descriptor] = []
        self._downloaded: set[str] = set()
        self._layers: Sequence[Descriptor] = ()
        self._extracting_since: dict[str, float] = {}

    async def run(self, login: Credentials) -> Messages:
        task = asyncio.create_task(self._fetch(login), name=f"pull {self._reference}")
        try:
            while not task.done() or self._unsent:
                await asyncio.wait([task], timeout=_PROGRESS_SECONDS)
                self._unsent.extend([*self._progress(), *self._extraction()] or self._waiting())
                while self._unsent:
                    yield self._unsent.pop(0)
            task.result()
        finally:
            task.cancel()
        for layer in self._missing:
            yield layer_status(layer, "Pull complete")
        if self._digest:
            yield {"status": f"Digest: {self._digest}"}

    async def _fetch(self, login: Credentials) -> None:
        catalog, reference = self._catalog, self._reference
        inventory = catalog.inventory()
        image = await _transfer(catalog).pull(str(reference), login.to_cri(), self._resolved, platform=self._platform)
        names = [reference, reference.with_digest(self._digest)] if self._digest else [reference]
        catalog.claim(image, map(str, names), inventory)
        catalog.emit("pull", image, familiar(reference.repository), familiar(reference))

    def _resolved(self, digest: str, layers: Sequence[Descriptor]) -> None:
        self._digest = digest
        self._layers = layers
        self._missing = [layer for layer in layers if not self._catalog.content.has(layer.digest)]
        self._unsent.append({"status": f"Pulling from {self._reference.path}", "id": self._reference.target})
        for layer in layers:
            self._unsent.append(layer_status(layer, "Pulling fs layer" if layer in self._missing else "Already exists"))

    def _progress(self) -> Iterator[JSONObject]:
        content = self._catalog.content
        for layer in self._missing:
            if not content.has(layer.digest):
                with suppress(FileNotFoundError):  # it waits for its turn
                    yield layer_status(layer, "Downloading", content.ingest_path(layer.digest).stat().st_size)
            elif layer.digest not in self._downloaded:
                self._downloaded.add(layer.digest)
                yield layer_status(layer, "Download complete")

    def _extraction(self) -> Iterator[JSONObject]:
        """Report the seconds that each layer has been unpacking, as Docker does. Clients abort a silent pull."""
        now = asyncio.get_running_loop().time()
        for layer in self._layers:
            if layer.digest in self._catalog.node.unpacking and self._catalog.content.has(layer.digest):
                seconds = now - self._extracting_since.setdefault(layer.digest, now)
                detail = {"current": int(seconds) + 1, "units": "s"}
                yield layer_status(layer, "Extracting") | {"progressDetail": detail}

    def _waiting(self) -> Iterator[JSONObject]:
        """Report the layers that have no file yet, as while they are taken from a cache and verified."""
        return (layer_status(layer, "Waiting") for layer in self._missing if layer.digest not in self._downloaded)


def tagged_images(catalog: Catalog, reference: Reference) -> dict[Reference, Image]:
    """Return the image with a name, or the listed tags of a repository if ``reference`` has no tag and no digest."""
    if reference.target:
        return {reference: image} if (image := catalog.named(reference)) else {}
    named = {parse_name(name): listed for listed in catalog.all() for name in catalog.names(listed)}
    return {name: listed for name, listed in named.items() if name.tag and replace(name, tag="") == reference}


async def push(catalog: Catalog, reference: Reference, login: Credentials) -> Messages:
    yield {"status": f"The push refers to repository [{reference.repository}]"}
    if reference.digest:
        raise DockerError("cannot push a digest reference")
    images = tagged_images(catalog, reference)
    if not images and tagged_images(catalog, replace(reference, tag="")):
        raise DockerError(f"tag does not exist: {familiar(reference)}")
    if not images:
        raise DockerError(f"An image does not exist locally with the tag: {familiar(reference.repository)}")
    async with catalog.node.lease(), _transfer(catalog).connect(reference, login) as repository:
        for name, image in images.items():
            manifest, _ = catalog.node.read(image.manifest)
            for layer in manifest.layers:
                yield layer_status(layer, "Preparing")
                with catalog.content.path(layer.digest).open("rb") as file:
                    await repository.put_blob(layer, file)
                yield layer_status(layer, "Pushed")
            await repository.put_blob(manifest.config, catalog.content.read(image.id))
            pushed = await repository.put_manifest(manifest.media_type, catalog.content.read(image.manifest), name.tag)
            if catalog.is_listed(image):
                catalog.add_names(image.manifest, [str(name.with_digest(pushed.digest))])
            catalog.emit("push", image, familiar(name.repository), familiar(name))
            yield {"status": f"{name.tag}: digest: {pushed.digest} size: {pushed.size}"}
            yield {"progressDetail": {}, "aux": {"Tag": name.tag, "Digest": pushed.digest, "Size": pushed.size}}


async def check_login(catalog: Catalog, login: Login) -> None:
    registry = Reference(host_of(login.server_address), "")
    parse_name(f"{registry.host}/any")
    try:
        async with _transfer(catalog).connect(registry, login.credentials) as repository:
            await repository.check_login()
    except errors.PermissionDeniedError as error:
        raise UnauthorizedError(str(error)) from error


async def describe(catalog: Catalog, reference: Reference, login: Credentials) -> JSONObject:
    """Return a remote image's descriptor and platforms."""
    async with _transfer(catalog).connect(reference, login) as repository:
        top, data = await repository.manifest(reference.target)
        document = parse_manifest(data, top.media_type)
        if isinstance(document, Index):
            platforms = [entry.platform for entry in document.manifests]
        elif document.config.size > MAX_MANIFEST_BYTES:
            raise DockerError(f"the config of {reference} has more than {MAX_MANIFEST_BYTES} bytes")
        else:
            config = load_object(await repository.blob(document.config), "image config")
            platforms = [{key: config[key] for key in ("architecture", "os", "variant") if config.get(key)}]
    return {"Descriptor": top.to_json(), "Platforms": platforms}
