"""An index from pods to the autoscalers whose targets select them."""

from collections.abc import Iterable

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import Selector
from sextant._shared.kube.apimachinery.meta import labels
from sextant._shared.kube.client.cache.indexer import Indexer, split_key
from sextant._systems.kubernetes.controllers.selectors import SelectorIndex


class TargetSelectors:
    """The last known pod selector of each autoscaler's scale target, by autoscaler key."""

    def __init__(self) -> None:
        self._selectors: dict[str, Selector] = {}
        self._equalities = Indexer()
        self._index = SelectorIndex(self._equalities)

    def put(self, key: str, selector: Selector) -> None:
        namespace, name = split_key(key)
        demanded = {
            requirement.key: requirement.values[0]
            for requirement in selector.requirements
            if requirement.operator in {"=", "=="}
        }
        spec = {"selector": {"matchLabels": demanded}}
        self._equalities.put({"kind": "Scale", "metadata": {"namespace": namespace, "name": name}, "spec": spec})
        self._selectors[key] = selector

    def remove(self, key: str) -> None:
        self._equalities.remove(key)
        self._selectors.pop(key, None)

    def selecting(self, pods: Iterable[JSONObject]) -> set[str]:
        return {
            key for pod in pods for key in self._index.keys_selecting(pod) if self._selectors[key].matches(labels(pod))
        }
