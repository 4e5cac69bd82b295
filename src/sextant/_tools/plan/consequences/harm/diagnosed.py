"""New findings of ``sextant why``, from those of its rules that need neither logs nor connections.

The rules about starting pods and about backends run in ``workloads`` and ``traffic``; ``clients`` has host names.
"""

import re
from collections.abc import Iterator
from functools import partial

from sextant._tools.diagnosis.findings import Code, Finding
from sextant._tools.diagnosis.rule import Check
from sextant._tools.diagnosis.rules import (
    autoscaler,
    client_port,
    env_file,
    fault_injection,
    mesh_policy,
    network_policy,
    route_conflict,
    service_port,
    sub_path,
    variable_reference,
)
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.plan.consequences.harm.comparison import Comparison, Harm, harm
from sextant._tools.plan.report import Category

_RULES: tuple[tuple[Check, Category, tuple[str, ...]], ...] = (
    (client_port.check, "connection", ("error",)),
    (network_policy.check, "connection", ("error",)),
    (mesh_policy.check, "connection", ()),  # no sidecar is injected into a new workload
    (route_conflict.check, "route", ("warning",)),
    (fault_injection.check, "route", ()),
    (service_port.check, "endpoints", ()),
    (sub_path.check, "setting", ("error", "warning")),
    (variable_reference.check, "setting", ()),
    (env_file.check, "setting", ()),
    (autoscaler.check, "scale", ("error",)),
)
"""Each rule, its category, and the severities that are certain."""
_LEFT_OUT = (Code.WRONG_TARGET_PORT, Code.NEEDS_METRICS)
"""What ``traffic`` reports, and what only reflects that the copy has no metrics."""


def check(comparison: Comparison) -> Iterator[Harm]:
    for rule in _RULES:
        yield from comparison.newly(partial(_apply, *rule))


def from_finding(category: Category, finding: Finding, *, is_certain: bool = False) -> Harm:
    evidence = (one.text for one in finding.evidence if one.source == "spec")
    advice = re.sub(r": kubectl .*", ".", finding.next_step)  # it is the change that needs editing
    return harm(category, finding.object, finding.cause, *evidence, advice, is_certain=is_certain)


def _apply(rule: Check, category: Category, certain: tuple[str, ...], state: State) -> Iterator[Harm]:
    for finding in rule(state):
        is_unseen = any(
            one.object and one.object.kind in ("Secret", "ConfigMap")
            and not state.has_read(one.object.kind, one.object.namespace)
            for one in finding.evidence
        )  # fmt: skip
        if not is_unseen and finding.code not in _LEFT_OUT:
            yield from_finding(category, finding, is_certain=finding.severity in certain)
