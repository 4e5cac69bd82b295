"""Tells the user what a project asks for beyond its namespace, gets a yes where one is needed, and remembers it."""

import asyncio
import hashlib
import json
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.foundation.consent import NoConsentError
from sextant._shared.foundation.files.atomic import write_atomic
from sextant._shared.images.building.steps import Progress
from sextant._tools.project.errors import DevError
from sextant._tools.project.manifests.workloads import describe
from sextant._tools.project.trust.review import Concern

type Confirm = Callable[[str], Awaitable[bool]]
"""Asks the user a question, and returns whether the answer is yes."""


class UnapprovedError(NoConsentError, DevError):
    """The user has said no to something that a project needs, or cannot be asked."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Trust:
    """How far the user trusts a project: the flags that ``dev`` and ``pipeline init`` share."""

    allowed_paths: tuple[Path, ...] = ()
    approves_all: bool = False
    is_strict: bool = False
    """Whether the project needs an approval to write its own folder, and its build code a sandbox."""
    adopts: bool = False
    """Whether the project may overwrite the existing objects that have the names of its own."""
    yes_flag: str = "--yes"
    """How the command is given ``approves_all``, for messages."""
    confirm: Confirm | None = None
    """None if there is no terminal."""

    def refusal(self, message: str) -> UnapprovedError:
        """Return the error for a question that has got no yes."""
        return UnapprovedError(message, was_asked=self.confirm is not None)


class Approver:
    """Gets the user's approval for the objects of the project in the folder ``project``.

    A yes holds for one folder, one ``destination`` and one content of an object. It is kept in the ``data_directory``,
    unless that is None or lies in the project, which could then bring its own.
    """

    def __init__(
        self, trust: Trust, project: Path, destination: str, data_directory: Path | None, progress: Progress
    ) -> None:
        self.trust, self._progress = trust, progress
        self._project, self._destination = project.resolve(), destination
        is_safe = data_directory and not data_directory.resolve().is_relative_to(self._project)
        self._directory = data_directory / "approvals/v1" if data_directory and is_safe else None
        self._told: set[tuple[str, str]] = set()
        self._approved: set[str] = set()
        self._answers: dict[str, bool] = {}
        self._asking = asyncio.Lock()
        self.has_asked = False
        """Whether the user has been asked about a concern in this run, and has said yes."""

    async def permits(self, action: str) -> bool:
        """Whether the project's build code may do something, such as ``log in with your SSH agent``.

        The user is asked once in a run, and a yes is kept. Without a terminal, the answer is no.
        """
        async with self._asking:
            if action not in self._answers:
                self._answers[action] = await self._ask_for(action)
        return self._answers[action]

    async def _ask_for(self, action: str) -> bool:
        digest = self._digest(Concern({"action": action}, ""))
        if self.trust.approves_all or self._is_approved(digest):
            return True
        if not self.trust.confirm:
            self._progress(f"warning: build code may not {action}: {self._remedy}")
            return False
        if not await self.trust.confirm(f"May the build code of {self._project} and its dependencies {action}?"):
            return False
        self._record({digest: action})
        return True

    async def grants(self, concern: Concern) -> bool:
        """Whether the project gets something that it can run without. If nobody can be asked, the answer is no."""
        if self.trust.approves_all or self.has_approved(concern):
            self._progress(f"note: {concern}")
            return True
        if not self.trust.confirm:
            return False
        self._progress(f"warning: {concern}")
        if is_granted := await self.trust.confirm("This can give the project control of this machine. Allow it?"):
            self.remember(concern)
            self.has_asked = True
        return is_granted

    def has_approved(self, concern: Concern) -> bool:
        return self._is_approved(self._digest(concern))

    async def decide(self, concerns: Sequence[Concern]) -> None:
        """Print the new concerns, and ask for approval of those that need it.

        Raises:
            UnapprovedError: the user has said no, or cannot be asked.

        """
        pending = {}
        for concern in concerns:
            digest = self._digest(concern)
            is_pending = concern.needs_approval and not self._is_approved(digest)
            if is_pending:
                pending[digest] = describe(concern.obj)
            if is_pending or (digest, concern.reason) not in self._told:
                self._progress(f"{'warning' if is_pending else 'note'}: {concern}")
            self._told.add((digest, concern.reason))
        if pending and not self.trust.approves_all:
            await self._ask(pending)
        self._approved |= pending.keys()

    async def _ask(self, pending: dict[str, str]) -> None:
        names, confirm = ", ".join(dict.fromkeys(pending.values())), self.trust.confirm
        refusal = f"nothing is applied, for lack of an approval of {names}"
        if not confirm:
            raise self.trust.refusal(f"{refusal}: {self._remedy}")
        if not await confirm(f"This can give the project control of the cluster or this machine. Apply {names}?"):
            raise self.trust.refusal(refusal)
        self._record(pending)
        self.has_asked = True

    @property
    def _remedy(self) -> str:
        return f"answer once at a terminal, or add {self.trust.yes_flag}"

    def remember(self, concern: Concern) -> None:
        """Record a concern as approved without asking, for an object that the user has made."""
        self._record({self._digest(concern): describe(concern.obj)})

    def _record(self, names: dict[str, str]) -> None:
        if self._directory:
            self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            for digest, name in names.items():
                write_atomic(self._directory / digest, json.dumps({"project": str(self._project), "object": name}))

    def _is_approved(self, digest: str) -> bool:
        return digest in self._approved or bool(self._directory and (self._directory / digest).exists())

    def _digest(self, concern: Concern) -> str:
        content = json.dumps([str(self._project), self._destination, concern.obj], sort_keys=True)
        return hashlib.sha256(content.encode()).hexdigest()
