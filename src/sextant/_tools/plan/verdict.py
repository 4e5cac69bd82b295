"""What a report amounts to, and whether it fails a check.

The *outcome* says what is known: problems, none, or none in what could be checked. Whether the command *fails* is the
user's policy: problems always fail it, and ``--fail-on`` adds other findings. Each finding has an ID by which it can be
accepted. The ID is a digest of what the finding says, so it changes when the finding does. A gap says little
about the change behind it, so its ID includes a digest of that change.
"""

import hashlib
import re
from collections.abc import Mapping, Sequence

import msgspec

from sextant._tools.plan.grouping import folded, lasting_details
from sextant._tools.plan.report import Acceptance, Entry, Report, Restart, Unchecked

type Finding = Entry | Restart | Unchecked

_RANDOM = "[bcdfghjklmnpqrstvwxz2456789]"  # the alphabet of generated names
_GENERATED_POD = re.compile(rf'(\b[Pp]ods?[ /]"?[a-z\d.-]{{1,253}}?)(-{_RANDOM}{{6,10}})?-{_RANDOM}{{5}}(?![\w-])')
_CIRCUMSTANCE = re.compile(
    r"(?<=used: )\S+|(?<=preempted on node )\S+|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"
)  # a quota's use, the scheduler's choice, a UID


def identify(finding: Finding) -> str:
    """Return the ID of a finding. Its text must be scrubbed, or the ID would let someone test guesses of a secret."""
    match finding:
        case Restart():
            texts = ["downtime"]
        case Unchecked():
            texts = ["not checked", finding.what, finding.reason, *filter(None, [finding.digest])]
        case Entry():
            texts = [finding.category, finding.message, *lasting_details(finding)]
    lasting = [_CIRCUMSTANCE.sub("", _GENERATED_POD.sub(r"\1", text)) for text in texts]
    return hashlib.sha256(msgspec.json.encode([finding.object, lasting])).hexdigest()[:12]


def gap_groups(report: Report) -> list[list[Unchecked]]:
    return folded(report.not_checked, lambda gap: (gap.what, gap.reason))


def identify_group(gaps: Sequence[Unchecked]) -> str:
    """Return an ID for exactly these gaps. It changes if one comes, goes or has another change behind it."""
    return hashlib.sha256(msgspec.json.encode(sorted(map(identify, gaps)))).hexdigest()[:12]


def shared_ids(report: Report) -> dict[str, list[Unchecked]]:
    """Return the groups of gaps that can be accepted at once, by their IDs."""
    return {identify_group(alike): alike for alike in gap_groups(report) if len(alike) > 1}


def outcome(report: Report) -> str:
    if report.problems:
        return "problems"
    return "incomplete" if report.not_checked else "ok"


def judged(report: Report, fail_on: Sequence[str], reasons: Mapping[str, str]) -> Report:
    """Return the report under a policy. ``reasons`` has the accepted IDs. An accepted problem leaves ``problems``."""
    findings = {identify(one): one for alike in _findings(report).values() for one in alike}
    groups = shared_ids(report)
    accepted = []
    unmatched = []
    for key, reason in reasons.items():
        if key in findings:
            accepted.append(_acceptance(findings[key], reason))
        elif alike := groups.get(key):
            accepted.append(Acceptance(key, reason, message=f"not checked: {alike[0].what} ({len(alike)} alike)"))
        else:
            unmatched.append(Acceptance(key, reason))
    return msgspec.structs.replace(
        report,
        problems=[entry for entry in report.problems if identify(entry) not in reasons],
        fail_on=tuple(dict.fromkeys(fail_on)),
        accepted=accepted,
        unmatched_acceptances=unmatched,
    )


def failures(report: Report) -> list[str]:
    """Return the kinds of findings for which the command fails."""
    accepted = {acceptance.id for acceptance in report.accepted}
    accepted |= {identify(gap) for key, alike in shared_ids(report).items() if key in accepted for gap in alike}
    return [
        kind
        for kind, findings in _findings(report).items()
        if kind in ("problems", *report.fail_on) and not accepted.issuperset(map(identify, findings))
    ]


def _findings(report: Report) -> dict[str, Sequence[Finding]]:
    return {
        "problems": report.problems,
        "incomplete": report.not_checked,
        "downtime": [*(restart for restart in report.restarts if restart.has_downtime), *report.interrupted_services],
        "notes": report.notes,
    }


def _acceptance(finding: Finding, reason: str) -> Acceptance:
    if isinstance(finding, Entry):
        return Acceptance(identify(finding), reason, finding.object, finding.message, finding.details)
    message = "restarts with downtime" if isinstance(finding, Restart) else f"not checked: {finding.what}"
    return Acceptance(identify(finding), reason, finding.object, message)
