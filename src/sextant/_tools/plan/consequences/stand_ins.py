"""Reports what the copy's stand-ins have observed, by workload."""

from msgspec.structs import replace

from sextant._tools.diagnosis.findings import Finding
from sextant._tools.plan.consequences.transition import Transition, owner_of
from sextant._tools.plan.observations import NoScaleUp
from sextant._tools.plan.report import Entry, Report


def check(transition: Transition, report: Report) -> None:
    observed = transition.observations
    after = transition.after
    for ref, count in observed.added_nodes.items():
        report.notes.append(Entry("scale", ref, f"adds {count} {'node' if count == 1 else 'nodes'} for pending pods"))
    report.notes += dict.fromkeys(Entry("pods", owner_of(after, pod), text) for pod, text in observed.notes)
    report.not_checked += dict.fromkeys(replace(one, object=owner_of(after, pod)) for pod, one in observed.not_checked)


def no_scale_up(transition: Transition, finding: Finding) -> NoScaleUp:
    """Return why no node autoscaler has helped the finding's pods. It is empty if none has looked at them."""
    return next(filter(None, map(transition.observations.no_scale_up.get, finding.affected)), NoScaleUp())
