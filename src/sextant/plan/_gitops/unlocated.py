"""Parts whose files cannot be located in the checkout, and the changed files that may be theirs.

A source may be made from this repository without saying so: an artifact of one folder, a mirror, a fork. The paths of
a part that uses it then mean nothing here. Such a part is a gap if the commit changes a file that no rendered part
accounts for.
"""

from pathlib import Path

from sextant._diagnosis.wording import listing
from sextant.plan._gitops.footprint import source_folders
from sextant.plan._gitops.model import digest
from sextant.plan._gitops.repository import Repository
from sextant.plan._gitops.sources import Sources
from sextant.plan._gitops.walk import Commit, Outcome
from sextant.plan.report import Unchecked


async def unlocated_parts(
    head: Commit, base: Commit, root: Path, base_root: Path, repository: Repository, sources: Sources
) -> list[Unchecked]:
    """Return the gaps of the parts that look unchanged, though the commit may have changed their source."""
    doubtful = [one for one in head.values() if one.is_same(base.get(one.ref)) and _is_unlocated(one, repository)]
    if not doubtful:
        return []
    names = {*await sources.checkout_files(root), *_exported_files(base_root)} - _accounted_files(head, base)
    changed = sorted(name for name in names if _content(root / name) != _content(base_root / name))
    gaps = []
    for outcome in doubtful:
        if outcome.error:
            suspects, cause = changed, str(outcome.error)
        else:
            suspects, cause = _in_namesakes(outcome, changed), "it was rendered from another source"
        if suspects:
            reason = f"the commit changes {listing(suspects, 5)}, which it may read, but {cause}"
            contents = [(name, repr(_content(root / name))) for name in suspects]
            gaps.append(Unchecked(f"what {outcome.ref} deploys", reason, outcome.ref, digest(contents)[:16]))
    return gaps


def _in_namesakes(outcome: Outcome, names: list[str]) -> list[str]:
    """Return the files below folders that are named like those of a part, at any depth."""
    folders = [f"/{folder}/" for _, folder in source_folders(outcome.owner)]
    return [name for name in names if any(folder in f"/{name}" for folder in folders)]


def _is_unlocated(outcome: Outcome, repository: Repository) -> bool:
    """Whether a part's source is not known to be the checkout, or the checkout lacks its folder."""
    for source, folder in source_folders(outcome.owner):
        if "repoURL" in source:
            is_own = repository.has_url(str(source["repoURL"]))
        else:
            is_own = outcome.reads_commit or _has_own_flux_source(outcome, repository)
            is_own |= (source.get("kind"), source.get("name")) == ("GitRepository", "flux-system")
        if not is_own or (outcome.error and not outcome.footprints.has_files(folder)):
            return True
    return False


def _has_own_flux_source(outcome: Outcome, repository: Repository) -> bool:
    specs = (obj.get("spec") for ref, obj in outcome.inputs.items() if obj and ref.kind == "GitRepository")
    return any(isinstance(spec, dict) and repository.has_url(str(spec.get("url"))) for spec in specs)


def _accounted_files(head: Commit, base: Commit) -> set[str]:
    """Return the files of the parts that were rendered from the commit, and that it changes."""
    accounted: set[str] = set()
    for commit, other in ((head, base), (base, head)):
        for ref, outcome in commit.items():
            if outcome.reads_commit and not outcome.error and not outcome.is_same(other.get(ref)):
                accounted |= outcome.footprint.own_files
    return accounted


def _exported_files(tree: Path) -> list[str]:
    return [path.relative_to(tree).as_posix() for path in tree.rglob("*") if path.is_symlink() or path.is_file()]


def _content(path: Path) -> bytes | Path | None:
    if path.is_symlink():
        return path.readlink()
    return path.read_bytes() if path.is_file() else None
