"""What the walks themselves show: parts that do not render, cannot be rendered here, or lose what they need."""

from collections.abc import Iterator
from functools import cached_property
from pathlib import Path

import msgspec

from sextant._diagnosis.findings import ObjectRef
from sextant._diagnosis.wording import listing
from sextant.apimachinery import meta
from sextant.foundation.jsonio import JSONObject
from sextant.plan._deployers import not_rendered
from sextant.plan._gaps import UnknownDeployment
from sextant.plan._gitops.argo import restrictions
from sextant.plan._gitops.impact import DATA_KINDS, Impact, objects_of
from sextant.plan._gitops.model import Rendered, RenderError, digest
from sextant.plan._gitops.secrets import is_encrypted
from sextant.plan._gitops.walk import Commit, Outcome, unrendered_changes
from sextant.plan._gitops.writer import Writer
from sextant.plan.changes._shadowed import report_shadowed
from sextant.plan.model import Applied, Refusal
from sextant.plan.report import Unchecked

_UNAFFECTED = "These could not be rendered, and are taken to be unaffected, since nothing that they name has changed"


def add_findings(applied: Applied, head: Commit, base: Commit, writer: Writer, impact: Impact) -> None:
    """Add the findings once the commit is applied. A part that was left out is a gap if the commit can affect it."""
    unchanged: list[ObjectRef] = []
    is_complete = not writer.is_of_commit and not unrendered_changes(head, base)
    for ref, outcome in head.items():
        before = base.get(ref)
        if outcome.error and outcome.is_same(before):
            unchanged.append(ref)
        elif outcome.error:
            _add_failure(applied, outcome, before)
        elif before and before.error and writer.is_of_commit:
            reason = f"its objects count as new, since the base commit's were not rendered: {before.error}"
            applied.not_checked.append(Unchecked(f"the upgrade of {ref}", reason, ref))
        earlier = before.rendered if before else Rendered()
        applied.notes += (note for note in outcome.rendered.notes if note not in earlier.notes)
        applied.not_checked += _dropped_fields(outcome, earlier, writer)
        if outcome.rendered.joined and not outcome.is_same(before):
            former = "\n---".join(earlier.joined.values())
            report_shadowed(applied, writer, outcome.rendered.joined, former, outcome.policy.namespace)
        unchanged += _add_withheld(applied, outcome, earlier, head, base, writer)
        _add_missing(applied, outcome, before, head, writer, is_complete=is_complete)
    for ref, before in base.items():
        if writer.is_of_commit and writer.written.get(ref) == "deleted" and (before.error or before.rendered.withheld):
            reason = str(before.error or before.rendered.withheld[0].reason)
            applied.not_checked.append(Unchecked(f"what goes with {ref}", reason, ref))
    applied.not_checked += _delete_hooks(base, writer)
    applied.not_checked += restrictions.not_evaluated(head, base, writer)
    gaps = {gap.object for gap in applied.not_checked if isinstance(gap, UnknownDeployment)}
    unchanged = [ref for ref in unchanged if ref not in gaps]
    if unchanged and writer.is_of_commit:
        _add_unchanged(applied, sorted(set(unchanged)), head, impact)
    elif assumed := [ref for ref in unchanged if ref in head and head[ref].footprint.files]:
        applied.caveats.append(f"{_UNAFFECTED}: {names(assumed)}")


def _dropped_fields(outcome: Outcome, earlier: Rendered, writer: Writer) -> Iterator[Unchecked]:
    """A new unknown field of a written object may be a misspelt probe, limit or peer, which is then lost."""
    former, now = (
        {(ObjectRef.of(writer.kinds.placed(obj, outcome.policy.namespace)), path) for obj, path in rendered.dropped}
        for rendered in (earlier, outcome.rendered)
    )
    for ref, path in sorted(now - former):
        if ref in writer.written:
            yield Unchecked("unknown fields", f"it is applied without {path}, whose purpose is not known", ref)


def _add_unchanged(applied: Applied, unchanged: list[ObjectRef], head: Commit, impact: Impact) -> None:
    """Name the parts that are not in the copy. They are a gap if the commit alters what they may use."""
    withheld = [one.obj for outcome in head.values() for one in outcome.rendered.withheld]
    used_by_withheld = impact.may_concern(str(withheld)) if withheld else []
    uses = {ref: _used_by(head[ref], impact) for ref in unchanged if ref in head}
    if used := sorted(set(used_by_withheld).union(*uses.values())):
        users = [ref for ref in unchanged if used_by_withheld or uses.get(ref)]
        unchanged = [ref for ref in unchanged if ref not in users]
        reason = f"they are not in the copy, and may depend on {listing(used, 3)}: {names(users)}"
        applied.not_checked.append(Unchecked("the effect on unrendered parts", reason))
    if unchanged:
        applied.caveats.append(f"{_UNAFFECTED}: {names(unchanged)}")


def _used_by(part: Outcome, impact: Impact) -> list[ObjectRef]:
    """Values that are encrypted, or are not in the repository, may name any ConfigMap or Secret."""
    if part.policy.is_remote:
        return []
    namespace = part.policy.namespace
    is_opaque = any(not obj or is_encrypted(obj) for ref, obj in part.inputs.items() if ref.kind in DATA_KINDS)
    text = " ".join([*part.footprint.words, namespace, part.ref.namespace])
    return impact.may_concern(text, reads_any_in=namespace if is_opaque else "")


class InputDigests:
    """Digests of what an owner is rendered from in both commits. An ID with one covers no other change."""

    def __init__(self, head: Commit, base: Commit, base_root: Path | None, impact: Impact) -> None:
        self._commits = (base, head)
        self._base_root = base_root
        self._kinds = impact.kinds

    def tied(self, gap: Unchecked) -> Unchecked:
        """Give a gap about an owner the digest of its inputs."""
        if gap.digest or not gap.object or not any(gap.object in commit for commit in self._commits):
            return gap
        return msgspec.structs.replace(gap, digest=self._of_owner(gap.object))

    def of_object(self, ref: ObjectRef | None) -> str:
        """Without an object, return the digest of all owners that the commit changes."""
        if ref is None:
            base, head = self._commits
            changed = sorted(owner for owner, outcome in head.items() if not outcome.is_same(base.get(owner)))
            return digest(list(map(self._of_owner, changed)))
        return self._of_owner(self._owners[ref]) if ref in self._owners else ""

    @cached_property
    def _owners(self) -> dict[ObjectRef, ObjectRef]:
        owners: dict[ObjectRef, ObjectRef] = {}
        for commit in self._commits:
            for owner, outcome in commit.items():
                owners |= dict.fromkeys(objects_of({owner: outcome}, self._kinds), owner)
        return owners

    def _of_owner(self, ref: ObjectRef) -> str:
        sides = [commit[ref] for commit in self._commits if ref in commit]
        inputs: list[object] = [(one.owner.get("spec"), _declared_inputs(one), one.footprint.files) for one in sides]
        if self._base_root and not all(outcome.footprint.is_complete for outcome in sides):
            inputs.append(self._base_root.name)  # the ID of the base commit
        return digest(inputs)[:16]


def _declared_inputs(outcome: Outcome) -> list[JSONObject]:
    """Return the objects that an owner reads from the commit. Those of a cluster differ from run to run."""
    return [obj for _, obj in sorted(outcome.inputs.items()) if obj and not meta.uid(obj)]


def _delete_hooks(base: Commit, writer: Writer) -> Iterator[Unchecked]:
    for ref, action in writer.written.items():
        if action == "deleted" and ref.kind in {"HelmRelease", "Application"} and not_rendered(ref):
            rendered = base[ref].rendered if ref in base else Rendered()
            if rendered.has_delete_hooks:
                yield Unchecked("delete hooks", "its delete hooks were not run", ref)
            elif not rendered.steps and not writer.is_of_commit:
                yield Unchecked("delete hooks", "if it has delete hooks, they were not run", ref)


def names(refs: list[ObjectRef]) -> str:
    return ", ".join(f"{ref} in {ref.namespace}" if ref.namespace else str(ref) for ref in sorted(refs))


def _add_failure(applied: Applied, outcome: Outcome, before: Outcome | None) -> None:
    ref, reason = outcome.ref, str(outcome.error)
    if isinstance(outcome.error, RenderError):
        if not before or str(before.error) != reason:
            applied.refusals.append(Refusal(ref, "rendering", reason))
            return
        reason = f"it fails in the base commit too: {reason}"
    if before and (changed := outcome.footprint.differences(before.footprint)):
        reason = f"the commit changes {listing(changed, 5)}, but {reason}"
    applied.not_checked.append(UnknownDeployment.of(ref, reason))


def _add_withheld(
    applied: Applied, outcome: Outcome, earlier: Rendered, head: Commit, base: Commit, writer: Writer
) -> list[ObjectRef]:
    """Name the withheld objects that the commit adds, changes or removes. Return the others."""
    common = {one.key for one in earlier.withheld} & {one.key for one in outcome.rendered.withheld}
    unchanged = set()
    latest = {}
    for one in (*earlier.withheld, *outcome.rendered.withheld):
        latest[ObjectRef.of(writer.kinds.placed(one.obj, outcome.policy.namespace))] = one
    for ref, one in latest.items():
        if one.key in common:
            unchanged.add(ref)
        elif ref not in head or head[ref].is_same(base.get(ref)):  # or else it is named as an owner
            inputs = digest(one.obj, _declared_inputs(outcome), one in outcome.rendered.withheld)
            applied.not_checked.append(Unchecked(str(ref), one.reason, ref, inputs[:16]))
    return [ref for ref in unchanged if ref not in head]


def _add_missing(
    applied: Applied, outcome: Outcome, before: Outcome | None, head: Commit, writer: Writer, *, is_complete: bool
) -> None:
    """``is_complete`` says that the cluster was read, and that all changed parts were rendered."""
    ref = outcome.ref
    for needed in sorted({*outcome.required, *outcome.depends_on}):
        is_new_dependency = needed in outcome.depends_on and needed not in (before.depends_on if before else ())
        if writer.written.get(needed) == "deleted":
            applied.refusals.append(Refusal(ref, "dependency", f"it needs {needed}, which is deleted"))
        elif is_new_dependency and needed not in head and not writer.stored(needed):
            message = f"it waits for {names([needed])}, which"
            resource = writer.kinds.any_version(needed.group, needed.kind)
            is_seen = resource and writer.copy.snapshot.has_seen(resource, needed.namespace)
            if is_seen and is_complete and ref in writer.written:
                applied.refusals.append(Refusal(ref, "dependency", f"{message} does not exist"))
            else:
                applied.not_checked.append(Unchecked(f"a dependency of {ref}", f"{message} was not found", ref))
