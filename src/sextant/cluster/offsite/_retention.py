"""Which archives of a folder go once a new one has been written and verified."""

from collections.abc import Collection, Mapping
from typing import TypeVar

from sextant.cluster.offsite.locations import NumberedName

Place = TypeVar("Place")


def expired(archives: Mapping[Place, NumberedName], own: str, adopted: Collection[str], keep: int) -> list[Place]:
    """Return all but the newest ``keep`` of the series ``own``, before which come those of the ``adopted`` ones."""

    def age(place: Place) -> tuple[bool, float]:
        name = archives[place]
        return (True, name.number) if name.series == own else (False, name.time)

    series = {own, *(f"{one}-" for one in adopted)}
    return sorted((place for place, name in archives.items() if name.series in series), key=age)[:-keep]


def offer_of_adoption(names: Collection[NumberedName], own: str, adopted: Collection[str]) -> str:
    """Return how to take over the series that ended before ``own`` began, as before a restore or a move; or ""."""
    began = min((name.time for name in names if name.series == own), default=0)
    ended = {name.series for name in names} - {name.series for name in names if name.time >= began}
    offered = sorted({series.removesuffix("-") for series in ended} - set(adopted))
    if not offered:
        return ""
    return (
        f"the earlier archives of {', '.join(offered)} are never deleted: if they are this cluster's, "
        f"put 'adopt: [{', '.join([*adopted, *offered])}]' into backup.yaml"
    )
