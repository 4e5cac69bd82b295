"""An operator's caches: all objects of the kinds that it reconciles or watches, and only its own of other kinds.

``ctx.apply`` labels what it makes, so that the API server selects it. A child without the label, such as one that
``ctx.client`` or another controller has created, is recognised by its owner reference in a second watch.
"""

import hashlib
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.validation import qualified_name
from sextant._shared.kube.client.cache.factory import InformerFactory
from sextant._shared.kube.client.cache.informer import SharedInformer
from sextant._shared.kube.client.resources import ResourceType
from sextant._shared.kube.client.rest import Selection

_LABEL_DOMAIN: Final = "applied-by.sextant.dev"


@dataclass(frozen=True, slots=True)
class KindCache:
    """The cached objects of one kind. With a ``label``, these are only the operator's own."""

    informers: tuple[SharedInformer, ...]
    """The first one receives what the operator applies."""
    label: str = ""

    @property
    def is_complete(self) -> bool:
        """Whether an object that is not in the cache does not exist."""
        return not self.label and self.informers[0].has_synced

    def receives(self, obj: JSONObject) -> bool:
        """Whether ``wait_for`` can wait for this object's resourceVersion."""
        return self.informers[0].has_synced and (not self.label or self.label in meta.labels(obj))

    async def wait_for(self, resource_version: str) -> None:
        await self.informers[0].wait_for(resource_version)

    def get(self, key: str) -> JSONObject | None:
        for informer in self.informers:
            if (found := informer.store.get(key)) is not None:
                return found
        return None

    def objects(self, namespace: str = "") -> list[JSONObject]:
        first, *others = self.informers
        found = first.lister.list(namespace)
        for informer in others:  # for a moment, an object that has got the label is in both
            found += [obj for obj in informer.lister.list(namespace) if meta.key_of(obj) not in first.store]
        return found


def operator_caches(
    informers: InformerFactory,
    operator: str,
    namespace: str,
    whole: Iterable[ResourceType],
    owned: Collection[tuple[ResourceType, ResourceType]],
) -> dict[ResourceType, KindCache]:
    """Request the informers of an operator. ``owned`` holds pairs of an owner's kind and a kind of its children."""
    caches = {resource: KindCache((informers.informer(resource, namespace),)) for resource in whole}
    label = _label_of(operator)
    for _, resource in owned:
        if resource in caches:
            continue
        owner_kinds = {owner.kind for owner, child in owned if child == resource}
        labelled = informers.informer(resource, namespace, Selection(labels=label))
        unlabelled = informers.filtered(
            resource, namespace, Selection(labels=f"!{label}"), partial(_is_controlled_by, owner_kinds)
        )
        caches[resource] = KindCache((labelled, unlabelled), label)
    return caches


def _label_of(operator: str) -> str:
    """Return the label's key. Each operator has its own, so that two can apply fields of one object."""
    key = f"{_LABEL_DOMAIN}/{operator}"
    is_invalid = qualified_name(key)
    return f"{_LABEL_DOMAIN}/{hashlib.sha256(operator.encode()).hexdigest()[:16]}" if is_invalid else key


def _is_controlled_by(kinds: Collection[str], obj: JSONObject) -> bool:
    controller = meta.controller_of(obj)
    return controller is not None and controller["kind"] in kinds
