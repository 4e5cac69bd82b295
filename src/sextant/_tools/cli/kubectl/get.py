"""``get``: lists, prints and watches objects."""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

import click

from sextant._shared.foundation import exit_codes
from sextant._shared.foundation.deferred import DeferredModule
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.client.rest import JSON
from sextant._shared.kube.client.watch import Watch, WatchEvent
from sextant._tools.cli.kubectl.printing.formats import Printer, items_of, printer_for, without_managed_fields
from sextant._tools.cli.kubectl.printing.server_table import ACCEPT_TABLE, TableOptions, TableWriter, table_of
from sextant._tools.cli.kubectl.printing.sorting import sort_key
from sextant._tools.cli.kubectl.session import Session
from sextant._tools.cli.kubectl.targets import Target, refuse_names_with_selectors, resolve, scope
from sextant._tools.cli.output import show_exactly

if TYPE_CHECKING:
    from sextant._shared.kube.apimachinery import status
    from sextant._shared.kube.client import response_status
else:
    status = DeferredModule("sextant._shared.kube.apimachinery.status")
    response_status = DeferredModule("sextant._shared.kube.client.response_status")

type Query = list[tuple[str, str]]


@dataclass(frozen=True, slots=True)
class GetOptions:
    """The flags of ``get``."""

    all_namespaces: bool = False
    output: str = ""
    selector: str = ""
    field_selector: str = ""
    watch: bool = False
    watch_only: bool = False
    output_watch_events: bool = False
    show_labels: bool = False
    label_columns: tuple[str, ...] = ()
    no_headers: bool = False
    sort_by: str = ""
    show_kind: bool = False
    show_managed_fields: bool = False
    ignore_not_found: bool = False
    chunk_size: int = 500

    def query(self) -> Query:
        pairs = [("labelSelector", self.selector), ("fieldSelector", self.field_selector)]
        return [pair for pair in pairs if pair[1]]


class Getter:
    """Runs one ``get`` command. Missing objects are reported last and set exit code 1."""

    def __init__(self, options: GetOptions) -> None:
        self._options = options
        self._printer = printer_for(options.output, headers=not options.no_headers)
        self._failed = False

    async def run(self, session: Session, words: tuple[str, ...]) -> int:
        targets = await resolve(session, words)
        refuse_names_with_selectors(targets, self._options.selector, self._options.field_selector)
        if self._options.watch or self._options.watch_only:
            return await self._watch(session, targets)
        if self._printer is None:
            await self._print_tables(session, targets)
        else:
            await self._print_objects(session, targets, self._printer)
        return exit_codes.FAILURE if self._failed else exit_codes.OK

    # ------------------------------------------------------------------------------------------------------- for people
    async def _print_tables(self, session: Session, targets: list[Target]) -> None:
        printed = 0
        errors: list[Exception] = []
        for target in targets:
            table: JSONObject = {}
            async for page in self._answers(session, target, ACCEPT_TABLE, errors):
                drawn = table_of(page, session.clock.now())
                table["columnDefinitions"] = table.get("columnDefinitions") or drawn.get("columnDefinitions")
                table["rows"] = [*table.get("rows", ()), *(drawn.get("rows") or ())]
            if self._options.sort_by and table:
                key = sort_key(self._options.sort_by)
                table["rows"].sort(key=lambda row: key(row["object"]))
            text = self._writer(target, many=len(targets) > 1).format(table)
            if text:
                click.echo(("\n" if printed else "") + text)
                printed += 1
        if not printed and not errors and not self._options.ignore_not_found:
            click.echo(self._nothing(session, targets), err=True)
        self._report(errors)

    def _writer(self, target: Target, *, many: bool = False) -> TableWriter:
        options = self._options
        return TableWriter(
            target.type,
            TableOptions(
                wide=options.output == "wide",
                headers=not options.no_headers,
                with_namespace=options.all_namespaces and target.type.namespaced,
                with_kind=many or options.show_kind,
                show_labels=options.show_labels,
                label_columns=options.label_columns,
            ),
        )

    def _nothing(self, session: Session, targets: list[Target]) -> str:
        if self._options.all_namespaces or not any(target.type.namespaced for target in targets):
            return "No resources found"
        return f"No resources found in {session.namespace} namespace."

    # ----------------------------------------------------------------------------------------------------- for programs
    async def _print_objects(self, session: Session, targets: list[Target], printer: Printer) -> None:
        errors: list[Exception] = []
        found: list[JSONObject] = []
        for target in targets:
            async for page in self._answers(session, target, JSON, errors):
                found += [self._clean(target, obj) for obj in items_of(page)]
        if self._options.sort_by:
            found.sort(key=sort_key(self._options.sort_by))
        asked = sum(len(target.names) for target in targets)
        if asked == 1 and len(targets) == 1:
            text = "".join(printer(obj) for obj in found)
        else:
            text = printer({"apiVersion": "v1", "kind": "List", "metadata": {"resourceVersion": ""}, "items": found})
        show_exactly(text)
        self._report(errors)

    def _clean(self, target: Target, obj: JSONObject) -> JSONObject:
        typed = {"apiVersion": target.type.api_version, "kind": target.type.kind, **obj}
        return typed if self._options.show_managed_fields else without_managed_fields(typed)

    # ---------------------------------------------------------------------------------------------------------- asking
    async def _answers(
        self, session: Session, target: Target, accept: str, errors: list[Exception]
    ) -> AsyncIterator[JSONObject]:
        """Yield the server's responses for a resource argument: each page of a list, or one response per name.

        Failures for individual names are appended to ``errors``.
        """
        namespace = scope(target, session.namespace, all_namespaces=self._options.all_namespaces)
        extra = [("includeObject", "Object")] if self._options.sort_by and accept != JSON else []
        if not target.names:
            async for page in self._pages(session, target, namespace, accept, extra):
                yield page
        if target.names and self._options.all_namespaces:
            raise click.ClickException("a resource cannot be retrieved by name across all namespaces")
        for name in target.names:
            path = target.type.path(namespace, name)
            try:
                yield await session.client.call("GET", path, extra, accept=accept)
            except status.StatusError as error:
                if error.code != 404 or not self._options.ignore_not_found:
                    errors.append(error)

    async def _pages(
        self, session: Session, target: Target, namespace: str, accept: str, extra: Query
    ) -> AsyncIterator[JSONObject]:
        token = ""
        while True:
            query = [*self._options.query(), *extra]
            query += [("limit", str(self._options.chunk_size))] if self._options.chunk_size else []
            query += [("continue", token)] if token else []
            page = await session.client.call("GET", target.type.path(namespace), query, accept=accept)
            yield page
            token = (page.get("metadata") or {}).get("continue", "")
            if not token:
                return

    def _report(self, errors: list[Exception]) -> None:
        for error in errors:
            from sextant._tools.cli.errors import report

            self._failed = True
            report(error)

    # -------------------------------------------------------------------------------------------------------- watching
    async def _watch(self, session: Session, targets: list[Target]) -> int:
        if len(targets) != 1 or len(targets[0].names) > 1:
            raise click.ClickException(
                "you may only specify a single resource type, and at most one name, with --watch"
            )
        if self._options.sort_by:
            click.echo("warning: --sort-by has no effect with --watch", err=True)
        target = targets[0]
        accept = JSON if self._printer else ACCEPT_TABLE
        namespace = scope(target, session.namespace, all_namespaces=self._options.all_namespaces)
        query = [("fieldSelector", f"metadata.name={target.names[0]}")] if target.names else self._options.query()
        page = await session.client.call("GET", target.type.path(namespace), query, accept=accept)
        writer = self._writer(target)
        if not self._options.watch_only:
            self._show_initial(target, page, writer, session.clock.now())
        version = page["metadata"]["resourceVersion"]
        while True:
            version = await self._follow(session, target, namespace, [*query, ("resourceVersion", version)], writer)

    def _show_initial(self, target: Target, page: JSONObject, writer: TableWriter, now: float) -> None:
        if self._printer is None:
            table = table_of(page, now)
            if table.get("rows"):
                self._show_event("ADDED", target, table, writer)
            return
        for obj in items_of(page):
            self._show_event("ADDED", target, obj, writer)

    async def _follow(self, session: Session, target: Target, namespace: str, query: Query, writer: TableWriter) -> str:
        """Print the events of one watch until the server ends it, and return the resourceVersion to resume from."""
        accept = JSON if self._printer else ACCEPT_TABLE
        asked = [*query, ("watch", "true"), ("allowWatchBookmarks", "true")]
        version = dict(query)["resourceVersion"]
        stream = await session.client.stream("GET", target.type.path(namespace), asked, accept=accept)
        async with Watch(stream, session.clock) as watch:
            async for event in watch:
                if event.type == "ERROR":
                    raise response_status.error_from_status(event.object)
                version = _version(event) or version
                if event.type != "BOOKMARK":
                    document = event.object if self._printer else table_of(event.object, session.clock.now())
                    self._show_event(event.type, target, document, writer)
        return version

    def _show_event(self, type_: str, target: Target, document: JSONObject, writer: TableWriter) -> None:
        if self._printer is not None:
            obj = self._clean(target, document)
            event = {"type": type_, "object": obj}
            shows_event = self._options.output_watch_events and self._options.output != "name"
            show_exactly(self._printer(event if shows_event else obj))
            return
        if self._options.output_watch_events:
            document = _with_event_column(type_, document)
        click.echo(writer.format(document))


def _with_event_column(type_: str, table: JSONObject) -> JSONObject:
    columns = table.get("columnDefinitions")
    rows = [{**row, "cells": [type_, *row["cells"]]} for row in table.get("rows") or ()]
    return {"columnDefinitions": [{"name": "Event"}, *columns] if columns else None, "rows": rows}


def _version(event: WatchEvent) -> str:
    """Return the resourceVersion of a watch event, from its object or from the rows of its Table."""
    if version := (event.object.get("metadata") or {}).get("resourceVersion"):
        return str(version)
    rows = event.object.get("rows") or ()
    versions = [((row.get("object") or {}).get("metadata") or {}).get("resourceVersion", "") for row in rows]
    return versions[-1] if versions else ""
