"""Gives a project the record and the namespace that its workloads would have."""

from dataclasses import replace

from sextant._shared.foundation.files.folders import is_gone
from sextant._shared.kube.kinds.projects import resource_name
from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.convergence.cluster.sessions import in_session
from sextant._tools.compose.engine.project import Place
from sextant._tools.compose.identity import new_name
from sextant._tools.project.records import Record, list_records, path_text, read_record, write_record


@in_session
async def read_own_record(session: Session) -> Record:
    assert session.record is not None, "the project has a place"
    return session.record


async def adopt_if_moved(session: Session) -> None:
    """Write the project's present folder into the record that it had before that was moved, if there is one."""
    assert session.definition is not None
    if session.record and path_text(session.definition.files[0]) in session.record.compose_files:
        return
    records = await list_records(session.client)
    namesakes = (one for one in records if one.compose_name == session.name or one.name == session.new_name)
    if any(is_gone(record.folder) for record in namesakes):
        await _reserve_names(session)


async def _reserve_names(session: Session) -> Place:
    definition = session.definition
    record = session.record
    assert definition is not None
    names = {f"service/{resource_name(key)}" for key in definition.services}
    if record and names <= record.object_names and {*map(path_text, definition.files)} <= {*record.compose_files}:
        return session.place
    from sextant._tools.compose.cluster.placing import placed
    from sextant._tools.compose.cluster.reading import service_options

    if record and not await read_record(session.client, *session.place):
        await _restore_record(session, record)
    session.new_name = new_name(await list_records(session.client), definition, session.choice)
    async with placed(session, service_options(session, lambda: definition, ())):
        return session.place


async def _restore_record(session: Session, record: Record) -> None:
    """Store a record that the containers have outlasted, so that ``dev`` finds the project in their namespace."""
    from sextant._tools.project.deploying.ownership import Owner

    await Owner(*session.place).ensure_namespace(session.client, record.namespace)
    has_own_namespace = record.namespace.startswith(f"dev-{record.name}")
    await write_record(session.client, replace(record, instead_of="default" if has_own_namespace else ""))


reserve_names = in_session(_reserve_names)
