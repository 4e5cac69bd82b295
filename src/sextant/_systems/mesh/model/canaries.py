"""Pairs canary Ingresses with the paths whose requests they share.

A canary contributes only its backend; all else is the main Ingress's. Both are in one namespace, since a canary gets
requests that have passed the main one's authentication.
"""

from collections.abc import Iterator, Mapping

from sextant._systems.mesh.model.config import Config
from sextant._systems.mesh.model.graph import derived
from sextant._systems.mesh.model.ingress import served_ingresses
from sextant._systems.mesh.model.ingress_annotations import annotations_of
from sextant._systems.mesh.model.ingress_paths import IngressPath, default_path, paths_of
from sextant._systems.mesh.model.push_context import World

type _Place = tuple[str, str, bool]
_Rule = tuple[Config, IngressPath]


def canary_of(world: World, ingress: Config, path: IngressPath) -> _Rule | None:
    """Return the oldest canary of a path, and its own path. A restricted canary does not join an open Ingress."""
    canary = _canaries(world, ingress.namespace).get(_place(path))
    if canary and annotations_of(world, canary[0]).is_restricted and not annotations_of(world, ingress).is_restricted:
        return None
    return canary


def canary_problems(world: World, canary: Config) -> Iterator[str]:
    """Yield why paths of a canary get no requests."""
    for path in _paths(world, canary):
        main = _main_rules(world, canary.namespace).get(_place(path))
        if main is None:
            yield f"{path.field} gets no requests: no other Ingress of its namespace has that host and path"
        elif (chosen := canary_of(world, *main)) is None:
            yield f"{path.field} gets no requests: a canary cannot restrict access, and {main[0].origin} does not"
        elif chosen[0].name != canary.name:
            yield f"{path.field} gets no requests: {chosen[0].origin} is the canary of that path"


@derived
def _canaries(world: World, namespace: str) -> Mapping[_Place, _Rule]:
    return _rules(world, namespace, is_canary=True)


@derived
def _main_rules(world: World, namespace: str) -> Mapping[_Place, _Rule]:
    return _rules(world, namespace, is_canary=False)


def _rules(world: World, namespace: str, *, is_canary: bool) -> Mapping[_Place, _Rule]:
    return {
        _place(path): (ingress, path)
        for ingress in reversed(served_ingresses(world, namespace))
        if annotations_of(world, ingress).is_canary == is_canary
        for path in _paths(world, ingress)
    }


def _paths(world: World, ingress: Config) -> Iterator[IngressPath]:
    return filter(None, (*paths_of(world, ingress), default_path(ingress)))


def _place(path: IngressPath) -> _Place:
    if path.field == "spec.defaultBackend":
        return "*", "", False
    return path.host, path.path or "/", path.kind == "Exact"
