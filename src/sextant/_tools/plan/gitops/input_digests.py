"""Ties each gap to the change behind it.

A user accepts a gap by its ID. Two commits can leave gaps with the same text, such as "the chart cannot be fetched".
So the ID includes a digest of the files and objects that the gap's owner is rendered from, and accepting the gap of
one change does not accept that of a later one.
"""

from functools import cached_property
from pathlib import Path

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.gitops.impact import Impact, objects_of
from sextant._tools.plan.gitops.model import digest
from sextant._tools.plan.gitops.walk import Commit, Outcome
from sextant._tools.plan.report import Unchecked


class InputDigests:
    """Digests of what each owner is rendered from, in the base commit and the head commit together."""

    def __init__(self, head: Commit, base: Commit, base_root: Path | None, impact: Impact) -> None:
        self._head = head
        self._base = base
        self._base_root = base_root
        self._kinds = impact.kinds

    def tied(self, gap: Unchecked) -> Unchecked:
        """Give a gap about an owner the digest of that owner's inputs, unless it has a digest already."""
        if gap.digest or not gap.object or not self._outcomes_of(gap.object):
            return gap
        return msgspec.structs.replace(gap, digest=self._of_owner(gap.object))

    def of_object(self, ref: ObjectRef | None) -> str:
        """Return the digest of the owner that deploys an object. For None, return that of all changed owners."""
        if ref is None:
            changed = [owner for owner, outcome in self._head.items() if not outcome.is_same(self._base.get(owner))]
            return digest([self._of_owner(owner) for owner in sorted(changed)])
        return self._of_owner(self._owners[ref]) if ref in self._owners else ""

    @cached_property
    def _owners(self) -> dict[ObjectRef, ObjectRef]:
        """The owner of each rendered object. That of the head commit wins."""
        owners: dict[ObjectRef, ObjectRef] = {}
        for commit in (self._base, self._head):
            for owner, outcome in commit.items():
                owners |= dict.fromkeys(objects_of({owner: outcome}, self._kinds), owner)
        return owners

    def _outcomes_of(self, owner: ObjectRef) -> list[Outcome]:
        return [commit[owner] for commit in (self._base, self._head) if owner in commit]

    def _of_owner(self, owner: ObjectRef) -> str:
        outcomes = self._outcomes_of(owner)
        inputs: list[object] = [(one.owner.get("spec"), declared_inputs(one), one.footprint.files) for one in outcomes]
        knows_all_files = all(outcome.footprint.is_complete for outcome in outcomes)
        if self._base_root and not knows_all_files:
            inputs.append(self._base_root.name)  # the ID of the base commit
        return digest(inputs)[:16]


def declared_inputs(outcome: Outcome) -> list[JSONObject]:
    """Return the objects that an owner reads from the commit. Those from a cluster differ from run to run."""
    return [obj for _, obj in sorted(outcome.inputs.items()) if obj and not meta.uid(obj)]
