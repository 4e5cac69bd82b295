"""A container fails on a script or a value from a ConfigMap that has Windows line ends or a byte order mark."""

import re
from collections.abc import Iterator

from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.calls import command_line
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import (
    Container,
    failed_exit,
    log_of,
    quote_log,
    troubled_containers,
    volume_files,
    volume_source,
)
from sextant._tools.diagnosis.rules.container_start import start_failure
from sextant._tools.diagnosis.snapshot import Snapshot

_OF_A_SCRIPT = re.compile(
    r"(?i)no such file|not found|bad interpreter|exec format|syntax error|illegal option|invalid option|\r|\\r|\^M"
)


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for container in snapshot.derived(troubled_containers):
        ended = failed_exit(snapshot, container)
        tail = log_of(snapshot, container)
        messages = [start_failure(snapshot, container), *(tail.lines[-10:] if tail and ended else ())]
        errors = list(filter(_OF_A_SCRIPT.search, messages))
        if not errors:
            continue
        for ref, key, path, text in mounted_keys(snapshot, container):
            named = [error for error in errors if path in error or f"/{path.rpartition('/')[2]}" in error]
            is_run = named or path in command_line(container) or any("\r" in error for error in errors)
            if is_run and (defect := script_defect(key, text)):
                pod = ObjectRef.of(container.pod)
                error = (named or errors)[-1]
                quoted = [Evidence("status", error, pod)] if error == messages[0] else quote_log(tail, error)
                yield Finding(
                    ref,
                    f"the script {key} has {defect}, so {container.title} cannot run it",
                    f"Convert the file, as with 'dos2unix {key}', and create the ConfigMap again.",
                    (Evidence("spec", f"{path} begins with {text.partition(chr(10))[0][:60]!r}", ref), *quoted),
                    (pod,),
                )


def mounted_keys(snapshot: Snapshot, container: Container) -> Iterator[tuple[ObjectRef, str, str, str]]:
    """Yield the ConfigMap, key, path and text of each file that a container mounts from a ConfigMap."""
    for mount in container.mounts:
        kind, name, _ = volume_source(container.pod, mount["name"])
        ref = ObjectRef(kind, meta.namespace(container.pod), name)
        data = (snapshot.find(ref) or {}).get("data") or {} if kind == "ConfigMap" else {}
        for file, key in volume_files(snapshot, container.pod, mount["name"]).items():
            if key in data and mount.get("subPath", file).removeprefix("./") == file:
                path = mount["mountPath"] if mount.get("subPath") else f"{mount['mountPath'].rstrip('/')}/{file}"
                yield ref, key, path, data[key]


def script_defect(key: str, text: str) -> str:
    if text.startswith("\ufeff#!"):
        return "a byte order mark before its #! line"
    is_script = text.startswith("#!") or key.endswith((".sh", ".bash"))
    return "Windows line ends (CRLF)" if is_script and "\r\n" in text else ""
