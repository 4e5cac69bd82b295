"""Compares two releases of Kubernetes with each other and with Sextant's tables. Nothing here reads a file."""

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from itertools import product
from typing import Any, NamedTuple

IsOn = Callable[[str], bool]
"""Whether a feature gate is on by default in one version."""


class Item(NamedTuple):
    """One change. ``is_decided`` is true only where a table of Sextant shows that somebody has dealt with it."""

    text: str
    is_decided: bool = False


class Section(NamedTuple):
    title: str
    decided_in: str
    """The files in which the decisions are made, separated by spaces."""
    items: list[Item]


def report(sections: Iterable[Section]) -> str:
    lines = []
    for title, decided_in, items in sections:
        lines += ["", f"{title}: {decided_in}"]
        lines += [f"  [{'x' if item.is_decided else ' '}] {item.text}" for item in items] or ["  no change"]
    return "\n".join(lines)


def _is_stable(resource: str) -> bool:
    return bool(re.fullmatch(r"v\d+", resource.split("/")[1]))


def new_resources(old: Collection[str], new: Collection[str], own: Collection[str]) -> Iterator[Item]:
    for name in sorted(new):
        if name not in own and _is_stable(name):
            yield Item(f"{name} is not in the catalogue")
        elif name in own and name not in old:
            yield Item(name)


def removed_resources(old: Collection[str], new: Collection[str]) -> Iterator[Item]:
    return (Item(name) for name in sorted(old) if name not in new and _is_stable(name))


def changed_fields(
    old: Mapping[str, set[str]], new: Mapping[str, set[str]], own: Iterable[str], gated: Collection[str]
) -> Iterator[Item]:
    """Yield the fields that our definitions have lost, and those that they have gained without a gate."""
    for definition in sorted(own):
        if definition not in old:
            continue
        prefix = definition.removeprefix("io.k8s.api.")
        for name in sorted(new[definition] - old[definition]):
            if f"{prefix}.{name}" not in gated:
                yield Item(f"{prefix}.{name} is new")
        for name in sorted(old[definition] - new[definition]):
            yield Item(f"{prefix}.{name} is gone")


def gated_fields(
    gates_of: Mapping[str, list[str]], old_fields: Collection[str], was_on: IsOn, is_on: IsOn, dropped: Collection[str]
) -> Iterator[Item]:
    """Yield the fields that are new or whose gates have changed. ``dropped`` has those that Sextant drops."""
    for name, gates in sorted(gates_of.items()):
        is_kept = all(map(is_on, gates))
        if name not in old_fields or is_kept != all(map(was_on, gates)):
            verb, state = ("keep", "on") if is_kept else ("drop", "off")
            yield Item(f"{verb} {name}: {', '.join(gates)} is {state}", is_kept != (name in dropped))


def switched_gates(gates: Iterable[str], was_on: IsOn, is_on: IsOn, rows: Collection[str]) -> Iterator[Item]:
    for name in sorted(gates):
        if is_on(name) != was_on(name):
            yield Item(f"{name} is now {'on' if is_on(name) else 'off'}", is_on(name) and name in rows)


def removed_apis(
    old: Collection[tuple[str, str]],
    new: Collection[tuple[str, str]],
    planned: Mapping[tuple[str, str], int],
    minor: int,
    removed_in: Callable[[str, str], int | None],
) -> Iterator[Item]:
    """Yield each API version and kind that is deleted from the source, or whose planned removal is due."""
    for api in sorted(old):
        if api not in new or planned.get(api) == minor:
            recorded = removed_in(*api)
            yield Item(" ".join(api), recorded is not None and recorded <= minor)


def grants(objects: Iterable[Mapping[str, Any]]) -> set[tuple[str, str, str]]:
    """Return what roles allow and whom bindings name, each as the object, a verb and the verb's target."""
    found = set()
    for obj in objects:
        metadata = obj["metadata"]
        name = f"{obj['kind']} {metadata.get('namespace', '')}/{metadata['name']}".replace(" /", " ")
        found |= {(name, "bind", subject["name"]) for subject in obj.get("subjects") or ()}
        for rule in obj.get("rules") or ():
            parts = rule.get("resources", ()), rule.get("apiGroups", ()), rule.get("resourceNames") or [""]
            targets = [f"{plural}.{group}".strip(".") + (one and f"[{one}]") for plural, group, one in product(*parts)]
            found |= set(product([name], rule["verbs"], [*targets, *rule.get("nonResourceURLs", ())]))
    return found


def changed_grants(
    old: set[tuple[str, str, str]], new: set[tuple[str, str, str]], own: set[tuple[str, str, str]]
) -> Iterator[Item]:
    for word, changed, open_grants in (("gains", new - old, new - own), ("loses", old - new, own - new)):
        verbs: dict[tuple[str, str], list[str]] = {}
        for name, verb, target in sorted(changed):
            verbs.setdefault((name, target), []).append(verb)
        for (name, target), some in sorted(verbs.items()):
            is_decided = not any((name, verb, target) in open_grants for verb in some)
            yield Item(f"{name} {word} {','.join(some)} {target}", is_decided)
