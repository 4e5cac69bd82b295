"""Cache of the parsed webhook configurations and admission policies, which every write consults."""

from collections.abc import Callable, Hashable, Sequence
from typing import Any, Final

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._systems.kubernetes.apiserver.admission.matching import GROUP
from sextant._systems.kubernetes.apiserver.objects.contract import WatchEvent
from sextant._systems.kubernetes.apiserver.objects.resources import ResourceRegistry

KINDS: Final = (
    "mutatingwebhookconfigurations",
    "validatingwebhookconfigurations",
    "mutatingadmissionpolicies",
    "mutatingadmissionpolicybindings",
    "validatingadmissionpolicies",
    "validatingadmissionpolicybindings",
)


class ConfigCache:
    """Cache of all objects of one kind, by name. The objects are shared: do not modify them."""

    def __init__(self) -> None:
        self._objects: dict[str, JSONObject] = {}
        self._sorted: Sequence[JSONObject] | None = ()
        self._derived: dict[Hashable, Any] = {}

    def observe(self, event: WatchEvent) -> None:
        if event.type == "DELETED":
            self._objects.pop(meta.name(event.object), None)
        else:
            self._objects[meta.name(event.object)] = event.object
        self._sorted = None
        self._derived = {}

    def derived[T](self, key: Hashable, derive: Callable[[Sequence[JSONObject]], T]) -> T:
        """Return ``derive(self.all())``, which is kept under ``key`` until an object changes."""
        if key not in self._derived:
            self._derived[key] = derive(self.all())
        found: T = self._derived[key]
        return found

    def all(self) -> Sequence[JSONObject]:
        """Return the objects sorted by name, which is the order of evaluation."""
        if self._sorted is None:
            self._sorted = [self._objects[name] for name in sorted(self._objects)]
        return self._sorted


async def follow(registry: ResourceRegistry) -> dict[str, ConfigCache]:
    """Start a cache for each kind of webhook configuration, admission policy and policy binding.

    Returns the synced caches, keyed by the resource's plural name.
    """
    found = {plural: ConfigCache() for plural in KINDS}
    for plural, objects in found.items():
        registered = registry.any_version(GROUP, plural)
        assert registered is not None, f"the catalogue always has {plural}"
        await registered.store.observe(objects.observe)
    return found
