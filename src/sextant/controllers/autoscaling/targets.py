"""An index from pods to the autoscalers whose targets select them."""

from collections.abc import Iterable

from sextant.apimachinery.labels import Selector
from sextant.apimachinery.meta import labels
from sextant.client.cache.indexer import Indexer, split_key
from sextant.controllers.selectors import SelectorIndex
from sextant.foundation.jsonio import JSONObject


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
