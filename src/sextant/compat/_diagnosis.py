"""Functions of the diagnosis that only earlier releases' callers need."""

from collections.abc import Iterator

from sextant._diagnosis.catalog import BUILTIN_RULES
from sextant._diagnosis.changes import changes_before
from sextant._diagnosis.findings import Evidence, Finding
from sextant._diagnosis.rule import Trait
from sextant._diagnosis.snapshot import Snapshot
from sextant._diagnosis.suspicions import suspect_settings, values_with_stray_characters
from sextant.foundation.jsonio import JSONObject


def recent_changes(snapshot: Snapshot, finding: Finding) -> Iterator[Evidence]:
    traits = {rule.name: rule.traits for rule in BUILTIN_RULES}
    traits |= {"url": Trait.APPLICATION, "change": Trait.MAY_BE_REMOTE | Trait.NO_UNDO}
    return changes_before(snapshot, finding, traits.get(finding.rule, Trait.NONE))


def suspicions(snapshot: Snapshot, pod: JSONObject) -> list[str]:
    return [hint.text for hint in suspect_settings(snapshot, pod)]


def stray_values(snapshot: Snapshot, pod: JSONObject) -> Iterator[str]:
    return (hint.text for hint in values_with_stray_characters(snapshot, pod))
