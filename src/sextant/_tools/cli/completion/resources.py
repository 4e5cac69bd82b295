"""Completers of kubectl's kind of arguments: ``pods,svc``, ``pod NAME``, ``deploy/NAME`` and a pod's containers."""

from collections.abc import Callable
from typing import TYPE_CHECKING

import click

from sextant._shared.foundation.deferred import DeferredModule
from sextant._tools.cli.completion.local import continued_list

if TYPE_CHECKING:
    from sextant._tools.cli.completion import cluster
else:
    cluster = DeferredModule("sextant._tools.cli.completion.cluster")


def kinds_or_objects(context: click.Context, incomplete: str) -> list[str]:
    words = _words(context)
    if "/" in incomplete:
        names = _qualified_names(context, incomplete)
    elif not words:
        return _kinds(context, incomplete)
    elif "/" in words[0]:  # each further word needs its kind too
        names = _qualified_names(context, words[-1])
    else:
        names = cluster.object_names(context, words[0])
    return [name for name in names if name not in words]


def first_pod(context: click.Context, incomplete: str) -> list[str]:
    """Complete ``POD`` or ``TYPE/NAME``, and nothing after it."""
    if _words(context):
        return []
    return _qualified_names(context, incomplete) if "/" in incomplete else cluster.object_names(context, "pods")


def pod_then_container(context: click.Context, incomplete: str) -> list[str]:
    return containers(context, incomplete) if len(_words(context)) == 1 else first_pod(context, incomplete)


def containers(context: click.Context, _: str) -> list[str]:
    words = _words(context)
    return cluster.containers_of(context, words[0]) if words else []


def names_of(kind: str) -> Callable[[click.Context, str], list[str]]:
    return lambda context, _: cluster.object_names(context, kind)


def contexts(context: click.Context, _: str) -> list[str]:
    return cluster.context_names(context)


def _words(context: click.Context) -> tuple[str, ...]:
    """Return the arguments so far. Click stops parsing at an option that lacks its value, and leaves them unnamed."""
    return tuple(context.params.get("words") or context.args)


def _qualified_names(context: click.Context, word: str) -> list[str]:
    kind = word.partition("/")[0]
    return [f"{kind}/{name}" for name in cluster.object_names(context, kind)]


def _kinds(context: click.Context, incomplete: str) -> list[str]:
    """Offer plurals and, once a letter is typed, short names and categories such as ``all``."""
    has_letter = bool(incomplete.rpartition(",")[2])
    names = []
    for kind in cluster.kinds(context):
        names.append(kind.plural)
        if has_letter:
            names += kind.other_names
    return continued_list(incomplete, names)
