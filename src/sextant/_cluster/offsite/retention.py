"""Which archives of a folder go once a new one has been written and verified."""

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Literal

import msgspec

from sextant._cluster.capture.consistency import noted_inconsistency
from sextant._cluster.capture.errors import BackupError
from sextant._cluster.layout import Layout
from sextant._cluster.offsite.locations import REMEMBERED_ARCHIVES, NumberedName, own_series
from sextant._shared.foundation.files.atomic import fsync_dir, write_atomic


class _Inconsistent(msgspec.Struct):
    """The numbered archives in which some volume is not of one moment."""

    version: Literal[1]
    archives: list[NumberedName]


def expired[Place](
    layout: Layout, archives: Mapping[Place, NumberedName], adopted: Collection[str], keep: int
) -> list[Place]:
    """Return all but the newest ``keep`` and the newest consistent one. The ``adopted`` series are the oldest."""
    own = own_series(layout)

    def age(place: Place) -> tuple[bool, float]:
        name = archives[place]
        return (True, name.number) if name.series == own else (False, name.time)

    series = {own, *(f"{one}-" for one in adopted)}
    places = sorted((place for place, name in archives.items() if name.series in series), key=age)
    inconsistent = set(_read_inconsistent(layout))
    consistent = [place for place in places if archives[place] not in inconsistent]
    return [place for place in places[:-keep] if place not in consistent[-1:]]


def note_consistency(layout: Layout, name: NumberedName) -> None:
    """Remember if the backup that was just written as ``name`` is inconsistent. It may be encrypted, or far away."""
    if noted_inconsistency(layout):
        names = [*_read_inconsistent(layout), name._replace(time=int(name.time))]
        write_atomic(_inconsistent_file(layout), msgspec.json.encode(_Inconsistent(1, names[-REMEMBERED_ARCHIVES:])))


def _read_inconsistent(layout: Layout) -> list[NumberedName]:
    file = _inconsistent_file(layout)
    try:
        return msgspec.json.decode(file.read_bytes(), type=_Inconsistent).archives
    except FileNotFoundError:
        return []
    except msgspec.DecodeError as error:
        raise BackupError(f"no archive expires, since {file} cannot be read: {error}: delete it") from error


def _inconsistent_file(layout: Layout) -> Path:
    return layout.run / "inconsistent-backups.json"


def end_series(layout: Layout) -> str:
    """Have the next archive begin a new series. Return the one that ends, or "" if there was none."""
    file = layout.run / "owner-id"
    if not file.exists():
        return ""
    series = own_series(layout)
    file.unlink()
    fsync_dir(layout.run)
    return series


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
