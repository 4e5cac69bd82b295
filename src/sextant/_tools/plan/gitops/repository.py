"""The repository that is planned, and how the sources that mean it are recognized."""

import re
from collections.abc import Sequence
from pathlib import Path

from sextant._tools.plan.gitops import versions
from sextant._tools.plan.gitops.git import Refs
from sextant._tools.plan.gitops.sources import Sources, same_url
from sextant._tools.plan.model import PlanError
from sextant._tools.plan.tools import UnavailableError

# Only for names that Git knows neither as a branch nor as a tag:
_SURELY_A_BRANCH = re.compile(r"main|master|refs/heads/.*")
_PINNED = re.compile(r"[0-9a-f]{7,64}|refs/tags/.*|[v^~<>= ]*\d+\..*")


def top_folder(folder: Path) -> Path:
    """Return the top of the checkout around a folder. Without Git it is the working directory, if that contains it."""
    checkouts = (parent for parent in (folder, *folder.parents) if (parent / ".git").exists())
    return next(checkouts, Path.cwd() if folder.is_relative_to(Path.cwd()) else folder)


class Repository:
    """A checkout and its addresses. A source that follows one of its branches gets the commit that is walked."""

    def __init__(self, checkout: Path, urls: Sequence[str], sources: Sources) -> None:
        self.branches: set[str] = set()
        """Those that sources have named so far."""
        self.possible_tags: set[str] = set()
        """Those of the branches that the checkout lacks. A shallow clone lacks most tags too."""
        self.ambiguous: set[str] = set()
        """Those of the branches that also name a tag, or a range with a tag in it."""
        self.has_other_sources = False
        """Whether a source has named another Git repository."""
        self._checkout = checkout
        self._urls = urls
        self._sources = sources

    def has_url(self, url: str) -> bool:
        """Whether an address is this repository's. So is the empty one."""
        return not url or any(same_url(url, own) for own in self._urls)

    async def other_tree(self, url: str, revision: str) -> Path | None:
        """Return the tree of another repository or of a pinned revision. None means the commit that is walked."""
        semver = revision if versions.is_range(revision) else ""
        if not self.has_url(url):
            self.has_other_sources = True
            return await self._sources.git(url, revision, semver=semver)
        if revision in {"", "HEAD"}:
            return None
        has_git = (self._checkout / ".git").exists()
        refs = await self._sources.refs(self._checkout) if has_git else Refs()
        if revision in refs.branches:
            if revision in refs.tags or (semver and versions.highest(refs.tags, semver)):
                self.ambiguous.add(revision)
        elif revision in refs.tags or _PINNED.fullmatch(revision):
            if tree := await self._exported(revision):
                return tree
            raise UnavailableError(f"it is pinned to {revision}, which this checkout lacks; fetch that first")
        elif has_git and not _SURELY_A_BRANCH.fullmatch(revision):
            self.possible_tags.add(revision)
        self.branches.add(revision.removeprefix("refs/heads/"))
        return None

    async def _exported(self, revision: str) -> Path | None:
        async def export() -> Path | None:
            try:
                return await self._sources.export(self._checkout, revision)
            except PlanError, UnavailableError:
                return None

        return await self._sources.tools.once(("own revision", revision), export)
