"""Custom resources that take effect only if another one selects them, as a Prometheus does with ServiceMonitors.

By convention, the selecting resource is of the same API group, and its field is named after the end of the selected
kind: ``serviceMonitorSelector`` for a ServiceMonitor, ``ruleSelector`` for a PrometheusRule.
"""

from collections.abc import Iterator
from typing import NamedTuple

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import label_text, listing
from sextant._tools.plan.api_groups import is_custom
from sextant._tools.plan.consequences.transition import Transition
from sextant._tools.plan.report import Entry

_SUFFIX = "Selector"


class _Selector(NamedTuple):
    """A custom resource's selector of other custom resources.

    Only ``matchLabels`` is evaluated: expressions could only exclude more.
    """

    holder: ObjectRef
    field: str
    labels: JSONObject

    def is_for(self, ref: ObjectRef) -> bool:
        stem = self.field.removesuffix(_SUFFIX)
        return ref.kind != self.holder.kind and ref.kind.endswith(stem[0].upper() + stem[1:])

    def matches(self, obj: JSONObject) -> bool:
        return self.labels.items() <= meta.labels(obj).items()


def unselected(transition: Transition) -> Iterator[Entry]:
    """Yield the created or relabelled custom resources that every selector for their kind passes over."""
    written = [(old, new) for old, new, _ in transition.written if new and is_custom(ObjectRef.of(new).group)]
    if not written:
        return
    by_group = group((one.holder.group, one) for one in _selectors(transition))
    for old, new in written:
        ref = ObjectRef.of(new)
        selectors = [one for one in by_group.get(ref.group, ()) if one.is_for(ref)]
        was_in_order = not old or any(one.matches(old) for one in selectors)
        if selectors and was_in_order and not any(one.matches(new) for one in selectors):
            message = f"is not selected by {listing(sorted(one.holder for one in selectors))}"
            wanted = (f"The {one.field} of {one.holder} is {label_text(one.labels)}." for one in selectors[:3])
            yield Entry("endpoints", ref, message, tuple(wanted))


def _selectors(transition: Transition) -> Iterator[_Selector]:
    """Yield the named selectors that the custom resources have after the change."""
    copied = (obj for kind, found in transition.source.objects.items() if is_custom(kind.group) for obj in found)
    kept = (obj for obj in copied if meta.uid(obj) not in transition.net)
    for obj in (*kept, *(new for _, new, _ in transition.written if new)):
        spec = obj.get("spec")
        if not isinstance(spec, dict):
            continue
        for field, value in spec.items():
            if field.endswith(_SUFFIX) and field != _SUFFIX and isinstance(value, dict):
                labels = value.get("matchLabels")
                yield _Selector(ObjectRef.of(obj), field, labels if isinstance(labels, dict) else {})
