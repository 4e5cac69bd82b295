"""Pulls images. The node pulls with the user's logins, and does not keep them."""

import asyncio
from collections.abc import Iterable

from sextant._cluster.images import NodeImageStore
from sextant._shared.foundation.errors import SextantError, one_sentence
from sextant._shared.images.oci.reference import parse_reference
from sextant._shared.images.remote.access import user_access
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.errors import RefusalError


async def pull_all(session: Session, images: Iterable[str]) -> None:
    if failures := await try_pulls(session, images):
        raise RefusalError("\n".join(failures.values()))


async def try_pulls(session: Session, images: Iterable[str]) -> dict[str, str]:
    """Pull images side by side, and return the errors by image."""
    node = NodeImageStore(session.layout)
    access = user_access()
    failures = {}

    async def pull_one(image: str) -> None:
        session.output.event("Image", image, "Pulling")
        try:
            reference = parse_reference(image)
            await node.pull(image, await access.login(reference.host, reference.path))
        except SextantError as error:
            failures[image] = one_sentence(error)
        session.output.event("Image", image, f"Error {failures[image]}" if image in failures else "Pulled")

    await asyncio.gather(*map(pull_one, dict.fromkeys(images)))
    return failures
