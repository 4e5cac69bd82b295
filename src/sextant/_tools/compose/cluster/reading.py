"""The options with which a session's project is placed and built."""

from collections.abc import Callable, Sequence
from pathlib import Path

from sextant._tools.compose.cluster.session import Session
from sextant._tools.compose.definition import Definition
from sextant._tools.compose.options import ServiceOptions


def service_options(session: Session, define: Callable[[], Definition], names: Sequence[str]) -> ServiceOptions:
    record = session.record
    assert session.definition is not None, "only a project with Compose files is built"
    return ServiceOptions(
        directory=Path(record.folder) if record and not session.choice.name else session.definition.directory,
        name=record.name if record else session.new_name,
        is_named=bool(record and session.given_name),
        trust=session.trust,
        may_install=not session.settings.no_install,
        may_sync=False,
        any_port=session.settings.any_port,
        for_containers=True,
        define=define,
        services=names,
    )
