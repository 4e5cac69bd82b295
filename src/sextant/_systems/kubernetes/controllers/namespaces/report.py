"""Progress of a namespace deletion, and the status conditions that report it."""

from collections import Counter
from dataclasses import dataclass, field

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._systems.kubernetes.controllers import conditions


@dataclass(slots=True)
class DeletionReport:
    """The remaining content and the errors found in one deletion pass."""

    discovery_errors: dict[str, str] = field(default_factory=dict)
    content_errors: list[str] = field(default_factory=list)
    remaining: Counter[str] = field(default_factory=Counter)
    finalizers: Counter[str] = field(default_factory=Counter)
    # How long what remains may still take, as pods are given time to end.
    estimate_seconds: float = 0.0

    @property
    def is_done(self) -> bool:
        return not self.discovery_errors and not self.content_errors and not self.remaining

    def include(self, other: DeletionReport) -> None:
        """Merge another report into this one."""
        self.remaining += other.remaining
        self.finalizers += other.finalizers
        self.estimate_seconds = max(self.estimate_seconds, other.estimate_seconds)

    def saw(self, resource: str, items: list[JSONObject]) -> None:
        """Count the remaining objects of one resource."""
        if not items:
            return
        self.remaining[resource] += len(items)
        for item in items:
            self.finalizers.update(item["metadata"].get("finalizers") or ())
            grace = item["metadata"].get("deletionGracePeriodSeconds") or 0
            self.estimate_seconds = max(self.estimate_seconds, float(grace))


def deletion_conditions(old: list[JSONObject] | None, report: DeletionReport, now: float) -> list[JSONObject]:
    """Return the namespace's status conditions after one deletion pass."""
    found = list(old or ())
    for kind, is_bad, bad, good in _verdicts(report):
        reason, message = bad if is_bad else good
        fresh = conditions.make(kind, "True" if is_bad else "False", reason, message, now)
        if is_bad or conditions.find(found, kind) is not None or not report.is_done:
            found = conditions.with_condition(found, fresh)
    return found


def _verdicts(report: DeletionReport) -> list[tuple[str, bool, tuple[str, str], tuple[str, str]]]:
    remaining = ", ".join(f"{name} has {count} resource instances" for name, count in sorted(report.remaining.items()))
    holders = ", ".join(f"{name} in {count} resource instances" for name, count in sorted(report.finalizers.items()))
    failed = "; ".join(f"{name}: {error}" for name, error in sorted(report.discovery_errors.items()))
    return [
        (
            "NamespaceDeletionDiscoveryFailure",
            bool(report.discovery_errors),
            ("DiscoveryFailed", f"Discovery failed for some groups, {len(report.discovery_errors)} failing: {failed}"),
            ("ResourcesDiscovered", "All resources successfully discovered"),
        ),
        (
            "NamespaceDeletionGroupVersionParsingFailure",
            False,
            ("", ""),
            ("ParsedGroupVersions", "All legacy kube types successfully parsed"),
        ),
        (
            "NamespaceDeletionContentFailure",
            bool(report.content_errors),
            (
                "ContentDeletionFailed",
                f"Failed to delete all resource types, {len(report.content_errors)} remaining: "
                + ", ".join(sorted(report.content_errors)),
            ),
            ("ContentDeleted", "All content successfully deleted, may be waiting on finalization"),
        ),
        (
            "NamespaceContentRemaining",
            bool(report.remaining),
            ("SomeResourcesRemain", f"Some resources are remaining: {remaining}"),
            ("ContentRemoved", "All content successfully removed"),
        ),
        (
            "NamespaceFinalizersRemaining",
            bool(report.finalizers),
            ("SomeFinalizersRemain", f"Some content in the namespace has finalizers remaining: {holders}"),
            ("ContentHasNoFinalizers", "All content-preserving finalizers finished"),
        ),
    ]
