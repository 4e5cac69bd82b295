"""Marks the containers that run a copy of their source folder, for ``_copy_back``."""

from collections.abc import Sequence

import msgspec

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.projects import WORKLOAD_TYPES
from sextant._shared.kube.kinds.docker_annotations import FILES_LINGER, KEEP_FILES
from sextant._shared.kube.kinds.projects import SOURCES_ANNOTATION
from sextant._shared.kube.kinds.workloads.templates import pod_template
from sextant._tools.project.builds.options import DevOptions
from sextant._tools.project.builds.release import Release
from sextant._tools.project.copy_back import Sources
from sextant._tools.project.manifests import workloads


def mark_sources(release: Release, objects: Sequence[JSONObject], options: DevOptions, namespace: str) -> None:
    """Annotate the supervised containers of sources without a Dockerfile, and no others. ``--strict`` marks none."""
    for obj in objects:
        if not (template := pod_template(obj)):
            continue
        is_collected = obj["kind"] in WORKLOAD_TYPES and obj["metadata"]["namespace"] == namespace
        annotations = (template.get("metadata") or {}).get("annotations") or {}
        for key in [key for key in annotations if key.startswith(SOURCES_ANNOTATION)]:
            del annotations[key]
        for name, token in release.sync_tokens.items():
            artifact = release.artifacts[name]
            if not artifact.sources_path or not artifact.source.directory.is_relative_to(options.directory):
                continue
            folder = artifact.source.directory.relative_to(options.directory)
            mark = msgspec.json.encode(Sources(artifact.sources_path, str(folder), artifact.databases)).decode()
            for container in template["spec"].get("containers") or ():
                if annotations.get(f"{workloads.SYNC_ANNOTATION}{container.get('name')}") == token:
                    variable = {"name": "SEXTANT_SOURCES", "value": artifact.sources_path}
                    container["env"] = [*(container.get("env") or ()), variable]
                    if options.trust.is_strict:  # the variable's list still tells synced files from written ones
                        continue
                    annotations[f"{SOURCES_ANNOTATION}{container.get('name')}"] = mark
                    if is_collected and KEEP_FILES in annotations:
                        annotations[FILES_LINGER] = "true"
