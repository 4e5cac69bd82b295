"""The caveats that the plan's own logic tells apart. They are strings, as the public lists of caveats require."""

from typing import Self

from sextant._shared.kube.client.resources import ResourceType


class Caveat(str):  # noqa: SLOT000 - it has attributes with defaults
    """What the copy had to assume, and the resource whose absence from the snapshot may be the reason."""

    unread: ResourceType | None = None

    @classmethod
    def for_lack_of(cls, unread: ResourceType, text: str) -> Self:
        caveat = cls(text)
        caveat.unread = unread
        return caveat


class StandingLimit(Caveat):
    """A caveat that most plans of one cluster or repository have, so that it tells a reviewer nothing new."""


class SkippedCheck(Caveat):
    """A caveat that stands in for a check of ``what``, and so makes the plan incomplete."""

    what: str
    group_resource = ""
    """The objects that were not checked, such as ``widgets.example.com``, if they are of one resource."""

    @classmethod
    def of(cls, what: str, text: str, *, group_resource: str = "", unread: ResourceType | None = None) -> Self:
        caveat = cls(text)
        caveat.what = what
        caveat.group_resource = group_resource
        caveat.unread = unread
        return caveat


def extended(caveat: str, ending: str) -> str:
    """Return a longer caveat of the same kind."""
    longer = type(caveat)(caveat + ending)
    if isinstance(caveat, Caveat):
        vars(longer).update(vars(caveat))
    return longer
