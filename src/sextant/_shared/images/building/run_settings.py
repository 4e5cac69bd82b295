"""What ``RUN`` gets beyond its Dockerfile, whichever builder runs: this machine's settings, and compilers' caches."""

import hashlib
import os
import re
from collections.abc import Iterator
from pathlib import Path

from sextant._shared.images.building.dockerfile import Dockerfile, Scope
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.building.tool_settings import ToolSettings, overriding_variables, tool_settings
from sextant._shared.wire.trust import BUNDLE_VARIABLES, bundle_file, names_roots

RUN_BUNDLE = "/run/ca-bundle.pem"
"""Where ``RUN`` finds this machine's CAs."""
_JAVA_IMAGES = r"maven|gradle|eclipse-temurin|openjdk|amazoncorretto"
_COMPILER_CACHES = (
    # The official images; the cache; what a Dockerfile says if it needs the cache's files in a layer, or deletes them.
    ("golang", "/root/.cache/go-build", r"\.cache|go-build|GOCACHE|go clean"),
    ("golang", "/go/pkg/mod", r"/go/pkg|pkg/mod|GOMODCACHE|GOPATH|go clean|\s/go/?\s"),
    (_JAVA_IMAGES, "/root/.m2/repository", r"\.m2|\s/root/?\s"),
    (_JAVA_IMAGES, "/root/.gradle", r"/\.gradle|GRADLE_USER_HOME|\s/root/?\s"),
    ("rust", "/usr/local/cargo/registry", r"/cargo\b|CARGO_HOME"),
)


def machine_settings(
    dockerfile: Dockerfile, context: Path, ignore: DockerIgnore, *, with_logins: bool
) -> tuple[ToolSettings, Path | None]:
    """Return this machine's CAs and registries for a build, and the file that belongs at ``RUN_BUNDLE``, if any."""
    settings = tool_settings(dockerfile.text, os.environ, with_logins=with_logins)
    bundle = bundle_file(os.environ) if names_roots(os.environ) else None
    if bundle:
        settings.variables = dict.fromkeys(BUNDLE_VARIABLES, RUN_BUNDLE) | settings.variables
    for name in overriding_variables(context, ignore):
        settings.variables.pop(name, None)
    return settings, bundle


def context_id(context: Path) -> str:
    """Return a word that tells the caches of this build context from those of others."""
    return hashlib.sha256(os.fsencode(context)).hexdigest()[:16]


def compiler_caches(dockerfile: Dockerfile, context: Path, scope: Scope) -> Iterator[dict[str, str]]:
    """Yield cache mounts of this context alone, where the image cannot tell them from files in a layer."""
    image = re.sub(r"^(docker\.io/)?(library/)?|[:@].*", "", scope.image)
    candidates = [(target, mention) for images, target, mention in _COMPILER_CACHES if re.fullmatch(images, image)]
    if not candidates or not scope.is_root:
        return
    text = "\n".join(f"{step}\n" for stage in dockerfile.stages for step in stage.instructions)
    for target, mention in candidates:
        is_needed_later = scope.is_in_image and "go-build" not in target
        if not is_needed_later and not re.search(mention, text):
            sharing = "locked" if "gradle" in target and "gradle" in text else "shared"
            name = context_id(context) + target.replace("/", "-")
            yield {"type": "cache", "id": name, "target": target, "sharing": sharing}
