"""Makes the folder of a ``WORKDIR`` as BuildKit does: at once, and owned by the current ``USER``.

buildah leaves that to the next step that adds a layer. So the folder gets the owner of a ``COPY`` into it, or a later
``USER``, or is never made. Where that would show, a ``COPY`` of an empty folder comes first, which makes the missing
folders and leaves those that exist as they are.
"""

import itertools
import json
import posixpath
import re
from collections.abc import Callable, Mapping
from pathlib import Path, PurePosixPath

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.dockerfile import Dockerfile, Instruction, Scope, paths_of
from sextant._shared.images.building.variables import escaped, evaluate, expand

_CONTEXT = "sextant-empty"
_MAKES_HOME = re.compile(
    r"\badduser\b(?![^&;]* (-\w*H|--no-create-home))|\buseradd\b[^&;]* (-[a-zA-Z]*m|--create-home)"
)


class Workdirs:
    """Adapts ``dockerfile``. ``bases`` has each base image's settings, and ``exists`` knows paths that a step finds."""

    def __init__(
        self, dockerfile: Dockerfile, bases: Mapping[str, JSONObject], exists: Callable[[str, Scope], bool]
    ) -> None:
        self._dockerfile = dockerfile
        self._bases = bases
        self._exists = exists
        self._is_used = False

    def rewrite(self, step: Instruction, scope: Scope) -> list[Instruction]:
        """Return an instruction, after the ``COPY`` that it needs."""
        if step.keyword != "WORKDIR":
            return [step]
        base = self._bases.get(scope.image, {})
        folder = base.get("WorkingDir") or "/"
        user = base.get("User") or ""
        for earlier, its_scope in (*scope.earlier, (step, scope)):
            if earlier.keyword == "WORKDIR":
                folder = posixpath.normpath(posixpath.join(folder, evaluate(earlier.arguments, its_scope.variables)))
            elif earlier.keyword == "USER":
                user = evaluate(earlier.arguments, its_scope.variables)
        if folder == "/" or self._buildahs_owner(step, folder, user, scope) == _normalized(user):
            return [step]
        if self._exists(folder, scope) or _is_new_home(folder, scope):
            return [step]
        flags = (self.empty_source(), f"--chown={_normalized(user)}")
        paths = json.dumps(["folder/", f"{escaped(folder)}/"], ensure_ascii=False)
        return [Instruction(step.line, "COPY", flags, paths), step]

    def empty_source(self) -> str:
        """Return the flag of a ``COPY`` whose source ``folder/`` is empty."""
        self._is_used = True
        return f"--from={_CONTEXT}"

    def options(self, work: Path) -> list[str]:
        """Make the empty folder if it is needed, and return the flags that supply it."""
        if not self._is_used:
            return []
        (work / _CONTEXT / "folder").mkdir(parents=True, exist_ok=True)
        (work / _CONTEXT / "folder").chmod(0o755)
        return [f"--build-context={_CONTEXT}={work / _CONTEXT}"]

    def _buildahs_owner(self, workdir: Instruction, folder: str, user: str, scope: Scope) -> str | None:
        """Return who would own the new ``folder``; None if it would not be made, or in doubt."""
        stages = self._dockerfile.ancestry(self._dockerfile.final_stage)
        own = next(stage for stage in self._dockerfile.stages if any(one is workdir for one in stage.instructions))
        steps = (step for stage in (stages if own in stages else [own]) for step in stage.instructions)
        _, *later = itertools.dropwhile(lambda step: step is not workdir, steps)
        for step in later:
            if step.keyword == "USER":
                user = evaluate(step.arguments, scope.variables)
            elif step.keyword == "WORKDIR":
                following = posixpath.join(folder, evaluate(step.arguments, scope.variables))
                if not _is_within(following, folder):
                    return None
            elif step.keyword in ("COPY", "ADD"):
                destination = expand("".join(paths_of(step)[-1:]), scope.variables)
                if _is_within(posixpath.join(folder, destination), folder):
                    flags = dict(flag.partition("=")[::2] for flag in step.flags)
                    user = expand(flags.get("--chown", ""), scope.variables, keep=True)
                return _normalized(user)
            elif step.keyword == "RUN":
                return _normalized(user)
        return None


def _is_within(path: str, folder: str) -> bool:
    return PurePosixPath(posixpath.normpath(path)).is_relative_to(folder)


def _normalized(owner: str) -> str:
    """Return one spelling for ``root``, ``0:0`` and no owner, and one for ``app`` and ``app:app``."""
    user, _, group = re.sub(r"(?<![^:])root(?![^:])", "0", owner or "0").partition(":")
    return user if group in ("", user) else f"{user}:{group}"


def _is_new_home(folder: str, scope: Scope) -> bool:
    """Whether an earlier step has added a user with this home. An unneeded ``COPY`` would change the image's ID."""
    parent, name = posixpath.split(folder)
    commands = (str(step) for step, _ in scope.earlier if step.keyword == "RUN")
    return parent == "/home" and any(_MAKES_HOME.search(command) and name in command.split() for command in commands)
