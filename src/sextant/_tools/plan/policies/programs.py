"""Runs an engine's own program, in a sandbox, on policies that may come from a commit."""

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from pathlib import Path

from sextant._shared.foundation.children.processes import temporary_directory
from sextant._shared.foundation.platform.processes import which
from sextant._tools.plan.changes.programs import TEMPORARY_PREFIX
from sextant._tools.plan.policies.model import UndecidedError
from sextant._tools.plan.policies.sandbox import run_sandboxed
from sextant._tools.plan.tools import Tools, UnavailableError

type Answer = str | UndecidedError | None
"""A violation's message, the reason for no verdict, or None for a request that complies."""


class PendingError(UndecidedError):
    """The program has not been run on this question yet."""


class Program[Question](ABC):
    """A policy engine's program. It collects questions, so that few runs answer them all.

    A rule asks once before ``run``, and again after it.
    """

    name: str

    def __init__(self) -> None:
        self._answers: dict[Question, Answer] = {}
        self._pending: dict[Question, None] = {}

    def ask(self, question: Question) -> str | None:
        """Return the message of a violation, or None. Raises PendingError for a new question."""
        if question not in self._answers:
            self._pending[question] = None
            raise PendingError(f"{self.name} was not run")
        answer = self._answers[question]
        if isinstance(answer, UndecidedError):
            raise answer
        return answer

    async def run(self) -> None:
        questions = list(self._pending)
        self._pending = {}
        if not questions:
            return
        try:
            self._answers |= await self._answer(questions)
        except UndecidedError as error:
            self._answers |= dict.fromkeys(questions, error)

    @abstractmethod
    async def _answer(self, questions: Sequence[Question]) -> Mapping[Question, Answer]:
        """Answer every question."""

    async def _output(self, arguments: Sequence[str], files: Mapping[str, bytes]) -> str:
        """Run the program in a new folder with these files, and return all that it prints."""
        if not (program := which(self.name)):
            raise UndecidedError(f"it is not written in CEL, and {self.name} is not installed")
        with temporary_directory(TEMPORARY_PREFIX) as directory:
            tools = Tools(directory)
            for name, content in files.items():
                (tools.home / name).write_bytes(content)
            try:
                outcome = await run_sandboxed(tools, Path(program), arguments)
            except UnavailableError as error:
                raise UndecidedError(str(error)) from error
        return (outcome.out + b"\n" + outcome.err).decode(errors="replace")
