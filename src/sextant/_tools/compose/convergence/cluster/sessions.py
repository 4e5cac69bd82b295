"""Lets the backend of containers use the API server, through a session that lasts for one call."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Concatenate

from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.engine.project import Project
from sextant._tools.project.records import Record, read_record


def in_session[**Params, Result](
    work: Callable[Concatenate[Session, Params], Awaitable[Result]],
) -> Callable[Concatenate[Project, Params], Result]:
    """Turn a coroutine function that takes a ``Session`` into a blocking one that takes a ``Project``."""

    def call(project: Project, /, *args: Params.args, **kwargs: Params.kwargs) -> Result:
        async def run() -> Result:
            session = Session(project.settings)
            try:
                await attach(session, project)
                return await work(session, *args, **kwargs)
            finally:
                await session.close()

        return asyncio.run(run())

    return call


async def attach(session: Session, project: Project) -> None:
    """Make a new session that of a project which has already been found."""
    session.definition = project.definition
    session.choice = project.choice
    session.output = project.output
    if project.place:  # its containers may outlast its record
        lost = Record(*project.place, folder=str(project.folder), compose_name=project.name)
        session.record = await read_record(session.client, *project.place) or lost
