"""The repository that is planned, and how the sources that mean it are recognized."""

import re
from collections.abc import Sequence
from pathlib import Path

from sextant.plan._gitops.model import UnavailableError
from sextant.plan._gitops.sources import Sources, same_url
from sextant.plan.model import PlanError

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
        if not self.has_url(url):
            self.has_other_sources = True
            return await self._sources.git(url, revision)
        if revision in {"", "HEAD"}:
            return None
        if _PINNED.fullmatch(revision):
            if tree := await self._exported(revision):
                return tree
            raise UnavailableError(f"it is pinned to {revision}, which this checkout lacks; fetch that first")
        if tagged := await self._exported(f"refs/tags/{revision}"):
            return tagged
        self.branches.add(revision.removeprefix("refs/heads/"))
        if await self._may_be_tag(revision):
            self.possible_tags.add(revision)
        return None

    async def _may_be_tag(self, revision: str) -> bool:
        if _SURELY_A_BRANCH.fullmatch(revision) or not (self._checkout / ".git").exists():
            return False
        return not await self._sources.has_revision(self._checkout, revision)

    async def _exported(self, revision: str) -> Path | None:
        async def export() -> Path | None:
            try:
                return await self._sources.export(self._checkout, revision)
            except (PlanError, UnavailableError):
                return None

        return await self._sources.tools.once(("own revision", revision), export)
