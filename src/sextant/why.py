"""Rules of ``sextant why``."""

from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef, Severity, Source
from sextant._tools.diagnosis.rule import diagnosis_rule
from sextant._tools.diagnosis.snapshot import Snapshot

__all__ = ["Evidence", "Finding", "ObjectRef", "Severity", "Snapshot", "Source", "diagnosis_rule"]
