"""A service's error names something of its Compose file that ``up`` has left out."""

import re
from collections.abc import Iterator

from sextant._tools.diagnosis.apps import App
from sextant._tools.diagnosis.findings import Finding
from sextant._tools.diagnosis.rules.failures import Failure, explain
from sextant._tools.diagnosis.snapshot import Snapshot


def check(snapshot: Snapshot) -> Iterator[Finding]:
    return explain(snapshot, _named)


def _named(app: App, failure: Failure) -> Iterator[Finding]:
    for entry in app.dropped:
        words = re.findall(r"[\w/][\w./-]{3,}", str(entry.value))
        if any(failure.names(word) for word in words if not re.fullmatch("[a-z]+", word)):
            cause = f"its error names an entry of {entry.key} that Sextant has left out or changed: {entry.reason}"
            yield failure.finding(cause, f"Provide it in another way in {app.file}, or let it do without.")
