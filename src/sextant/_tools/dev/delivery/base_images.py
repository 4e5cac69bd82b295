"""Copies a Dockerfile's base images into the pipeline's registry, as steps see neither the node nor its mirrors."""

from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.errors import CodedError
from sextant._shared.images.local import LocalImage, pull_image
from sextant._shared.images.oci.platform import host_platform
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.wire.http.proxies import is_loopback
from sextant._tools.project.errors import DevError


async def copy_base_image(cache: BuildCache, registry: str, name: str, *, refreshes: bool = False) -> str:
    """Push the image that ``sextant dev`` would use for ``name``, and return the copy as ``NAME@DIGEST``.

    With ``refreshes`` it is pulled anew, and later calls keep to that. A remote ``registry``'s images stay as named.
    """
    reference = parse_reference(name)
    if reference.host == registry and (reference.digest or not is_loopback(registry)):
        return name
    key = f"refreshed {reference}"
    async with cache.locked(is_shared=True):
        try:
            image = await _refresh(cache, name, key) if refreshes else cache.image(key)
            image = image or await cache.base_image(name)
        except CodedError as problem:
            raise DevError(f"its base image {name} is not on the node and cannot be pulled: {problem}") from problem
        tag = f"digest-{image.top.digest.partition(':')[2][:64]}"  # keeps the copy from garbage collection
        copy = parse_reference(f"{registry}/sextant/bases/{reference.repository.lower().replace(':', '-')}:{tag}")
        cache.progress(f"copying {name} to {copy.repository}")
        async with cache.access.open(copy) as repository:
            await image.push(repository)
    return str(copy.with_digest(image.top.digest))


async def _refresh(cache: BuildCache, name: str, key: str) -> LocalImage | None:
    """Pull an image into the cache's entry ``key``, and return that entry. An image may exist only on the node."""
    try:
        async with cache.access.open(parse_reference(name)) as repository:
            cache.remember_image(key, await pull_image(repository, cache.content, host_platform()))
    except CodedError as problem:
        cache.progress(f"warning: {name} is not refreshed: {problem}")
    return cache.image(key)
