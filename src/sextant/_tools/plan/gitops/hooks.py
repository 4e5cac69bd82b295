"""The hooks that a commit adds, edits or removes.

A hook is created anew for each run and is often deleted after it, so the copy has no old one to compare with. The two
renderings have.
"""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.gitops.kinds import Kinds
from sextant._tools.plan.gitops.secrets import as_stored, is_secret
from sextant._tools.plan.gitops.walk import Commit, Outcome
from sextant._tools.plan.model import Applied
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.report import Entry


def compare_hooks(applied: Applied, head: Commit, base: Commit, kinds: Kinds, redactor: Redactor) -> None:
    """Add the new and edited hooks to ``applied``, and a note for each one that a remaining owner loses."""

    def redacted(hook: JSONObject) -> JSONObject:
        return redactor.secret(as_stored(hook, None)) if is_secret(hook) else hook

    for owner, outcome in head.items():
        before = base.get(owner)
        if outcome.error or outcome.is_same(before):
            continue
        former = _hooks(before, kinds) if before else {}
        present = _hooks(outcome, kinds)
        for ref, hook in present.items():
            if hook != former.get(ref):
                applied.hooks[ref] = (redacted(former[ref]) if ref in former else None, redacted(hook))
        for ref in sorted(former.keys() - present.keys() - applied.written.keys()):
            applied.notes.append(Entry("setting", ref, f"is no longer a hook of {owner}"))


def _hooks(outcome: Outcome, kinds: Kinds) -> dict[ObjectRef, JSONObject]:
    hooks = (obj for step in outcome.rendered.steps if step.is_hook for obj in step.objects)
    return kinds.by_ref(hooks, outcome.policy.namespace)
