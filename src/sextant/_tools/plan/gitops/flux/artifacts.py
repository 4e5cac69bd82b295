"""The files behind Flux's sources, as source-controller and source-watcher provide them."""

import posixpath
import re
from collections.abc import Iterator
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.gitops import files
from sextant._tools.plan.gitops.flux.specs import SOURCE_GROUP, Copy, GeneratorSpec, Revision, SourceSpec, spec_of
from sextant._tools.plan.gitops.model import Policy, Rendered, RenderError, Scope, Unit, digest
from sextant._tools.plan.gitops.sourceignore import SourceIgnore
from sextant._tools.plan.gitops.sources import Sources
from sextant._tools.plan.tools import UnavailableError

_BOOTSTRAP = "flux-system"
"""The name and the namespace of the source from which Flux reads the cluster's own repository."""
_WILDCARD = re.compile(r"[*?\[\]{]")


@dataclass(frozen=True, slots=True)
class Artifact:
    """A tree, and what the source leaves out of it."""

    tree: Path
    ignore: SourceIgnore


class ArtifactGenerators:
    """Announces the ExternalArtifacts of a generator. Each carries the generator's spec, and is made when needed."""

    group_kind = ("source.extensions.fluxcd.io", "ArtifactGenerator")

    def policy(self, _owner: JSONObject, /) -> Policy:
        return Policy("source-watcher")

    def mark_of(self, _live: JSONObject, /) -> str:
        return ""

    async def unit(self, owner: JSONObject, _scope: Scope, /) -> Unit:
        announced = [
            {
                "apiVersion": f"{SOURCE_GROUP}/v1",
                "kind": "ExternalArtifact",
                "metadata": {"name": artifact.name, "namespace": meta.namespace(owner)},
                "spec": owner["spec"],
            }
            for artifact in spec_of(owner, GeneratorSpec).artifacts
        ]

        async def render() -> Rendered:
            return Rendered(announced=announced)

        return Unit(digest(self.group_kind, announced), render)


async def artifact_of(ref: ObjectRef, scope: Scope, sources: Sources) -> Artifact:
    is_bootstrap = ref.name == ref.namespace == _BOOTSTRAP and ref.kind != "ExternalArtifact"
    source = await (scope.find(ref) if is_bootstrap else scope.require(ref)) or {}
    spec = spec_of(source, SourceSpec)
    if spec.include:
        await scope.tree("", "")  # one of them may be the commit, whose changes then count
        raise UnavailableError(f"{ref} includes other repositories")
    if ref.kind == "GitRepository" and spec.ref.semver and not (spec.ref.commit or spec.ref.name):
        tree = await sources.git(spec.url, semver=spec.ref.semver)
    elif ref.kind == "GitRepository":
        url = "" if is_bootstrap else spec.url
        branch = spec.ref.branch and f"refs/heads/{spec.ref.branch}"
        revision = spec.ref.commit or spec.ref.name or (spec.ref.tag and f"refs/tags/{spec.ref.tag}") or branch
        tree = await scope.tree(url, revision or ("" if is_bootstrap else "master"))
    elif is_bootstrap or (spec.url and scope.is_planned(spec.url)):
        tree = scope.root
    elif ref.kind == "OCIRepository":
        tree = await sources.artifact(spec.url, oci_reference(spec.ref))
    elif ref.kind == "ExternalArtifact":
        tree = await _generated(ref, spec_of(source, GeneratorSpec), scope, sources)
    else:
        raise UnavailableError(f"sources such as {ref} are not read")
    return Artifact(tree, sources.ignore_rules(tree, spec.ignore))


def oci_reference(revision: Revision) -> str:
    if revision.semver_filter:
        raise UnavailableError("its source has a semverFilter")
    return revision.digest or revision.semver or revision.tag or "latest"


async def _generated(ref: ObjectRef, spec: GeneratorSpec, scope: Scope, sources: Sources) -> Path:
    copies = next((artifact.copy for artifact in spec.artifacts if artifact.name == ref.name), None)
    if copies is None or any(source.kind == ref.kind for source in spec.sources):
        raise UnavailableError(f"{ref} is not generated from Git or OCI sources by this commit")
    origins = {f"@{one.alias}": await artifact_of(one.source(ref.namespace), scope, sources) for one in spec.sources}

    async def build() -> Path:
        contents: dict[str, bytes] = {}
        allowance = files.Allowance(str(ref))
        for copy in copies:
            alias, _, pattern = copy.origin.partition("/")
            if alias not in origins or not copy.to.startswith("@artifact/"):
                raise RenderError(f"{ref}: cannot copy from {copy.origin} to {copy.to}")
            for name, path in _copied(copy, origins[alias], pattern):
                data = files.read(origins[alias].tree, path)
                allowance.take(len(data))
                contents[posixpath.normpath(name)] = data
        return files.store(sources.tools.work / "artifacts", contents)

    return await sources.tools.once((ref, repr(copies), *(one.tree for one in origins.values())), build)


def _copied(copy: Copy, origin: Artifact, pattern: str) -> Iterator[tuple[str, Path]]:
    """Yield the files of a step with their new names. It works like ``cp -r``."""
    name = pattern.removesuffix("**") if f"/{pattern}".endswith("/**") else pattern
    if copy.strategy != "Overwrite" or _WILDCARD.search(name) or "{" in "".join(copy.exclude):
        raise UnavailableError(f"the copy of {copy.origin} is more than that of a file or a folder")
    start = files.inside(origin.tree, origin.tree, name)
    target = copy.to.replace("@artifact", ".", 1)
    if start.is_file():
        yield (target + start.name if target.endswith("/") else target), start
    elif start.exists() or not copy.optional:
        below = start if name != pattern or start == origin.tree else start.parent
        for path in files.walk(origin.tree, start):
            names = (path.name, files.shown(start, path), files.shown(origin.tree, path))
            is_excluded = any(fnmatchcase(one, rule) for one in names for rule in copy.exclude)
            if not is_excluded and not origin.ignore.excludes(path):
                yield f"{target}/{files.shown(below, path)}", path
