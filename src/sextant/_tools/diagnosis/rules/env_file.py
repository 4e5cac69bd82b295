"""``envFrom`` names a ConfigMap or Secret whose key holds a whole file of variables, so none of them is set."""

import re
from collections.abc import Iterator
from dataclasses import replace

from sextant._tools.diagnosis.calls import assigned_variables, environment
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import (
    Container,
    log_of,
    quote_log,
    references,
    sample_containers,
    workload,
)
from sextant._tools.diagnosis.signatures import is_error, key_line
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import listing

_FILE_NAME = re.compile(r"(?i)(^|[._-])env($|\.)|\.properties$")


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for container, pods in snapshot.derived(sample_containers):
        for used in references(container.pod):
            if used.container == container.name and not used.variable:
                yield from (replace(finding, affected=pods) for finding in _files(snapshot, container, used.target))


def _files(snapshot: Snapshot, container: Container, ref: ObjectRef) -> Iterator[Finding]:
    """Yield a finding for each key that is a file. It is an error if the log misses a variable, else it is info."""
    tail = log_of(snapshot, container)
    owner = workload(snapshot, container.pod)
    lines = tail.lines if tail else ()
    defined = {*environment(snapshot, container), *(variable["name"] for variable in container.spec.get("env") or ())}
    command = "secret generic" if ref.kind == "Secret" else "configmap"
    for key, value in ((snapshot.find(ref) or {}).get("data") or {}).items():
        names = [name for name in assigned_variables(key, value) if name not in defined]
        if names:
            words = re.compile(rf"\b({'|'.join(names[:200])})\b")
            line = next((line for line in reversed(lines) if words.search(line) and is_error(line)), "")
            cause = f"its key {key} holds a whole file of variables, so {owner} gets none of {listing(names)}"
        elif ref.kind == "Secret" and "." in key and _FILE_NAME.search(key):  # its value is not read
            line, signature = key_line(lines)
            if not signature or signature.name != "variable":
                continue
            cause = f"its key {key} probably holds a whole file of variables, so {owner} gets none of them"
        else:
            continue
        step = f"Use --from-env-file, not --from-file: kubectl create {command} {ref.name} --from-env-file={key}"
        usage = Evidence("spec", f"envFrom of {container.title} makes one variable of each key", owner)
        evidence = (usage, *(quote_log(tail, line) if line else ()))
        yield Finding(ref, cause, step, evidence, severity="error" if line else "info")
