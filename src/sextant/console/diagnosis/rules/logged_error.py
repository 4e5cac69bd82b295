"""A container keeps running but logs the same well-known error again and again."""

from collections.abc import Iterator
from dataclasses import replace

from sextant.console.diagnosis.findings import Finding, ObjectRef
from sextant.console.diagnosis.pods import containers, log_of, pod_finding, quote_log, replica_groups
from sextant.console.diagnosis.rules.crash import configuration_hints
from sextant.console.diagnosis.signatures import key_line
from sextant.console.diagnosis.snapshot import Snapshot
from sextant.console.diagnosis.wording import shorten

_REPETITIONS = 3


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for pods in snapshot.derived(replica_groups):
        for container in containers(pods[0]):
            tail = log_of(snapshot, container)
            if not tail or not container.running:
                continue
            line, signature = key_line(tail.lines[-3:])
            if (
                signature
                and signature.warns_while_running
                and sum(bool(signature.pattern.search(text)) for text in tail.lines) >= _REPETITIONS
            ):
                cause = f"{container.title} keeps logging an error: {shorten(line)}"
                evidence = [*quote_log(tail), *configuration_hints(snapshot, container, line, signature)]
                finding = pod_finding(snapshot, pods[0], cause, signature.remedy, evidence, severity="warning")
                yield replace(finding, affected=tuple(map(ObjectRef.of, pods)))
