"""What follows from the placeholders that stand for unreadable variables in a plan without a cluster.

A line with such a variable that both commits have is taken to work, since the base commit runs. A new one is not
checked. A refusal counts against the commit only if the placeholder cannot be its cause.
"""

from collections.abc import Sequence

from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.caveats import StandingLimit
from sextant._tools.plan.gitops.footprint import uses_plugin
from sextant._tools.plan.gitops.impact import Impact, objects_of
from sextant._tools.plan.gitops.model import Guessed, digest
from sextant._tools.plan.gitops.walk import Commit
from sextant._tools.plan.model import Applied, Refusal
from sextant._tools.plan.names import generator_of
from sextant._tools.plan.report import Unchecked


def judge(applied: Applied, head: Commit, base: Commit, impact: Impact, refused_in_base: Sequence[Refusal]) -> None:
    before = _guessed(base, impact)
    after = _guessed(head, impact)
    if not after:
        return
    has_new_uses = False
    predecessors = {generator_of(ref): ref for ref in before if generator_of(ref)}
    for ref, one in after.items():
        former = before.get(ref if ref in before else predecessors.get(generator_of(ref), ref))
        applied.placeholders |= one.placeholders
        if not one.uses <= (former.uses if former else frozenset()):
            has_new_uses = True
            applied.not_checked.append(Unchecked(str(ref), one.reason, ref, digest(one.obj, sorted(one.uses))[:16]))
    if edited := sorted(edit.ref for edit in impact.edits if edit.ref in after):
        text = f"Placeholders stand for the variables that cannot be read in {listing(edited, 3)}."
        applied.caveats.append(StandingLimit(text))
    failed_before = {one.object for one in refused_in_base} | {ref for ref, one in base.items() if one.error}
    certain = []
    for refusal in applied.refusals:
        ref = refusal.object
        has_placeholder = ref in after or any(text in str(impact.after.get(ref)) for text in applied.placeholders)
        names_placeholder = any(text in refusal.message for text in applied.placeholders)
        if names_placeholder or (has_placeholder and (has_new_uses or ref in failed_before)):
            reason = f"it is refused, perhaps only for a variable's placeholder: {refusal.message}"
            applied.not_checked.append(Unchecked(str(ref), reason, ref))
        else:
            certain.append(refusal)
    applied.refusals = certain


def doubt_unexpanded(applied: Applied, head: Commit, impact: Impact, *, has_discovery: bool) -> None:
    """Withdraw the refusals that may come from variables which a plug-in would have expanded.

    The tool that renders in the plug-in's place leaves them as they are. With ``has_discovery``, a plug-in finds its
    Applications by their files, so it may render any of them.
    """
    owners = {
        ref: one for ref, one in head.items() if uses_plugin(one.owner) or (has_discovery and ref.kind == "Application")
    }
    by_plugins = objects_of(owners, impact.kinds)
    for refusal in [one for one in applied.refusals if one.object in by_plugins and "${" in one.message]:
        reason = f"it is refused, perhaps only for a variable that the plug-in expands: {refusal.message}"
        applied.not_checked.append(Unchecked("unexpanded variables", reason, refusal.object))
        applied.refusals.remove(refusal)
        applied.left_out.add(refusal.object)


def _guessed(commit: Commit, impact: Impact) -> dict[ObjectRef, Guessed]:
    found = {}
    for outcome in commit.values():
        for one in outcome.rendered.guessed:
            found[ObjectRef.of(impact.kinds.placed(one.obj, outcome.policy.namespace))] = one
    return found
