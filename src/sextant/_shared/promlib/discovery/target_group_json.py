"""Parser for the target lists of file and HTTP discovery: ``[{"targets": [...], "labels": {...}}]``."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar

import orjson
import yaml

from sextant._shared.promlib.config.decode import Unmarshaler
from sextant._shared.promlib.config.fields import Settings, SettingsError
from sextant._shared.promlib.discovery.target_group import ADDRESS, TargetGroup


class TargetListError(ValueError):
    """The text is not a valid list of target groups."""


def read_groups(
    text: bytes, *, is_yaml: bool, source: Callable[[int], str], labels: dict[str, str]
) -> list[TargetGroup]:
    """Parse the JSON or YAML target groups of file or HTTP discovery, adding ``labels`` to each.

    ``source`` maps a group's index in the list to its ``source`` identifier.

    Raises:
        TargetListError: the text is not a list of target groups.

    """
    try:
        document = _from_yaml(text) if is_yaml else orjson.loads(text)
    except (yaml.YAMLError, SettingsError, RecursionError, orjson.JSONDecodeError) as error:
        raise TargetListError(str(error)) from error
    if document is None:
        return []
    if not isinstance(document, list):
        raise TargetListError(f"want a list of target groups, got {type(document).__name__}")
    return [_group(item, place, source(place), labels) for place, item in enumerate(document)]


@dataclass(slots=True, kw_only=True)
class _Written(Settings):
    go_type: ClassVar[str] = "targetgroup.Group"

    targets: list[str] = field(default_factory=list)
    labels: dict[str, str] = field(default_factory=dict)


def _from_yaml(text: bytes) -> list[dict[str, object]] | None:
    """Parse YAML, keeping scalars as written: ``port: 9100`` and ``version: 1.10`` are strings."""
    node = next(yaml.compose_all(text, Loader=yaml.CSafeLoader), None)
    reader = Unmarshaler({})
    groups = None if node is None else reader.value(node, list[_Written], "nil target group item found")
    if reader.problems:
        raise TargetListError("; ".join(reader.problems))
    return (
        [{"targets": group.targets, "labels": group.labels} for group in groups] if isinstance(groups, list) else None
    )


def _group(item: Any, place: int, source: str, labels: dict[str, str]) -> TargetGroup:
    if item is None:
        raise TargetListError("nil target group item found")
    if not isinstance(item, dict) or not item.keys() <= {"targets", "labels"}:
        raise TargetListError(f"target group {place} is not an object with targets and labels: {str(item)[:100]}")
    targets, own = item.get("targets") or [], item.get("labels") or {}
    if not isinstance(targets, list) or not all(isinstance(target, str) for target in targets):
        raise TargetListError(f"target group {place}: targets is not a list of strings")
    if not isinstance(own, dict) or not all(isinstance(value, str | None) for value in own.values()):
        raise TargetListError(f"target group {place}: labels is not an object with strings")
    own = {name: value or "" for name, value in own.items()}  # Go decodes null as an empty string
    return TargetGroup(source, [{ADDRESS: target} for target in targets], {**own, **labels})


def gone(known: Sequence[str], groups: Sequence[TargetGroup]) -> Iterator[TargetGroup]:
    """Yield an empty target group, which signals deletion, for each ``known`` source not in ``groups``."""
    present = {group.source for group in groups}
    return (TargetGroup(source) for source in known if source not in present)
