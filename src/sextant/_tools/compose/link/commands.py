"""Makes a command of a coroutine that needs the API server, and no project."""

from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.dispatch import run_in_session
from sextant._tools.compose.settings import Command, Settings

if TYPE_CHECKING:
    from _typeshed import DataclassInstance


def session_command[Options: DataclassInstance](
    options: type[Options], work: Callable[[Session, Options], Coroutine[Any, Any, int | None]]
) -> Command[Options]:
    def run(settings: Settings, given: Options) -> int | None:
        return run_in_session(settings, lambda session: work(session, given))

    return Command(options, run)
