"""Which containers or volumes a command means."""

import re
import sys
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Annotated

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.consent import is_yes
from sextant._shared.foundation.errors import SextantError
from sextant._shared.kube.client.stdio.channels import read_input
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.errors import RefusalError, UnknownFieldError
from sextant._tools.compose.flags import Argument, Flag
from sextant._tools.compose.output import show
from sextant._tools.project.records import Record, list_records, path_text

Names = Annotated[tuple[str, ...], Argument()]
NoQuestion = Annotated[bool, Flag("-f --force", "Do not ask.")]


async def confirm(question: str) -> bool:
    """Ask without blocking the event loop, so that a signal ends the command."""
    show(f"{question} [y/N] ", nl=False)
    answer = await anext(read_input(sys.stdin.fileno()), b"")
    return is_yes(answer.partition(b"\n")[0].decode(errors="replace"))


async def choose_owner(session: Session, name: str, owners: Sequence[Record]) -> int:
    """Return the index of the project that is meant, among those that have something called ``name``.

    Unlike in Docker there can be several, so the folder decides. One checkout of a project never reaches another.
    """
    here = Path(path_text(session.folder))
    around = [one for one in await list_records(session.client) if one.folder and here.is_relative_to(one.folder)]
    nearest = max((record.folder for record in around), key=len, default=None)
    own = [owner for owner in owners if owner.folder == nearest]
    first, *others = dict.fromkeys(own or owners)
    names_here = {record.compose_name or record.name for record in around if record.folder == nearest}
    if others or (not own and (first.compose_name or first.name) in names_here):
        places = " and ".join(sorted({f"{owner.name} in {owner.folder}" for owner in owners}))
        raise RefusalError(f"{name} belongs to {places}: use 'docker compose' in the folder that you mean")
    return owners.index(first)


async def for_each(
    names: Iterable[str], act: Callable[[str], Awaitable[None]], harmless: tuple[type[SextantError], ...] = ()
) -> int:
    """Print each name for which ``act`` succeeds, go on after a failure, and return the exit code."""
    code = exit_codes.OK
    for name in names:
        try:
            await act(name)
        except SextantError as error:
            show(str(error), err=True)
            if not isinstance(error, harmless):
                code = exit_codes.FAILURE
        else:
            show(name)
    return code


class Filters:
    """The ``--filter`` flags: for each key, one of its values must match.

    ``known`` has the values that each key takes. A key without any takes a regular expression.
    """

    def __init__(self, texts: Iterable[str], known: Mapping[str, Sequence[str]]) -> None:
        self.patterns: dict[str, list[re.Pattern[str]]] = {}
        for text in texts:
            key, equals, value = text.partition("=")
            if not equals or key not in known or (known[key] and value not in known[key]):
                forms = ", ".join(f"{name}={'|'.join(values) or 'PATTERN'}" for name, values in known.items())
                refusal = UnknownFieldError if equals and key not in known else RefusalError
                raise refusal(f"invalid filter '{text}': supported are {forms}")
            try:
                self.patterns.setdefault(key, []).append(re.compile(f"^{value}" if key == "id" else value))
            except re.error as error:
                raise RefusalError(f"invalid filter '{text}': {error}") from error

    def admit(self, **spellings: Sequence[str]) -> bool:
        return all(
            any(pattern.search(text) for pattern in patterns for text in spellings[key])
            for key, patterns in self.patterns.items()
        )
