"""Parsing resource arguments: ``pods``, ``pods,svc``, ``pod a b``, ``deploy/x svc/y``, ``all``."""

from collections.abc import Sequence
from dataclasses import dataclass

import click

from sextant._shared.kube.client.discovery import APIResource
from sextant._shared.kube.client.resources import ResourceType
from sextant._tools.cli.kubectl.session import Session

NEED_TYPE = "Required resource not specified: name a type, such as pods, or TYPE/NAME"


@dataclass(frozen=True, slots=True)
class Target:
    """A resource type and the requested object names. No names means all objects."""

    resource: APIResource
    names: tuple[str, ...] = ()

    @property
    def type(self) -> ResourceType:
        return self.resource.type


async def resolve(session: Session, words: Sequence[str]) -> list[Target]:
    """Resolve kubectl resource arguments, such as ``pod a b`` or ``deploy/x``, to resource types with names.

    The order is kept, and adjacent arguments of one type are merged.
    """
    if not words:
        raise click.ClickException(NEED_TYPE)
    if any("/" in word for word in words):
        return _merged([await _type_and_name(session, word) for word in words])
    types = [word for word in words[0].split(",") if word]
    found: list[Target] = []
    for text in types:
        found += [Target(resource, tuple(words[1:])) for resource in await _find(session, text)]
    return found


def refuse_names_with_selectors(targets: Sequence[Target], *selectors: str) -> None:
    """Raise if objects are both named and selected, as kubectl does."""
    if any(selectors) and any(target.names for target in targets):
        raise click.ClickException("name cannot be provided when a selector is specified")


async def _find(session: Session, text: str) -> list[APIResource]:
    mapper = await session.discovery.mapper()
    if members := [resource for resource in mapper.in_category(text) if "list" in resource.verbs]:
        return members
    return [await session.discovery.resource_for(text)]


async def _type_and_name(session: Session, word: str) -> Target:
    kind, _, name = word.partition("/")
    if not kind or not name or "/" in name:
        raise click.ClickException(
            "there is no need to specify a resource type as a separate argument when passing arguments in "
            f"TYPE/NAME form (such as 'pod/x'): {word!r} is not of that form"
        )
    return Target(await session.discovery.resource_for(kind), (name,))


def _merged(targets: list[Target]) -> list[Target]:
    merged: list[Target] = []
    for target in targets:
        if merged and merged[-1].type == target.type:
            merged[-1] = Target(target.resource, merged[-1].names + target.names)
        else:
            merged.append(target)
    return merged


def scope(target: Target, namespace: str, *, all_namespaces: bool = False) -> str:
    """Return the namespace for requests about ``target``; "" for all namespaces or a cluster-scoped resource."""
    return "" if all_namespaces or not target.type.namespaced else namespace


def qualified(resource: ResourceType, name: str) -> str:
    """Format an object's name as kubectl prints it in results: ``deployment.apps/hello``."""
    kind = resource.kind.lower()
    return f"{kind}.{resource.group}/{name}" if resource.group else f"{kind}/{name}"


def spoken(resource: ResourceType, name: str) -> str:
    """Format an object's name as kubectl prints it in a sentence: ``deployment.apps "hello"``."""
    kind = resource.kind.lower()
    return f'{kind}.{resource.group} "{name}"' if resource.group else f'{kind} "{name}"'
