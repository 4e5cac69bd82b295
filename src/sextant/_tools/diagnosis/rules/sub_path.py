"""A mount's subPath names no file of its ConfigMap or Secret, so the container gets an empty directory instead."""

from collections.abc import Iterator
from dataclasses import replace
from posixpath import normpath

from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import Evidence, Finding, ObjectRef
from sextant._tools.diagnosis.pods import (
    containers,
    is_ready,
    pod_finding,
    replica_groups,
    volume_files,
    volume_source,
)
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import closest, listing


def check(snapshot: Snapshot) -> Iterator[Finding]:
    for pods in snapshot.derived(replica_groups):
        pod = pods[0]
        for mount in (mount for container in containers(pod) for mount in container.mounts):
            kind, name, source = volume_source(pod, mount["name"])
            obj = snapshot.get(kind, meta.namespace(pod), name) or {}
            files = list(volume_files(snapshot, pod, mount["name"]))
            wanted = normpath(mount.get("subPath") or ".")
            if wanted == "." or not obj or not files or source.get("optional"):
                continue
            if not any(f"{normpath(file)}/".startswith(f"{wanted}/") for file in files):
                similar = closest(wanted, files) or (files[0] if len(files) == 1 else "one of its files")
                cause = f"subPath {wanted} is no file of {kind} {name}, so {mount['mountPath']} is an empty directory"
                evidence = [Evidence("spec", f"the volume's files: {listing(files, 10)}", ObjectRef.of(obj))]
                finding = pod_finding(snapshot, pod, cause, f"Set subPath to {similar}.", evidence)
                affected = tuple(map(ObjectRef.of, pods))
                yield replace(finding, affected=affected, severity="warning" if is_ready(pod) else "error")
