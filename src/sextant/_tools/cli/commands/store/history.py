"""``sextant store history``: read the change history directly from a store's files."""

import os
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import click

from sextant._cluster.layout import Layout, default_data_dir
from sextant._shared.foundation import exit_codes
from sextant._systems.etcd.etcd_proto.convert import kv_fields
from sextant._systems.etcd.etcd_proto.messages import SCHEMA
from sextant._systems.etcd.log import TOMBSTONE, Row
from sextant._systems.etcd.log_reader import read_rows
from sextant._systems.etcd.migration_marker import migrated_to
from sextant._systems.etcd.mvcc import sub_of
from sextant._tools.cli.commands.store.printers import json_of, print_json
from sextant._tools.cli.commands.store.settings import Command, Settings
from sextant._tools.cli.tables import Columns

HEADER = ["REVISION", "PLACE", "KIND", "VERSION", "LEASE", "SIZE", "KEY"]
# aligned with one another
LINES = 1000


@click.command(cls=Command)
@click.option(
    "--data-dir",
    type=click.Path(path_type=Path, exists=True),
    default=default_data_dir,
    metavar="PATH",
    help="A cluster's or store's data directory, or a snapshot file. [default: the cluster's]",
)
@click.option("--prefix", default="", metavar="KEY", help="Only keys that start with KEY.")
@click.option("--revision", default=0, metavar="NUMBER", help="From this revision on.")
@click.option(
    "--limit",
    type=click.IntRange(min=0),
    default=0,
    metavar="NUMBER",
    help="At most this many changes.  [default: all]",
)
@click.pass_obj
def history(settings: Settings, data_dir: Path, prefix: str, revision: int, limit: int) -> int:
    """Print the changes in an embedded store's files or a snapshot, oldest first, without changing them.

    The store may be stopped, running or a copy. Compacted revisions may remain visible for a while.

    \b
    Examples:
      sextant store history --prefix /registry/configmaps/
      sextant store history --data-dir backup.db --revision 1200 --limit 20 -o json
    """
    if settings.write_out not in {"simple", "table", "json"}:
        settings.output.refuse()
    start = os.fsencode(prefix)
    store = _store_in(data_dir)
    if store.is_dir() and (target := migrated_to(store)):
        click.echo(f"warning: {store} was migrated to {target}: the changes made there are not shown", err=True)
    rows = read_rows(store)
    wanted = (row for row in rows if row.revision >= revision and row.key.startswith(start))
    _show(islice(wanted, limit or None), settings.write_out)
    return exit_codes.OK


def _store_in(path: Path) -> Path:
    """Return the store subdirectory if ``path`` is a cluster's data directory, else ``path`` itself."""
    inner = Layout(path).store
    return inner if inner.is_dir() else path


def _show(rows: Iterator[Row], form: str) -> None:
    if form == "json":
        for row in rows:
            kv = json_of(SCHEMA["KeyValue"], kv_fields(row.kv))
            print_json({"type": _kind(row), "place": sub_of(row.id), "kv": kv})
        return
    columns = Columns()
    lines = [HEADER]
    try:
        for row in rows:
            lines.append(_cells(row))
            if len(lines) >= LINES:
                click.echo(columns.format(lines))
                lines.clear()
    finally:
        # what comes before damage is shown
        if lines:
            click.echo(columns.format(lines))


def _cells(row: Row) -> list[str]:
    key = row.key.decode(errors="backslashreplace")
    lease = f"{row.lease:x}" if row.lease else "-"
    numbers = [str(number) for number in (row.revision, sub_of(row.id), row.version, len(row.value))]
    return [*numbers[:2], _kind(row), numbers[2], lease, numbers[3], key if key.isprintable() else repr(key)[1:-1]]


def _kind(row: Row) -> str:
    return "DELETE" if row.kind == TOMBSTONE else "PUT"
