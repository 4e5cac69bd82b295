"""What each volume must hold: which generation it is, and the records that were acknowledged in that generation."""

import copy
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

from tests.support.ownership.writers import BOUND, VOLUMES, Acknowledgement


class Expect(Enum):
    """What the next writer of a volume finds."""

    KEPT = "the volume as it was"
    NEW = "an empty volume"
    EITHER = "an empty volume or an earlier one, which is then complete"


@dataclass
class Volume:
    generation: str = ""
    expected: Expect = Expect.NEW
    records: dict[str, set[str]] = field(default_factory=dict)
    """By generation."""


class Ledger:
    def __init__(self) -> None:
        self.acknowledged = 0
        self._volumes = {name: Volume() for name in VOLUMES}
        self._writers: set[tuple[str, str]] = set()
        self._generations: set[str] = set()

    def expect(self, expected: Expect, *volumes: str) -> None:
        """Say what the next tenure finds. ``KEPT`` adds nothing to what was expected before."""
        if expected is not Expect.KEPT:
            for name in volumes:
                self._volumes[name].expected = expected

    def enter(self, acknowledgements: list[Acknowledgement]) -> None:
        for acknowledgement in acknowledgements:
            volume = self._volumes[acknowledgement.volume]
            writer = (acknowledgement.volume, acknowledgement.tenure)
            if writer not in self._writers:
                self._writers.add(writer)
                self._begin_tenure(volume, acknowledgement)
            volume.records.setdefault(acknowledgement.generation, set()).add(acknowledgement.record)
            self.acknowledged += 1

    def _begin_tenure(self, volume: Volume, first: Acknowledgement) -> None:
        is_new = first.generation not in self._generations
        if volume.expected is Expect.KEPT and first.generation != volume.generation:
            lost = len(volume.records[volume.generation])
            found = "an empty volume" if is_new else "an earlier volume"
            raise AssertionError(f"records are missing: {first.volume} is {found}, without its {lost} records")
        if volume.expected is Expect.NEW:
            assert is_new, f"a volume was not renewed: {first.volume} still has the records of {first.generation}"
        self._generations.add(first.generation)
        volume.generation = first.generation
        volume.expected = Expect.KEPT

    def check(self, name: str, folder: Path) -> None:
        """Check that the folder is the volume, and has all its records."""
        volume = self._volumes[name]
        if not volume.generation:
            return
        generation = (folder / "generation").read_text().strip()
        assert generation == volume.generation, f"records are missing: {name} is {generation}, not {volume.generation}"
        missing = volume.records[generation] - set((folder / "records").read_text().split())
        assert not missing, f"records are missing: {name} lacks {len(missing)}, such as {min(missing)}"

    def save(self) -> dict[str, Volume]:
        """Return what a snapshot or backup that begins now must hold. Neither has the bound folder."""
        return {name: copy.deepcopy(volume) for name, volume in self._volumes.items() if name != BOUND}

    def restore(self, saved: dict[str, Volume], meanwhile: list[Acknowledgement]) -> None:
        """Go back to what was saved. Of the records written during the restore, only the earlier tenures' may go."""
        self._volumes |= copy.deepcopy(saved)
        self.enter([one for one in meanwhile if one.volume == BOUND or (one.volume, one.tenure) not in self._writers])
