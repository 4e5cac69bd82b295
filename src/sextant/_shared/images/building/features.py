"""Finds the Dockerfile syntax that a release of buildah refuses or gets wrong. BuildKit has all of it."""

import re
from collections.abc import Iterator

from sextant._shared.images.building.dockerfile import Dockerfile, Instruction, Scope, paths_of
from sextant._shared.images.building.variables import expand

type Version = tuple[int, ...]

USE_BUILDKIT = "build with BuildKit, which a running cluster has if 'sextant doctor' says so"
"""The remedy for whatever buildah cannot do."""
_LAST_WITHOUT_FLAG = {"--checksum": (1, 32), "--exclude": (1, 37), "--parents": (1, 39)}
LAST_WITHOUT_GIT = (1, 37)
"""Up to this release, buildah downloads the page at a repository's URL as a file."""
_LAST_KNOWN = (1, 44)
"""Later releases get the benefit of the doubt."""
_GIT_OVER_HTTP = re.compile(r"https?://\S+\.git(#.*)?")
_GIT_OTHERWISE = re.compile(r"(git|ssh)://.*|git@[\w.-]+:.*")


def unsupported_use(dockerfile: Dockerfile, version: Version) -> str:
    """Describe, with its line, the first thing that the target needs and this buildah lacks; "" if there is none."""
    found: list[tuple[int, str]] = []

    def note(step: Instruction, scope: Scope) -> Instruction:
        found.extend((step.line, name) for name, last in _features(step, scope) if version and version <= last)
        return step

    dockerfile.rewritten(note, {})
    if not found:
        return ""
    line, name = min(found)
    return f"{dockerfile.path}:{line}: buildah {'.'.join(map(str, version))} does not support {name}"


def _features(step: Instruction, scope: Scope) -> Iterator[tuple[str, Version]]:
    """Yield what an instruction uses, each with the last release that lacks it."""
    if step.keyword not in ("COPY", "ADD"):
        return
    for flag in step.flags:
        name, _, value = expand(flag, scope.variables, keep=True).partition("=")
        if name in _LAST_WITHOUT_FLAG:
            yield f"{step.keyword} {name}", _LAST_WITHOUT_FLAG[name]
        elif name == "--chmod" and "$" not in value and re.search("[-+=]", value):
            yield f"the symbolic mode in {step.keyword} --chmod={value}", _LAST_KNOWN
    for source in paths_of(step)[:-1] if step.keyword == "ADD" else ():
        if _GIT_OVER_HTTP.fullmatch(address := expand(source, scope.variables, keep=True)):
            yield "a Git repository in ADD", LAST_WITHOUT_GIT
        elif _GIT_OTHERWISE.fullmatch(address):
            yield "a Git repository in ADD without HTTP", _LAST_KNOWN
