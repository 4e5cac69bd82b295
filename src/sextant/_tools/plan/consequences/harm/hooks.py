"""Workloads and claims that are Helm hooks, which an upgrade deletes and creates again."""

from collections.abc import Iterator

from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.kinds.helm_hooks import delete_policies, hook_events
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.consequences.harm.comparison import Comparison, Harm, harm
from sextant._tools.plan.consequences.transition import REPLICATED_KINDS

_CLAIM = "PersistentVolumeClaim"


def check(comparison: Comparison) -> Iterator[Harm]:
    for ref in (ref for ref in comparison.written if ref.kind in (*REPLICATED_KINDS, _CLAIM)):
        old = comparison.before.find(ref)
        new = comparison.after.find(ref)
        if not new or meta.controller_of(new) or (old and hook_events(old) and meta.uid(old) == meta.uid(new)):
            continue
        events = [event for event in hook_events(new) if event.endswith("-upgrade")]
        if events and "before-hook-creation" in (delete_policies(new) or ["before-hook-creation"]):
            message = f"is a Helm hook ({listing(events)}), so every upgrade deletes it and creates it again"
            effect = "Its data is lost each time." if ref.kind == _CLAIM else "It gets no rolling update."
            yield harm("data" if ref.kind == _CLAIM else "pods", ref, message, effect, is_certain=ref.kind == _CLAIM)
