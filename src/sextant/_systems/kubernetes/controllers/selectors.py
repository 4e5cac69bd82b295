"""A reverse index from a pod's labels to the objects whose selectors match it."""

from collections.abc import Iterable, Iterator, Mapping

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery.labels import (
    NOTHING,
    Selector,
    SelectorError,
    selector_from_label_selector,
    selector_from_set,
)
from sextant._shared.kube.apimachinery.meta import key_of, labels
from sextant._shared.kube.client.cache.indexer import Indexer

_KEYS_INDEX = "selector-keys"
_LABELS_INDEX = "selector-labels"
_PLAIN_KINDS = frozenset({"Service", "ReplicationController"})


def selector_of(obj: JSONObject) -> Selector:
    """Parse an object's ``spec.selector``.

    It is a plain label map in the oldest kinds, such as Service, and a LabelSelector in the others.
    """
    selector = obj["spec"].get("selector")
    if obj["kind"] in _PLAIN_KINDS:
        return selector_from_set(selector) if selector else NOTHING
    return selector_from_label_selector(selector)


class SelectorIndex:
    """Indexes objects by the labels that their selectors require.

    A lookup costs one probe per distinct set of label keys in use, and even large clusters have few.
    """

    def __init__(self, store: Indexer) -> None:
        self._store = store
        store.add_index(_KEYS_INDEX, _by_keys)
        store.add_index(_LABELS_INDEX, _by_labels)

    def keys_selecting(self, pod: JSONObject) -> Iterator[str]:
        found = labels(pod)
        for joined in self._store.index_values(_KEYS_INDEX):
            keys = joined.split()
            if all(key in found for key in keys):
                filed = self._store.by_index(_LABELS_INDEX, _entry(pod, keys, found))
                yield from (key_of(obj) for obj in filed if _selects(obj, found))


def _selects(obj: JSONObject, found: Mapping[str, str]) -> bool:
    try:
        return selector_of(obj).matches(found)
    except SelectorError:
        # The object's own sync reports this; it must not cost the others their event.
        return False


def _demanded(obj: JSONObject) -> Mapping[str, str]:
    selector = obj["spec"].get("selector") or {}
    return selector if obj["kind"] in _PLAIN_KINDS else selector.get("matchLabels") or {}


def _by_keys(obj: JSONObject) -> Iterable[str]:
    return () if obj["spec"].get("selector") is None else (" ".join(sorted(_demanded(obj))),)


def _by_labels(obj: JSONObject) -> Iterable[str]:
    return [_entry(obj, joined.split(), _demanded(obj)) for joined in _by_keys(obj)]


def _entry(obj: JSONObject, keys: Iterable[str], values: Mapping[str, str]) -> str:
    return " ".join([obj["metadata"]["namespace"], *(f"{key}={values.get(key)}" for key in keys)])
