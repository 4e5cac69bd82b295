"""Reports what comparing the rendered base commit with the rendered head commit shows, apart from the writes.

An *owner* is an object that deploys others: a Flux Kustomization or HelmRelease, or an Argo CD Application. Rendering a
commit gives each owner an ``Outcome``, which has its objects or else an error. A single object can also be *withheld*,
if its final form is unknown, as that of an encrypted one is.

What is not rendered cannot be judged. How that is reported depends on whether the commit touches it:

- An owner that the commit breaks is a refusal, which fails the plan.
- An unrendered part that the commit changes, or may affect, is a gap, which makes the plan incomplete.
- An unrendered part that the commit leaves alone is only named in a caveat.
"""

from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.caveats import StandingLimit
from sextant._tools.plan.changes.shadowed import report_shadowed
from sextant._tools.plan.deployers import not_rendered
from sextant._tools.plan.gaps import UnknownDeployment
from sextant._tools.plan.gitops.argo import restrictions
from sextant._tools.plan.gitops.impact import DATA_KINDS, Impact
from sextant._tools.plan.gitops.input_digests import declared_inputs
from sextant._tools.plan.gitops.model import Rendered, RenderError, Withheld, digest
from sextant._tools.plan.gitops.secrets import is_encrypted
from sextant._tools.plan.gitops.walk import Commit, Outcome, unrendered_changes
from sextant._tools.plan.gitops.writer import Writer
from sextant._tools.plan.model import Applied, Refusal
from sextant._tools.plan.report import Unchecked

_UNAFFECTED = "These could not be rendered, and are taken to be unaffected, since nothing that they name has changed"


def add_findings(applied: Applied, head: Commit, base: Commit, writer: Writer, impact: Impact) -> None:
    """Add the refusals, gaps, notes and caveats to ``applied``. Call it after the head commit has been applied."""
    _Comparison(applied, head, base, writer, impact).report()


def names(refs: list[ObjectRef]) -> str:
    return ", ".join(f"{ref} in {ref.namespace}" if ref.namespace else str(ref) for ref in sorted(refs))


class _Comparison:
    def __init__(self, applied: Applied, head: Commit, base: Commit, writer: Writer, impact: Impact) -> None:
        self._applied = applied
        self._writer = writer
        self._impact = impact
        self._head = head
        self._base = base
        self._has_cluster = not writer.is_of_commit
        """False if no cluster was read, so that the copy has only what the base commit renders."""
        self._knows_all_objects = self._has_cluster and not unrendered_changes(head, base)
        self._untouched: list[ObjectRef] = []
        """The unrendered owners and withheld objects that are the same in both commits."""

    def report(self) -> None:
        for ref, outcome in self._head.items():
            before = self._base.get(ref)
            earlier = before.rendered if before else Rendered()
            self._check_rendering(outcome, before)
            self._applied.notes += (note for note in outcome.rendered.notes if note not in earlier.notes)
            self._check_dropped_fields(outcome, earlier)
            if outcome.rendered.joined and not outcome.is_same(before):
                self._check_duplicate_keys(outcome, earlier)
            self._check_withheld(outcome, earlier)
            self._check_dependencies(outcome, before)
        self._applied.not_checked += self._unknown_deletions()
        self._applied.not_checked += self._delete_hooks()
        self._applied.not_checked += restrictions.not_evaluated(self._head, self._base, self._writer)
        self._report_untouched()

    # each owner of the head commit

    def _check_rendering(self, outcome: Outcome, before: Outcome | None) -> None:
        ref = outcome.ref
        if outcome.error and outcome.is_same(before):
            self._untouched.append(ref)
        elif outcome.error:
            self._report_failure(outcome, before)
        elif before and before.error and not self._has_cluster:
            reason = f"its objects count as new, since the base commit's were not rendered: {before.error}"
            self._applied.not_checked.append(Unchecked(f"the upgrade of {ref}", reason, ref))

    def _report_failure(self, outcome: Outcome, before: Outcome | None) -> None:
        """Report an owner that could not be rendered.

        A new error in the owner's own files is a refusal. An old one, or a source that is out of reach, is a gap.
        """
        reason = str(outcome.error)
        if isinstance(outcome.error, RenderError):
            is_new = not before or str(before.error) != reason
            if is_new:
                self._applied.refusals.append(Refusal(outcome.ref, "rendering", reason))
                return
            reason = f"it fails in the base commit too: {reason}"
        if before and (changed := outcome.footprint.differences(before.footprint)):
            reason = f"the commit changes {listing(changed, 5)}, but {reason}"
        self._applied.not_checked.append(UnknownDeployment.of(outcome.ref, reason))

    def _check_dropped_fields(self, outcome: Outcome, earlier: Rendered) -> None:
        """Add a gap for each new unknown field that a written object has lost.

        Such a field may be a misspelt probe, limit or peer.
        """
        former = {(self._ref_of(obj, outcome), path) for obj, path in earlier.dropped}
        present = {(self._ref_of(obj, outcome), path) for obj, path in outcome.rendered.dropped}
        for ref, path in sorted(present - former):
            if ref in self._writer.written:
                reason = f"it is applied without {path}, whose purpose is not known"
                self._applied.not_checked.append(Unchecked("unknown fields", reason, ref))

    def _check_duplicate_keys(self, outcome: Outcome, earlier: Rendered) -> None:
        """Report the objects that a lost ``---`` has merged into their neighbours."""
        former_text = "\n---".join(earlier.joined.values())
        report_shadowed(self._applied, self._writer, outcome.rendered.joined, former_text, outcome.policy.namespace)

    def _check_withheld(self, outcome: Outcome, earlier: Rendered) -> None:
        """Add a gap for each withheld object that the commit adds, changes or removes."""
        present = outcome.rendered.withheld
        unchanged_keys = {one.key for one in earlier.withheld} & {one.key for one in present}
        latest: dict[ObjectRef, Withheld] = {}
        for one in (*earlier.withheld, *present):
            latest[self._ref_of(one.obj, outcome)] = one
        for ref, one in latest.items():
            is_owner = ref in self._head
            if one.key in unchanged_keys:
                if not is_owner:
                    self._untouched.append(ref)
                continue
            is_reported_as_owner = is_owner and not self._head[ref].is_same(self._base.get(ref))
            if not is_reported_as_owner:
                inputs = digest(one.obj, declared_inputs(outcome), one in present)
                self._applied.not_checked.append(Unchecked(str(ref), one.reason, ref, inputs[:16]))

    def _check_dependencies(self, outcome: Outcome, before: Outcome | None) -> None:
        """Report what the owner needs and the commit deletes, and new ``dependsOn`` entries that name nothing."""
        new_dependencies = set(outcome.depends_on).difference(before.depends_on if before else ())
        for needed in sorted({*outcome.required, *outcome.depends_on}):
            if self._writer.written.get(needed) == "deleted":
                message = f"it needs {needed}, which is deleted"
                self._applied.refusals.append(Refusal(outcome.ref, "dependency", message))
            elif needed in new_dependencies and needed not in self._head and not self._writer.stored(needed):
                self._report_absent_dependency(outcome.ref, needed)

    def _report_absent_dependency(self, ref: ObjectRef, needed: ObjectRef) -> None:
        """Report that an owner waits for a dependency that was not found.

        It is a refusal only if it could not be among what was not read or not rendered.
        """
        message = f"it waits for {names([needed])}, which"
        resource = self._writer.kinds.any_version(needed.group, needed.kind)
        was_read = resource and self._writer.copy.snapshot.has_seen(resource, needed.namespace)
        if was_read and self._knows_all_objects and ref in self._writer.written:
            self._applied.refusals.append(Refusal(ref, "dependency", f"{message} does not exist"))
        else:
            self._applied.not_checked.append(Unchecked(f"a dependency of {ref}", f"{message} was not found", ref))

    def _ref_of(self, obj: JSONObject, outcome: Outcome) -> ObjectRef:
        """Return the reference that a rendered object has once it is in its owner's default namespace."""
        return ObjectRef.of(self._writer.kinds.placed(obj, outcome.policy.namespace))

    # deleted owners

    def _unknown_deletions(self) -> Iterator[Unchecked]:
        """Yield a gap for each deleted owner whose objects are not all known.

        Without a cluster, nothing tells which objects go with an owner that was not fully rendered.
        """
        if self._has_cluster:
            return
        for ref, before in self._base.items():
            is_deleted = self._writer.written.get(ref) == "deleted"
            if is_deleted and (before.error or before.rendered.withheld):
                reason = str(before.error or before.rendered.withheld[0].reason)
                yield Unchecked(f"what goes with {ref}", reason, ref)

    def _delete_hooks(self) -> Iterator[Unchecked]:
        for ref, action in self._writer.written.items():
            if action == "deleted" and ref.kind in {"HelmRelease", "Application"} and not_rendered(ref):
                rendered = self._base[ref].rendered if ref in self._base else Rendered()
                if rendered.has_delete_hooks:
                    yield Unchecked("delete hooks", "its delete hooks were not run", ref)
                elif not rendered.steps and self._has_cluster:
                    yield Unchecked("delete hooks", "if it has delete hooks, they were not run", ref)

    # unrendered parts that are the same in both commits

    def _report_untouched(self) -> None:
        """Name the unrendered parts that the commit leaves alone in a caveat.

        With a cluster, their objects are in the copy. Without one, some may be a gap.
        """
        with_gap = {gap.object for gap in self._applied.not_checked if isinstance(gap, UnknownDeployment)}
        untouched = [ref for ref in self._untouched if ref not in with_gap]
        if self._has_cluster:
            unaffected = [ref for ref in untouched if ref in self._head and self._head[ref].footprint.files]
        else:
            affected = self._report_affected(sorted(set(untouched))) if untouched else []
            unaffected = list(set(untouched).difference(affected))
        if unaffected:
            self._applied.caveats.append(StandingLimit(f"{_UNAFFECTED}: {names(unaffected)}"))

    def _report_affected(self, parts: list[ObjectRef]) -> list[ObjectRef]:
        """Add one gap for the parts that may use an object which the commit edits, and return those parts."""
        withheld = [one.obj for outcome in self._head.values() for one in outcome.rendered.withheld]
        used_by_withheld = self._edits_named_by(str(withheld)) if withheld else []
        edited = set(used_by_withheld)
        affected = []
        for ref in parts:
            used = self._edits_used_by(self._head[ref]) if ref in self._head else []
            edited.update(used)
            if used or used_by_withheld:
                affected.append(ref)
        if edited:
            reason = f"they are not in the copy, and may depend on {listing(sorted(edited), 3)}: {names(affected)}"
            self._applied.not_checked.append(Unchecked("the effect on unrendered parts", reason))
        return affected

    def _edits_used_by(self, part: Outcome) -> list[ObjectRef]:
        """Return the edited objects that an unrendered owner may use, going by the words in its files.

        If some of its values are encrypted or are not in the repository, it may use any ConfigMap or Secret.
        """
        if part.policy.is_remote:
            return []
        namespace = part.policy.namespace
        value_sources = [obj for ref, obj in part.inputs.items() if ref.kind in DATA_KINDS]
        has_unknown_values = any(not obj or is_encrypted(obj) for obj in value_sources)
        text = " ".join([*part.footprint.words, namespace, part.ref.namespace])
        return self._edits_named_by(text, reads_any_in=namespace if has_unknown_values else "")

    def _edits_named_by(self, text: str, reads_any_in: str = "") -> list[ObjectRef]:
        """Return the objects that the commit edits and that ``text`` may refer to.

        A Secret whose generated values are kept is left out: it differs between the renderings, but is not written.
        """
        edited = self._impact.may_concern(text, reads_any_in)
        kept = {
            ref for ref in edited if ref.kind == "Secret" and self._writer.stored(ref)
        } - self._writer.written.keys()
        return [ref for ref in edited if ref not in kept]
