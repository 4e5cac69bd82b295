"""Which completer knows the values of which parameter. Any other parameter is completed by click, from its type."""

from collections.abc import Callable, Iterable

import click

from sextant._tools.cli.completion import local, resources

type Completer = Callable[[click.Context, str], Iterable[str]]
"""Takes the parsed command line and the incomplete word. What does not begin with that word is dropped later."""

BY_PARAMETER: dict[tuple[str, str], Completer] = {
    ("get", "words"): resources.kinds_or_objects,
    ("describe", "words"): resources.kinds_or_objects,
    ("delete", "words"): resources.kinds_or_objects,
    ("wait", "words"): resources.kinds_or_objects,
    ("changes", "words"): resources.kinds_or_objects,
    ("why", "words"): resources.kinds_or_objects,
    ("logs", "words"): resources.pod_then_container,
    ("logs", "container"): resources.containers,
    ("exec", "words"): resources.first_pod,
    ("exec", "container"): resources.containers,
    ("port-forward", "target"): resources.first_pod,
    ("plan", "namespaces"): resources.names_of("namespaces"),
    ("plan", "drain"): resources.names_of("nodes"),
    ("explain pod", "name"): resources.names_of("pods"),
    ("whatif add-nodes", "like"): resources.names_of("nodes"),
    ("test lose-node", "name"): resources.names_of("nodes"),
    ("test restore-node", "name"): resources.names_of("nodes"),
    ("up", "only"): local.systems,
    ("up", "added"): local.systems,
    ("up", "without"): local.systems,
    ("up", "disabled"): local.bundled_parts,
    ("snapshot restore", "name"): local.snapshots,
    ("snapshot delete", "name"): local.snapshots,
    ("snapshot export", "name"): local.snapshots,
}
"""By a command's path and the name of its parameter."""

BY_CONNECTION_OPTION: dict[str, Completer] = {
    "namespace": resources.names_of("namespaces"),
    "context": resources.contexts,
}
"""For each command that has the options of ``cli.options``."""

FILE_FLAGS = frozenset({"--filename", "--file", "--env-file", "--values"})
"""Flags that name a file, though their type may be text."""


def completer_of(context: click.Context, target: click.Command | click.Parameter) -> Completer | None:
    if isinstance(target, click.Command):
        return None
    if completer := BY_PARAMETER.get((_path(context), str(target.name))):
        return completer
    has_connection = "request_timeout" in context.params
    return BY_CONNECTION_OPTION.get(str(target.name)) if has_connection else None


def _path(context: click.Context) -> str:
    """Return the words after ``sextant``, with each command's own name in place of an alias."""
    names: list[str] = []
    while context.parent is not None:
        names.insert(0, str(context.command.name))
        context = context.parent
    return " ".join(names)
