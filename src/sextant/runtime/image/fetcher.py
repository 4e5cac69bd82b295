"""The servers of one pull, asked in their order."""

import logging
from collections.abc import Awaitable, Callable, Sequence
from collections.abc import Set as AbstractSet
from typing import TypeVar

from sextant.images.oci.reference import Reference, is_digest
from sextant.images.remote.client import Registry
from sextant.images.remote.hosts import PULL, RESOLVE
from sextant.runtime.errors import CRIError, UnavailableError
from sextant.wire.http.messages import TransportError

T = TypeVar("T")

logger = logging.getLogger("sextant.runtime.transfer")


class Fetcher:
    """The mirrors of ``reference``, then its registry."""

    def __init__(self, registries: Sequence[Registry], reference: Reference) -> None:
        self.registries = registries
        self._reference = reference

    async def ask(
        self, question: Callable[[Registry], Awaitable[T]], needed: AbstractSet[str] = frozenset({PULL})
    ) -> T:
        """The answer of the first server that has one; else the failure of the last, which is nearest to the source."""
        reference = self._reference
        able = [one for one in self.registries if needed <= one.server.capabilities]
        for one in able:
            try:
                return await question(one)
            except (CRIError, TransportError) as problem:
                if one is not able[-1]:
                    logger.info("registry %s is passed over for %s: %s", one.server.host, reference, problem)
                elif isinstance(problem, TransportError):
                    raise UnavailableError(f'failed to pull image "{reference}": {problem}') from problem
                else:
                    raise
        raise UnavailableError(f'failed to pull image "{reference}": no host is configured that may {sorted(needed)}')

    async def manifest(self, reference: Reference, target: str) -> tuple[str, bytes, str]:
        """Digest, bytes and content type of a manifest, by tag or digest."""
        needed = {PULL} if is_digest(target) else {PULL, RESOLVE}
        return await self.ask(lambda one: one.manifest(reference, target), needed)
