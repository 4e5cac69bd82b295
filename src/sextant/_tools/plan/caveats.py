"""Caveats: the sentences that qualify a plan's result. Their types decide where the report shows them."""

from collections.abc import Iterable
from dataclasses import KW_ONLY, dataclass

from sextant._shared.kube.client.resources import ResourceType


@dataclass(frozen=True, slots=True)
class Caveat:
    """An assumption of the copy, a warning of the API server, or a program that was not run."""

    text: str
    _: KW_ONLY
    unread: ResourceType | None = None
    """The resource whose absence from the snapshot may be the reason."""


@dataclass(frozen=True, slots=True)
class StandingLimit(Caveat):
    """A caveat that most plans of one cluster or repository have, so that it tells a reviewer nothing new."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SkippedCheck(Caveat):
    """A caveat that stands in for a check of ``what``, and so makes the plan incomplete."""

    what: str
    group_resource: str = ""
    """The objects that were not checked, such as ``widgets.example.com``, if they are of one resource."""


def distinct(caveats: Iterable[Caveat]) -> list[Caveat]:
    """Return the first caveat with each text."""
    by_text: dict[str, Caveat] = {}
    for caveat in caveats:
        by_text.setdefault(caveat.text, caveat)
    return list(by_text.values())
