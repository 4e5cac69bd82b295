"""Who still uses the APIs that an upgrade removes.

Stored objects survive, since the server converts them. What breaks is their next write in the old version. That
version is recorded in kubectl's last applied manifest, in the managed fields, and in a Helm release.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

import orjson

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.apimachinery.managedfields import LAST_APPLIED
from sextant._shared.kube.client.resources import CONFIGMAPS, SECRETS
from sextant._shared.kube.kinds.kinds import catalog
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.changes.release_records import released_objects
from sextant._tools.plan.changes.upgrade.removals import removed_in
from sextant._tools.plan.model import Applied, PlanError, Snapshot
from sextant._tools.plan.report import Entry, Unchecked

_CONTROL_PLANE = (
    "api-priority-and-fairness-",
    "kube-apiserver",
    "kube-controller-manager",
    "kube-scheduler",
    "kubelet",
)


@dataclass(frozen=True, slots=True)
class RemovedApis:
    """Adds to ``applied`` what stands in the way from the ``current`` minor version to the ``target``."""

    snapshot: Snapshot
    current: int
    target: int
    applied: Applied

    def check(self) -> None:
        built_in = {resource.group for resource in catalog().resources()}
        for resource, objects in self.snapshot.objects.items():
            if resource.group not in built_in:
                continue
            for obj in objects:
                self._check_object(obj)
        for record in _releases(self.snapshot):
            self._check_release(record)
        unseen = {gap.resource for gap in self.snapshot.gaps}
        if "secrets" in unseen:
            self.applied.not_checked.append(Unchecked("Helm releases", "Secrets could not be read"))
        going = {one.group_resource for one in self.snapshot.served if self._goes(one.api_version, one.kind)}
        if missed := sorted(going & unseen):
            self.applied.not_checked.append(Unchecked("removed APIs", f"{listing(missed)} could not be read"))
        alpha = {one.api_version for one in self.snapshot.served if "alpha" in one.version and one.group in built_in}
        if alpha and self.target > self.current:
            reason = f"any release may drop {listing(sorted(alpha))}"
            self.applied.not_checked.append(Unchecked("alpha APIs", reason))

    def _goes(self, api_version: str, kind: str) -> bool:
        return self.current < (removed_in(api_version, kind) or 0) <= self.target

    def _check_object(self, obj: JSONObject) -> None:
        """Report an object that was written through an API version that the upgrade removes.

        An applied manifest will be applied again. Another writer may have moved on since its last write.
        """
        kind = obj["kind"]
        uses = sorted(use for use in set(_writers(obj)) if self._goes(use[1], kind))
        if not uses:
            return
        details = [f"{manager} last wrote it as {_removal(version, kind)}" for manager, version, _ in uses]
        if any(is_applied for _, _, is_applied in uses):
            entries = self.applied.problems
            message = f"its manifest cannot be applied to Kubernetes 1.{self.target}"
        else:
            entries = self.applied.notes
            message = f"a client may use an API that Kubernetes 1.{self.target} lacks"
        entries.append(Entry("api", ObjectRef.of(obj), message, tuple(dict.fromkeys(details))))

    def _check_release(self, record: JSONObject) -> None:
        ref = ObjectRef("Release", meta.namespace(record), meta.labels(record).get("name", ""), "helm.sh")
        try:
            objects = released_objects(record)
        except PlanError:
            self.applied.not_checked.append(Unchecked("Helm releases", "its record cannot be decoded", ref))
            return
        gone = [one for one in objects if 0 < (removed_in(one["apiVersion"], one["kind"]) or 0) <= self.target]
        details = sorted(f"{ObjectRef.of(one)} is {_removal(one['apiVersion'], one['kind'])}" for one in gone)
        if any(self._goes(one["apiVersion"], one["kind"]) for one in gone):
            message = f"it has APIs that Kubernetes 1.{self.target} lacks: upgrade the release before the cluster"
            self.applied.problems.append(Entry("api", ref, message, tuple(details)))
        elif gone:
            self.applied.notes.append(Entry("api", ref, "it has APIs that the cluster lacks already", tuple(details)))


def _removal(api_version: str, kind: str) -> str:
    successor = max((one.api_version for one in catalog().resources() if one.kind == kind), default="")
    advice = f"use {successor}" if successor else "nothing replaces it"
    return f"{api_version}, which 1.{removed_in(api_version, kind)} removes; {advice}"


def _writers(obj: JSONObject) -> Iterator[tuple[str, str, bool]]:
    """Yield each manager, the API version of its latest write, and whether that applied a manifest."""
    entries = sorted(obj["metadata"].get("managedFields") or (), key=lambda entry: entry.get("time") or "")
    for manager, entry in {entry.get("manager", ""): entry for entry in entries}.items():
        has_better_record = manager in {"helm", "kubectl-client-side-apply"}
        if not has_better_record and not manager.startswith(_CONTROL_PLANE):
            yield manager, entry.get("apiVersion", ""), entry.get("operation") == "Apply"
    with suppress(KeyError, TypeError, orjson.JSONDecodeError):  # kubectl has not written such an annotation
        yield "kubectl", str(orjson.loads(meta.annotations(obj)[LAST_APPLIED])["apiVersion"]), True


def _releases(snapshot: Snapshot) -> list[JSONObject]:
    """Return the record from which each Helm release would be upgraded: the last deployed one, or else the last."""

    def rank(record: JSONObject) -> tuple[bool, str]:
        return meta.labels(record).get("status") == "deployed", meta.labels(record).get("version", "").zfill(10)

    records = (
        one for one in (*snapshot.of(SECRETS), *snapshot.of(CONFIGMAPS)) if meta.labels(one).get("owner") == "helm"
    )
    latest = {(meta.namespace(one), meta.labels(one).get("name")): one for one in sorted(records, key=rank)}
    return [one for one in latest.values() if meta.labels(one).get("status") != "uninstalled"]
