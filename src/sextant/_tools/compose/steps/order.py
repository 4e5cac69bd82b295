"""The order in which services start and stop."""

import queue
from collections.abc import Callable, Collection, Iterable, Mapping
from functools import partial
from graphlib import CycleError, TopologicalSorter

from sextant._tools.compose.backend import Container, Dependencies, Service
from sextant._tools.compose.context import Context
from sextant._tools.compose.threads import Background

type Graph = Mapping[str, Dependencies]
"""By service, the entries of its ``depends_on`` for the other services of the graph."""


def graph_of[C: Container](project: Context, services: Iterable[Service[C]], others: Iterable[str] = ()) -> Graph:
    """Return the graph of some services that exist, and of ``others`` that only the Compose files have."""
    graph: dict[str, Dependencies] = {key: {} for key in others}
    for service in services:
        graph[service.name] = {**graph.get(service.name, {}), **service.dependencies}
    if definition := project.definition:
        graph |= {key: definition.dependencies(key) for key in graph if key in definition.services}
    return {key: {name: needs[name] for name in needs if name in graph} for key, needs in graph.items()}


def dependents(graph: Graph) -> dict[str, list[str]]:
    return {key: [other for other in graph if key in graph[other]] for key in graph}


def reachable(edges: Mapping[str, Collection[str]], services: Iterable[str]) -> list[str]:
    found = list(services)
    for service in found:
        found += [name for name in edges.get(service, ()) if name not in found]
    return found


def in_order(
    predecessors: Mapping[str, Collection[str]], act: Callable[[str], object], cancel: Callable[[], None] = lambda: None
) -> None:
    """Act on each service, in a thread of its own, once that has been done for its ``predecessors``.

    After a failure nothing more is begun, and ``cancel`` is called. It is raised when the other threads have ended.
    """
    sorter = TopologicalSorter(predecessors)
    try:
        sorter.prepare()
    except CycleError:  # among the labels of containers from different versions of the files
        in_order(dict.fromkeys(predecessors, ()), act, cancel)
        return
    ended = queue.SimpleQueue[str]()

    def run(service: str) -> None:
        try:
            act(service)
        finally:
            ended.put(service)

    threads: dict[str, Background[None]] = {}
    while sorter.is_active():
        threads |= {service: Background(partial(run, service)) for service in sorter.get_ready()}
        service = ended.get()
        try:
            threads.pop(service).result()
        except Exception:
            cancel()
            for thread in threads.values():
                thread.join()
            raise
        sorter.done(service)
