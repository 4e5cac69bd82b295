"""The part of the base commit that must run in order to judge a commit. The rest is left out of the copy.

Objects reach across namespaces in two ways. One is by name, as in ``db.shop.svc`` or ``namespace: shop``: so the
namespaces that the edited ones name, or that name them, run too. The other is by selectors, hosts, ports and rules,
which may hit anything: so everything runs unless the commit keeps to workloads, their settings and version labels.
"""

import re
from collections import defaultdict
from collections.abc import Mapping

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.deployers import not_rendered
from sextant._tools.plan.gitops.flux.specs import SOURCE_GROUP
from sextant._tools.plan.gitops.impact import NAME, Edit, Impact
from sextant._tools.plan.gitops.walk import Commit, Outcome

_NAMED_NAMESPACE = re.compile(r'(?:\.|"namespace":")([a-z\d-]++)|(?<![a-z\d.-])([a-z\d-]++)(?=/)')


def needed(impact: Impact, base: Commit, head: Commit, objects: Mapping[ObjectRef, JSONObject]) -> set[ObjectRef]:
    """Return those of the base commit's ``objects`` that the copy needs."""
    changed = [outcome for ref, outcome in head.items() if not outcome.is_same(base.get(ref))]
    if _may_affect_all(impact, base, changed):
        return set(objects)
    touched = _touched_namespaces(impact, changed)
    namespaces = {"", *touched, *_neighbours(impact, touched, objects)}
    owners = {outcome.ref for outcome in changed} | {edit.ref for edit in impact.edits}
    kept = set(owners)
    for ref in objects:
        is_setting = ref.kind in {"AppProject", "PolicyException"} or ref.name == "argocd-cm"
        is_policy_engine = ref.namespace == "kyverno" or ref.group == "config.gatekeeper.sh"
        if is_setting or is_policy_engine or (ref.namespace in namespaces and not not_rendered(ref)):
            kept.add(ref)
    groups = {ref.group for ref in kept}
    unused = {ref for ref in kept if ref.kind == "CustomResourceDefinition" and _group_of(ref) not in groups}
    return kept - (unused - owners)


def _may_affect_all(impact: Impact, base: Commit, changed: list[Outcome]) -> bool:
    """Whether the commit's effects cannot be confined to some namespaces."""
    for outcome in changed:
        before = base.get(outcome.ref)
        if before and before.unit and outcome.unit and before.unit.identity != outcome.unit.identity:
            return True
        if before and _hands_over(before, outcome, impact):
            return True
    return not all(map(_is_local, impact.edits))


def _touched_namespaces(impact: Impact, changed: list[Outcome]) -> set[str]:
    """Return the namespaces of the edited objects, and of the changed units' hooks."""
    touched = {edit.ref.namespace for edit in impact.edits}
    for outcome in changed:
        hooks = (obj for step in outcome.rendered.steps if step.is_hook for obj in step.objects)
        touched |= {ref.namespace for ref in impact.kinds.by_ref(hooks, outcome.policy.namespace)}
    return touched


def _hands_over(before: Outcome, after: Outcome, impact: Impact) -> bool:
    """Whether a unit drops an object that the commit still has. No edit shows that the unit may prune it."""
    had, has = (impact.kinds.by_ref(one.rendered.objects, one.policy.namespace) for one in (before, after))
    return any(ref in impact.after for ref in had.keys() - has.keys())


def _group_of(definition: ObjectRef) -> str:
    return definition.name.partition(".")[2]


def _is_local(edit: Edit) -> bool:
    """Whether an edit can matter only to its own namespace, and to those that are linked to it by name."""
    ref = edit.ref
    if (ref.kind, ref.group) in {("ConfigMap", ""), ("Secret", "")} or edit.is_relabelling:
        return True
    if not_rendered(ref) or ref.group == SOURCE_GROUP:
        return bool(edit.old and edit.new)
    return edit.is_workload and edit.keeps_endpoints


def _neighbours(impact: Impact, touched: set[str], objects: Mapping[ObjectRef, JSONObject]) -> set[str]:
    """Return the namespaces that name a touched one, or that a touched one or a policy names.

    So are those with an object whose name the commit brings in: a report tells where else a missing name exists.
    """
    named: defaultdict[str, set[str]] = defaultdict(set)
    found: set[str] = set()
    for ref, obj in (*objects.items(), *((edit.ref, edit.new) for edit in impact.edits if edit.new)):
        if not_rendered(ref) or ref.kind in {"AppProject", "CustomResourceDefinition"}:
            continue
        names = {name for pair in _NAMED_NAMESPACE.findall(_text(obj)) for name in pair if name}
        named[ref.namespace] |= names
        if not ref.namespace and "Policy" in ref.kind:  # which may read its parameters there
            found |= names
    for namespace, names in named.items():
        if namespace in touched:
            found |= names
        elif names & touched:
            found.add(namespace)
    new_words: set[str] = set()
    for _, old, new in impact.edits:
        new_words |= set(NAME.findall(_text(new))) - set(NAME.findall(_text(old)))
    return found | {ref.namespace for ref in objects if ref.name in new_words}


def _text(obj: JSONObject | None) -> str:
    return orjson.dumps(obj).decode()
