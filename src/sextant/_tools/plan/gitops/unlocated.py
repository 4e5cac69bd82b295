"""Reports the changed files that were not rendered, although some part may read them.

That no part reads a file is known only if all parts are located, which means that their paths lead to the checkout's
own folders. A source may be made from this repository without saying so: an artifact of one folder, a mirror, a fork.
And a part that is not rendered may hide owners whose paths are not known.
Documentation and the settings of CI count only in a folder that is named like one of such a part.
"""

import posixpath
import re
from collections import Counter
from collections.abc import Collection, Iterator
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.gaps import UnknownDeployment
from sextant._tools.plan.gitops.downloads import location
from sextant._tools.plan.gitops.footprint import source_folders, without_acceptances
from sextant._tools.plan.gitops.model import digest
from sextant._tools.plan.gitops.repository import Repository
from sextant._tools.plan.gitops.sources import Sources
from sextant._tools.plan.gitops.walk import Commit, Outcome
from sextant._tools.plan.report import Unchecked

_BESIDE_MANIFESTS = re.compile(
    r"\.(md|mdx|rst|adoc|png|jpe?g|gif|svg|pdf)$|(^|/)(LICENSE|CODEOWNERS|\.gitignore|\.gitattributes|\.editorconfig)$"
    r"|^\.(github|gitlab|gitea|forgejo|vscode|devcontainer)/|^\.(gitlab-ci|pre-commit-config)\.ya?ml$|^\.?renovate",
    re.IGNORECASE,
)


async def unlocated_parts(
    head: Commit, base: Commit, root: Path, base_root: Path, repository: Repository, sources: Sources
) -> list[Unchecked]:
    """Return a gap for each part or source that may read changed files which no rendered part accounts for."""
    own_sources = _own_flux_sources(head, repository)
    doubtful = [
        one for one in head.values() if one.is_same(base.get(one.ref)) and _is_unlocated(one, repository, own_sources)
    ]
    if not doubtful and not any(tree or repository.has_url(url) for url, tree in sources.trees):
        return []
    names = {*await sources.checkout_files(root), *_files_of(base_root)}
    unaccounted = names - _accounted_files(head, base)
    changed = sorted(name for name in unaccounted if _content(root / name) != _content(base_root / name))

    def reason(suspects: list[str], cause: str) -> str:
        return f"the commit changes {listing(suspects, 5)}, which it may read, but {cause}"

    def digest_of(suspects: list[str]) -> str:
        return digest([(name, repr(_content(root / name))) for name in suspects])[:16]

    gaps: list[Unchecked] = []
    named: set[str] = set()
    for outcome in doubtful:
        namesakes = _in_namesakes(outcome, changed)
        if suspects := sorted({*namesakes, *filter(_may_be_deployed, changed)}) if outcome.error else namesakes:
            cause = str(outcome.error or "it was rendered from another source")
            gaps.append(UnknownDeployment.of(outcome.ref, reason(suspects, cause), digest_of(suspects)))
            named.update(suspects)
    if changed:
        for url, tree in sorted(sources.trees, key=lambda source: source[0]):
            folders = ("",) if repository.has_url(url) else tuple(_originals(tree, names) if tree else ())
            if suspects := [name for name in changed if name.startswith(folders) and name not in named]:
                cause = f"{location(url)} is a copy of this repository's files from another commit"
                what = "what a copy of the repository deploys"
                gaps.append(Unchecked(what, reason(suspects, cause), None, digest_of(suspects)))
    return gaps


def _may_be_deployed(name: str) -> bool:
    """Whether a file is something other than documentation, or the settings of Git and of its hosts."""
    return not _BESIDE_MANIFESTS.search(name)


def _in_namesakes(outcome: Outcome, names: list[str]) -> list[str]:
    """Return the files below folders that are named like those of a part, at any depth."""
    folders = [f"/{folder}/" for _, folder in source_folders(outcome.owner)]
    return [name for name in names if any(folder in f"/{name}" for folder in folders)]


def _originals(tree: Path, names: Collection[str]) -> Iterator[str]:
    """Yield the folders, as prefixes of ``names``, that have most of a tree's files. The tree may be older or newer."""
    by_last_part = group((posixpath.basename(name), name) for name in names)
    copied = _files_of(tree)
    matches: Counter[str] = Counter()
    for copy in copied:
        namesakes = by_last_part.get(posixpath.basename(copy), ())
        matches.update(name.removesuffix(copy) for name in namesakes if f"/{name}".endswith(f"/{copy}"))
    return (folder for folder, count in matches.items() if 2 * count > len(copied))


def _is_unlocated(outcome: Outcome, repository: Repository, own_sources: Collection[str]) -> bool:
    """Whether a part or its hidden owners have a source that may not be the checkout, or a folder that it lacks."""

    def is_own(source: JSONObject) -> bool:
        if "repoURL" in source:
            return repository.has_url(str(source["repoURL"]))
        return source.get("kind") == "GitRepository" and str(source.get("name")) in own_sources

    folders = list(source_folders(outcome.owner))
    if not all(is_own(source) or (outcome.reads_commit and "repoURL" not in source) for source, _ in folders):
        return True
    if not outcome.error:
        return False
    hidden = [one for owner in outcome.footprint.owners for one in source_folders(owner)]
    if not all(is_own(source) for source, _ in hidden) or "." in outcome.footprint.hinted_folders:
        return True
    wanted = {*(folder for _, folder in (*folders, *hidden)), *outcome.footprint.hinted_folders}
    return not all(map(outcome.footprints.has_files, wanted))


def _own_flux_sources(commit: Commit, repository: Repository) -> set[str]:
    """Return the names of the GitRepositories that mean the checkout, in every namespace that has one."""
    own: set[str] = set()
    other: set[str] = set()
    for outcome in commit.values():
        for ref, obj in outcome.inputs.items():
            if ref.kind == "GitRepository" and isinstance(spec := (obj or {}).get("spec"), dict):
                (own if repository.has_url(str(spec.get("url"))) else other).add(ref.name)
    return own - other | {"flux-system"}


def _accounted_files(head: Commit, base: Commit) -> set[str]:
    """Return the files of the parts that were rendered from the commit, and that it changes."""
    accounted: set[str] = set()
    for commit, other in ((head, base), (base, head)):
        for ref, outcome in commit.items():
            if outcome.reads_commit and not outcome.error and not outcome.is_same(other.get(ref)):
                accounted |= outcome.footprint.own_files
    return accounted


def _files_of(tree: Path) -> list[str]:
    paths = (path.relative_to(tree) for path in presence.walk(tree) if path.is_symlink() or presence.is_file(path))
    return [path.as_posix() for path in paths if ".git" not in path.parts]


def _content(path: Path) -> bytes | Path | None:
    if path.is_symlink():
        return path.readlink()
    return without_acceptances(path.read_bytes()) if path.is_file() else None
