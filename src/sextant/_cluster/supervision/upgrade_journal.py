"""The journal of an upgrade, which says at every moment which build the machine should run.

    switching --> checking --> done
        |            |
        +------------+--> returning --> returned     (or failed, if the old build has no copy)

    trial --> done or returned                       (a stopped cluster; see ``trial``)

It is the one file ``run/upgrade/PHASE.json``. A step renames it, which needs no room on the disk. A rollback is an
upgrade whose new build is the earlier one. See ``docs/format/cluster.md``.
"""

import contextlib
import sys
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from typing import Literal

import msgspec

from sextant import __version__
from sextant._cluster.layout import Layout
from sextant._shared.foundation.errors import SextantError
from sextant._shared.foundation.files.atomic import fsync_dir, make_dir, write_atomic
from sextant._shared.foundation.fingerprints import code_fingerprint


class Phase(StrEnum):
    """A step leads only to a later phase, so a reader that tries them in this order cannot miss the file."""

    SWITCHING = "switching"
    CHECKING = "checking"
    RETURNING = "returning"
    TRIAL = "trial"
    DONE = "done"
    RETURNED = "returned"
    FAILED = "failed"


_FINAL = (Phase.TRIAL, Phase.DONE, Phase.RETURNED, Phase.FAILED)
"""The phases that leave nothing for a worker to do."""


class Build(msgspec.Struct, frozen=True):
    """A build of Sextant. What its supervisor has not recorded is empty."""

    fingerprint: str = ""
    release: str = ""
    python: str = ""

    def __str__(self) -> str:
        return f"{self.release} (build {self.fingerprint})"


def own_build() -> Build:
    return Build(code_fingerprint(), __version__, sys.executable)


class Plan(msgspec.Struct, frozen=True):
    """What an upgrade has set out to do."""

    old: Build
    new: Build
    installed: str
    """The fingerprint of the package whose command began it."""
    earlier: Build | None = None
    """The build before ``old``, or None if that is not known."""
    expected: tuple[str, ...] = ()
    """The systems that were ready."""
    snapshot: str = ""
    unit: str = ""
    is_user_unit: bool = False
    supervisor: int = 0
    version: Literal[1] = 1

    @property
    def fingerprints(self) -> set[str]:
        return {build.fingerprint for build in (self.old, self.new, self.earlier) if build}


@dataclass(frozen=True, slots=True)
class Journal:
    """A plan, and how far it has come."""

    phase: Phase
    plan: Plan

    @property
    def is_finished(self) -> bool:
        return self.phase in _FINAL

    @property
    def wanted(self) -> Build:
        """The build that the machine should run."""
        return self.plan.old if self.phase in (Phase.RETURNING, Phase.RETURNED) else self.plan.new

    @property
    def predecessor(self) -> Build | None:
        """The build that was upgraded to the wanted one, or None if that is not known."""
        is_rollback = self.plan.new == self.plan.earlier
        if self.wanted.fingerprint == self.plan.old.fingerprint:
            return self.plan.earlier
        return None if is_rollback else self.plan.old


class JournalError(SextantError):
    """The journal is damaged, or of a later version."""


def directory(layout: Layout) -> Path:
    return layout.run / "upgrade"


def read(layout: Layout) -> Journal | None:
    for phase in Phase:
        file = _file(layout, phase)
        try:
            return Journal(phase, msgspec.json.decode(file.read_bytes(), type=Plan))
        except FileNotFoundError:
            continue
        except msgspec.DecodeError as error:
            raise JournalError(f"{file}: {error}: delete it to forget the last upgrade") from error
    return None


def read_if_valid(layout: Layout) -> Journal | None:
    """Like ``read``, for what must work without it. ``sextant status`` reports a damaged journal."""
    try:
        return read(layout)
    except JournalError:
        return None


def is_under_way(layout: Layout) -> bool:
    journal = read_if_valid(layout)
    return journal is not None and not journal.is_finished


def begin(layout: Layout, plan: Plan) -> None:
    """Commit the machine to ``plan``. The file hides that of the last upgrade, which the first step deletes."""
    make_dir(directory(layout))
    (directory(layout) / "reason").unlink(missing_ok=True)
    write_atomic(_file(layout, Phase.SWITCHING), msgspec.json.encode(plan))


def record(layout: Layout, plan: Plan, phase: Phase) -> None:
    """Record a change of the build that needs no steps, since no system runs."""
    make_dir(directory(layout))
    (directory(layout) / "reason").unlink(missing_ok=True)
    write_atomic(_file(layout, phase), msgspec.json.encode(plan))
    for other in set(Phase) - {phase}:
        _file(layout, other).unlink(missing_ok=True)


def advance(layout: Layout, present: Phase, following: Phase) -> None:
    for phase in set(_FINAL) - {present}:
        _file(layout, phase).unlink(missing_ok=True)
    _file(layout, present).rename(_file(layout, following))
    fsync_dir(directory(layout))


def discard(layout: Layout) -> None:
    for phase in reversed(Phase):
        _file(layout, phase).unlink(missing_ok=True)


def add_reason(layout: Layout, text: str) -> None:
    with contextlib.suppress(OSError), (directory(layout) / "reason").open("a") as file:  # a full disk stops no step
        print(" ".join(text.split()), file=file)


def reason(layout: Layout) -> str:
    """Return why the upgrade has failed."""
    file = directory(layout) / "reason"
    lines = file.read_text(errors="replace").splitlines() if file.exists() else []
    return "; ".join(dict.fromkeys(lines)) or "the disk had no room for the reason"


def _file(layout: Layout, phase: Phase) -> Path:
    return directory(layout) / f"{phase}.json"
