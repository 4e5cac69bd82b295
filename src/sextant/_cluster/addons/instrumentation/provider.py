"""Provides the distributions' images to the container runtime in place of a pull."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

from sextant._cluster.addons.instrumentation.distributions import DISTRIBUTIONS, Distribution
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.registry import Factory
from sextant._shared.images.content import ContentStore
from sextant._shared.images.errors import NotFoundError
from sextant._shared.images.oci.reference import Reference

if TYPE_CHECKING:
    from sextant._cluster.addons.instrumentation import image
else:
    image = DeferredModule("sextant._cluster.addons.instrumentation.image")


@dataclass(frozen=True, slots=True)
class DistributionProvider:
    """The runtime's ``image-provider`` plug-in for the distributions' images."""

    def offers(self, reference: Reference) -> bool:
        return self._distribution(reference) is not None

    async def provide(self, reference: Reference, content: ContentStore) -> str:
        distribution = self._distribution(reference)
        if distribution is None or str(reference) != distribution.image:
            raise NotFoundError(
                f"{reference} belongs to another version of Sextant than this node's: "
                "upgrade all machines, then delete the pod to have it made anew"
            )
        return (await image.build_distribution(distribution, content)).top.digest

    def _distribution(self, reference: Reference) -> Distribution | None:
        return next((one for one in DISTRIBUTIONS if one.repository == f"{reference.host}/{reference.path}"), None)


FACTORY = Factory("runtime.image-provider", "opentelemetry", DistributionProvider, lambda provider, _: provider)
