"""A hint of ``dev`` that only earlier releases' callers need. The diagnosis rule ``compose-mount`` has replaced it."""

import posixpath
import re
from collections.abc import Iterator

from sextant._project.builds.release import Release
from sextant._project.manifests.workloads import describe, users_of

_MISSING_MODULE = re.compile(r"Cannot find (module|package)|MODULE_NOT_FOUND|: (command )?not found|code 127\b")


def hidden_modules_hints(release: Release) -> Iterator[str]:
    """Name the bind mounts that put a package without ``node_modules`` over an image whose program then missed one."""
    for source in release.project.sources:
        for obj, container in users_of(source.name, release.project.objects):
            if not _MISSING_MODULE.search(release.failures.get(describe(obj), "")):
                continue
            mounted = {mount["mountPath"] for mount in container.get("volumeMounts") or ()}
            for folder, target in source.bind_mounts:
                modules = posixpath.join(target, "node_modules")
                is_bare = (folder / "package.json").is_file() and not any(folder.glob("node_modules/*"))
                if target and is_bare and modules not in mounted:
                    yield (
                        f"the bind mount of {folder} at {target} hides any node_modules that the image has there: "
                        f"add '{modules}' to the volumes of {obj['metadata']['name']} to keep them"
                    )
