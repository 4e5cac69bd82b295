"""Where a project lies: its Git repository's URL, its branch, and its directory within the repository."""

import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from sextant._cluster.addons.pipelines.git import GitError, parse_url
from sextant._shared.foundation.files import presence
from sextant._shared.foundation.programs import find_program, run_program
from sextant._tools.project.errors import DevError

_NO_HOOK = ("-c", "core.fsmonitor=")
"""A folder that came as an archive brings its own ``.git/config``, which could name a program to run."""
_SSH = re.compile(r"ssh://(?:[^/@]+@)?([^/:]+)(?::[0-9]+)?/(.+)|(?:[^/@]+@)?([^/:]+):(?!//)/?(.+)")


@dataclass(frozen=True, slots=True)
class Repository:
    url: str
    branch: str
    directory: str
    """The project's directory, relative to the repository's root."""
    checkout: Path
    """That directory on this machine."""
    files: tuple[str, ...]
    """The paths below it of the files that are in Git, or that ``git add`` would add."""

    @property
    def name(self) -> str:
        return self.url.rstrip("/").removesuffix(".git").rpartition("/")[2]

    @property
    def root(self) -> Path:
        """The top folder of the checkout."""
        return self.checkout.resolve().joinpath(*[".."] * len(Path(self.directory).parts)).resolve()


async def find_repository(directory: Path, url: str, branch: str) -> Repository:
    """Ask git about the checkout that contains ``directory``, for whatever of ``url`` and ``branch`` is empty."""

    async def git(*arguments: str, remedy: str) -> str:
        done = await run_program(find_program("git") or "git", *_NO_HOOK, "-C", str(directory), *arguments)
        if done.code:
            raise DevError(f"{directory}: {done.err.decode(errors='replace').strip()}: {remedy}")
        return done.out.decode(errors="replace").rstrip("\n")

    prefix = await git("rev-parse", "--show-prefix", remedy="run 'git init' first")
    url = url or fetch_url(await git("remote", "get-url", "origin", remedy="name the repository with --url"))
    branch = branch or await git("symbolic-ref", "--short", "HEAD", remedy="name the branch with --branch")
    try:
        parse_url(url)
    except GitError as problem:
        raise DevError(f"{problem}: say with --url where the cluster can fetch the repository") from problem
    listed = await git("ls-files", "-z", "--cached", "--others", "--exclude-standard", remedy="repair the checkout")
    files = tuple(sorted(name for name in listed.split("\0") if presence.is_file(directory / name)))
    return Repository(url, branch, prefix.rstrip("/") or ".", directory, files)


async def unignore(directory: Path, files: Iterable[str]) -> bool:
    """Add an exception for ``.tekton`` to the project's ``.gitignore`` if git ignores any of ``files``; tell if so."""
    if not (await run_program(find_program("git"), *_NO_HOOK, "-C", str(directory), "check-ignore", "--", *files)).out:
        return False
    with (directory / ".gitignore").open("a") as rules:
        rules.write("\n!/.tekton\n!/.tekton/**\n")
    return True


def fetch_url(remote: str) -> str:
    """Return a remote's URL without its login. An SSH remote becomes HTTPS, as Git hosts offer both."""
    if found := _SSH.fullmatch(remote):
        return f"https://{found[1] or found[3]}/{found[2] or found[4]}"
    return re.sub(r"://[^/]*@", "://", remote, count=1)
