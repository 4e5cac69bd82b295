"""What build code gets only with the user's approval: the logins of package mirrors, and the use of SSH keys."""

import os
from collections.abc import Iterable, Mapping
from pathlib import Path

from sextant._shared.images.building.cache import BuildCache
from sextant._shared.images.building.dockerfile_builders import BUILDKIT, find_builder
from sextant._shared.images.building.tool_settings import tool_settings
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import Boundary
from sextant._tools.project.trust.sandbox import BuildSandbox

_TOOLS = {"npmrc": "npm", "netrc": "Go", "settings.xml": "Maven"}
"""By the file that has their logins."""


async def may_use_logins(dockerfile: str, sandbox: BuildSandbox | None, cache: BuildCache | None = None) -> bool:
    """Whether a generated Dockerfile gets the logins of this machine's mirrors. If there are none, nobody is asked."""
    if sandbox is None or sandbox.is_required:
        return sandbox is None
    private, public = (tool_settings(dockerfile, os.environ, with_logins=one).files for one in (True, False))
    tools = [tool for file, tool in _TOOLS.items() if private.get(file) != public.get(file)]
    if not tools or await find_builder(cache=cache) not in (BUILDKIT, "buildah"):  # the others get no settings
        return False
    return await sandbox.approver.permits(f"read the logins of your {' and '.join(tools)} registries")


async def granted_ssh(
    wanted: Mapping[str, str], given: Mapping[str, str], sandbox: BuildSandbox | None
) -> dict[str, str]:
    """Return the SSH sources that the user has ``given``, and the others that are ``wanted`` by the project.

    Raises:
        DevError: one of the latter is not there, or is not approved.

    """
    needed = {name: paths for name, paths in wanted.items() if name not in given}
    _require_ssh(needed)
    for paths in needed.values():
        what = "your SSH agent" if paths == os.environ.get("SSH_AUTH_SOCK") else f"the SSH keys of {paths!r}"
        if sandbox and not await sandbox.approver.permits(f"log in with {what}"):
            remedy = f"answer at a terminal, or add {sandbox.approver.trust.yes_flag}"
            raise sandbox.approver.trust.refusal(f"build.ssh asks for {what}, which is not approved: {remedy}")
    return {**needed, **given}


def with_copied_keys(sources: Mapping[str, str], boundary: Boundary, work: Path) -> dict[str, str]:
    """Replace the keys that lie in the project with copies in ``work``, as a builder would follow a link to others."""

    def private(path: str) -> str:
        if path == os.environ.get("SSH_AUTH_SOCK") or not Path(path).is_relative_to(boundary.root):
            return path
        copy = work / Path(path).relative_to(boundary.root)
        boundary.copy(Path(path), copy)
        return str(copy)

    return {name: ",".join(map(private, paths.split(","))) for name, paths in sources.items()}


def parse_ssh(entries: Iterable[str]) -> dict[str, str]:
    """Return the ``ssh_sources`` of a command line.

    Raises:
        DevError: there is no agent, or a path does not exist.

    """
    sources = ssh_sources(entries)
    _require_ssh(sources)
    return sources


def ssh_sources(entries: Iterable[str]) -> dict[str, str]:
    """Return the paths of each ``ID[=PATH,...]`` by its id. The default is the agent of this shell, or else ""."""
    sources = {}
    for name, _, listed in (entry.partition("=") for entry in entries):
        paths = [os.path.realpath(path) for path in listed.split(",") if path]
        sources[name or "default"] = ",".join(paths) or os.environ.get("SSH_AUTH_SOCK", "")
    return sources


def _require_ssh(sources: Mapping[str, str]) -> None:
    for name, paths in sources.items():
        if not paths:
            raise DevError(f"the SSH source {name} needs an agent, and SSH_AUTH_SOCK is not set")
        for path in paths.split(","):
            if not os.access(path, os.R_OK):
                raise DevError(f"the SSH source {name} needs {path}, which is missing or unreadable")
