"""Reads the change history for ``sextant changes`` and prints it."""

from collections.abc import Iterator
from dataclasses import dataclass

import click

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.terminal import escape_terminal
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.changes import list_changes
from sextant._shared.kube.kinds.changes import PATH, Change, diff_lines
from sextant._tools.cli.conventions.formats import DOCUMENT_FORMATS, print_document
from sextant._tools.cli.kubectl.session import Session
from sextant._tools.cli.output import show

_COLOURS = {"+": "green", "-": "red", "~": "yellow"}


@dataclass(frozen=True, slots=True)
class ChangesRequest:
    """The arguments of ``sextant changes``. ``type`` and ``name`` may be empty."""

    type: str
    name: str
    all_namespaces: bool
    since: float
    events: bool
    automatic: bool
    limit: int
    output: str
    purge: bool = False


async def print_changes(session: Session, request: ChangesRequest) -> int:
    """Print the changes that the request selects, and return the exit code."""
    resource = (await session.discovery.resource_for(request.type)).type if request.type else None
    namespace = "" if request.all_namespaces or (resource and not resource.namespaced) else session.namespace
    subject = {"namespace": namespace, "name": request.name}
    subject |= {"group": resource.group, "kind": resource.kind} if resource else {}
    if request.purge:
        answer = await session.client.call("DELETE", PATH, list(subject.items()))
        show(f"Records whose values were erased: {answer['purged']}")
        return exit_codes.OK
    history = await list_changes(
        session.client,
        session.clock.now() - request.since if request.since else 0,
        **subject,
        events=request.events,
        automatic=request.automatic or bool(resource),
        limit=request.limit,
    )
    if history is None:
        raise click.ClickException("this API server keeps no history of changes: it is not Sextant's, or has it off")
    if request.output in DOCUMENT_FORMATS:
        print_document(request.output, history)
        return exit_codes.OK
    for change in history.items:
        click.echo("\n".join(_paragraph(change, with_namespace=not namespace, with_content=bool(request.name))))
    if not history.items:
        show(f"No changes found{f' in {namespace} namespace' if namespace else ''}.", err=True)
    if history.truncated:
        show(f"These are the newest {len(history.items)}; --limit shows more.", err=True)
    for gap in history.gaps:
        show(f"warning: changes from {_second(gap.start)} to {_second(gap.end)} may be missing: {gap.reason}", err=True)
    return exit_codes.OK


def _paragraph(change: Change, *, with_namespace: bool, with_content: bool) -> Iterator[str]:
    """Yield a heading and the diff. That of a creation or deletion is the whole object, and needs ``with_content``."""
    place = f" in {change.namespace}" if with_namespace and change.namespace else ""
    yield click.style(_one_line(f"{_second(change.time)}  {change.summary}{place}"), bold=not change.event)
    if change.event:
        yield from [f"    {_one_line(change.event.message)}"] if change.event.message else []
    elif change.operation == "update" or with_content:
        for line in diff_lines(change):
            yield "    " + click.style(_one_line(line), fg=_COLOURS.get(line[0]))


def _one_line(text: str) -> str:
    return escape_terminal(text).replace("\n", "\\n")


def _second(time: str) -> str:
    return meta.rfc3339(meta.parse_rfc3339(time))
