"""Parts of manifests that a later part silently replaces: kubectl and helm let the last of two equal keys win.

After a lost ``---``, two objects are one document with ``kind`` and ``metadata`` twice, and the first is never applied.
Likewise a second ``env:`` drops the first, and so does a second object of the same name. No value is quoted.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, NamedTuple

import yaml

from sextant._shared.foundation.formats import yamlio
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.plan.api_groups import is_custom
from sextant._tools.plan.changes.discovery import served
from sextant._tools.plan.changes.front import Front
from sextant._tools.plan.model import Applied
from sextant._tools.plan.report import Entry

_SEPARATOR = re.compile(r"(?m)^---(?!-)")
_SOURCE = re.compile(r"(?m)^# Source: (\S+)")
_KEY = re.compile(r"(?m)^( *)((?:- +)*)([\w./\"'-]+):(?= |$)")
_KIND = re.compile(r"(?m)^kind:")


class _Loss(NamedTuple):
    ref: ObjectRef
    """As its manifest names it, perhaps without a namespace."""
    message: str
    is_whole: bool = False


def joined_documents(stream: str) -> list[str]:
    """Return the documents that may have a key twice, as after a lost ``---``, without parsing any."""
    documents = _SEPARATOR.split(stream)
    return [text for text in documents if len(_KIND.findall(text)) > 1 or _may_repeat(text)]


def _may_repeat(text: str) -> bool:
    """Whether a block mapping has a key twice, going by the indentation. CRDs are generated, and too long to read."""
    if "\nkind: CustomResourceDefinition" in text:
        return False
    keys: dict[int, set[str]] = {}
    for spaces, dashes, key in _KEY.findall(text):
        depth = len(spaces) + len(dashes)
        kept = len(spaces) if dashes else depth
        keys = {column: names for column, names in keys.items() if column <= kept}
        if key in keys.setdefault(depth, set()):
            return True
        keys[depth].add(key)
    return False


def report_shadowed(
    applied: Applied, front: Front, streams: Mapping[str, str], former: str = "", namespace: str = ""
) -> None:
    """Add the losses in YAML streams, given by their files' names, unless the ``former`` stream had them too.

    ``namespace`` is for the objects that name none, if it is not the front's.
    """
    losses = list(_losses(streams))
    known = {loss for loss, _ in _losses({"": former})} if losses else set()
    cluster_scoped = {(one.group, one.kind) for one in served(front.copy) if not one.namespaced}
    for loss, file in losses:
        is_global = (loss.ref.group, loss.ref.kind) in cluster_scoped
        ref = replace(loss.ref, namespace="" if is_global else loss.ref.namespace or namespace or front.namespace)
        details = (f"See {file}.",) if file else ()
        if loss.is_whole and front.written.get(ref) == "deleted":
            applied.problems.append(Entry("deleted", ref, f"is deleted, because {loss.message}", details))
        elif loss.is_whole and loss not in known:
            applied.notes.append(Entry("setting", ref, f"is not applied, because {loss.message}", details))
        elif loss not in known and (ref in front.written or ref in front.refusals):
            applied.notes.append(Entry("setting", ref, loss.message, details))


def _losses(streams: Mapping[str, str]) -> Iterator[tuple[_Loss, str]]:
    """Yield each loss with its file or template."""
    seen: dict[ObjectRef, Any] = {}
    for file, text in _documents(streams):
        duplicates: list[str] = []
        try:
            document = yamlio.load(text, duplicates)
            root = yaml.compose(text, Loader=yaml.CSafeLoader) if duplicates else None
        except yamlio.YAMLError, yaml.YAMLError:
            continue  # such as concatenated JSON, or a redefined anchor; the program itself refuses what is invalid
        if not (ref := _named(document)):
            continue
        if seen.setdefault(ref, document) != document:
            yield _Loss(ref, "is defined twice, with different contents, and the last definition wins"), file
        if root:
            yield from ((loss, file) for loss in _in_document(root, ref))


def _documents(streams: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    for file, stream in streams.items():
        for text in _SEPARATOR.split(stream):
            source = _SOURCE.search(text)
            yield source[1] if source else file, text


def _named(document: object) -> ObjectRef | None:
    match document:
        case {"apiVersion": str(version), "kind": str(kind), "metadata": {"name": str(name), **metadata}}:
            return ObjectRef(kind, str(metadata.get("namespace") or ""), name, version.rpartition("/")[0])
    return None


def _in_document(root: yaml.Node, ref: ObjectRef) -> Iterator[_Loss]:
    members = _members(root)
    headers = zip(*(members.get(key, [])[:-1] for key in ("apiVersion", "kind", "metadata")), strict=False)
    swallowed = []
    for version, kind, metadata in headers:
        names = {key: nodes[-1].value for key, nodes in _members(metadata).items()}
        first = _named({"apiVersion": version.value, "kind": kind.value, "metadata": names})
        if first and first != ref:
            swallowed.append(first)
    for first in swallowed:
        yield _Loss(first, f"no --- separates it from {ref}: their document has `kind` twice", is_whole=True)
    if swallowed:
        return
    for path in _dropped_blocks(root, "", has_single_values=is_custom(ref.group)):
        yield _Loss(ref, f"its manifest has {path} twice, so what the first one holds is dropped")


def _members(node: yaml.Node) -> dict[str, list[yaml.Node]]:
    """Return all values of each key of a mapping, without YAML's merge key."""
    pairs = node.value if isinstance(node, yaml.MappingNode) else ()
    return group((str(key.value), value) for key, value in pairs if key.value != "<<")


def _dropped_blocks(node: yaml.Node, path: str, *, has_single_values: bool) -> Iterator[str]:
    """Yield the paths of repeated keys whose last value lacks a key or an item of an earlier one.

    With ``has_single_values`` any other value counts, except in the metadata, where charts override labels on purpose.
    """
    if isinstance(node, yaml.SequenceNode):
        for index, item in enumerate(node.value):
            yield from _dropped_blocks(item, f"{path}[{index}]", has_single_values=has_single_values)
    for key, (*earlier, last) in _members(node).items():
        inner = f"{path}.{key}".removeprefix(".")
        is_exact = has_single_values and key != "metadata"
        if any(_contents(one) - _contents(last) or (is_exact and repr(one) != repr(last)) for one in earlier):
            yield inner
        yield from _dropped_blocks(last, inner, has_single_values=is_exact)


def _contents(node: yaml.Node) -> set[str]:
    """Return the keys of a mapping or the items of a list, which go by their names if they have some."""
    if not isinstance(node, yaml.SequenceNode):
        return set(_members(node))
    return {str(_members(item).get("name", [item])[-1].value) for item in node.value}
