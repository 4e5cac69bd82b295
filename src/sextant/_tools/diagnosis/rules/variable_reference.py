"""A variable or an argument refers to another variable in a way that Kubernetes does not expand."""

import re
from collections.abc import Iterator
from dataclasses import replace

from sextant._tools.diagnosis.calls import command_line, network_failure
from sextant._tools.diagnosis.findings import Finding
from sextant._tools.diagnosis.pods import (
    Container,
    is_ready,
    log_of,
    pod_finding,
    quote_log,
    sample_containers,
)
from sextant._tools.diagnosis.signatures import is_error
from sextant._tools.diagnosis.snapshot import Snapshot

_REFERENCE = re.compile(r"(?<!\$)\$(?:\((\w+)\)|\{([A-Z_]\w*)\}|([A-Z_]{2}\w*))")


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for container, pods in snapshot.derived(sample_containers):
        if finding := next(_unexpanded(snapshot, container), None):
            yield replace(finding, affected=pods)


def _unexpanded(snapshot: Snapshot, container: Container) -> Iterator[Finding]:
    """Report the variable references that Kubernetes has not expanded.

    A forward reference always counts. Others count only if an error quotes them, as applications expand some
    themselves.
    """
    variables = container.spec.get("env") or []
    pod = container.pod
    tail = log_of(snapshot, container)
    names = [variable["name"] for variable in variables]
    texts = [(f"variable {variable['name']}", variable.get("value") or "") for variable in variables]
    if not re.search(r"sh -\w*c ", command := command_line(container)):
        texts.append(("an argument", command))
    for index, (place, text) in enumerate(texts):
        for match in _REFERENCE.finditer(text):
            name = match[1] or match[2] or match[3]
            errors = [line for line in (tail.lines if tail else ()) if match[0] in line and is_error(line)]
            is_forward = match[1] in names[index + 1 :] and name not in names[:index]
            if is_forward and (errors or not container.spec.get("envFrom")):
                reason = f"{name} is defined after it"
                step = f"Move {name} up in env."
            elif not errors:
                continue
            elif match[1]:
                reason = f"no variable {name} is defined before it"
                step = f"Define {name} in env, or correct the name."
            else:
                reason = "there is no shell, and Kubernetes expands only $(NAME)"
                step = f"Write $({name})."
            evidence = quote_log(tail, errors[-1]) if errors else network_failure(snapshot, pod)
            cause = f"{match[0]} is not expanded in {place} of {container.title}: {reason}"
            is_failing = evidence or not is_ready(pod)
            yield pod_finding(snapshot, pod, cause, step, evidence, severity="error" if is_failing else "warning")
