"""The model of the project: what exists, what should run, and what each command does to the volumes.

The contract is that a command either takes the project over, or fails, names the other copy and leaves it running.
``dev`` and Sextant's ``up`` take over. Docker's Compose knows only containers, so its ``up`` fails while workloads run.
"""

from dataclasses import dataclass, field

from tests.support.ownership.ledger import Expect, Ledger
from tests.support.ownership.writers import ANONYMOUS, NAMED

WORKLOADS = "workloads"
CONTAINERS = "containers"
SEXTANT = "sextant"
DOCKER = "docker"
DEV = "dev"


@dataclass(frozen=True)
class Removal:
    """A ``down`` without ``-v``."""

    form: str
    tool: str


@dataclass
class Project:
    """All that a snapshot or a backup brings back, other than the volumes' content."""

    forms: set[str] = field(default_factory=set)
    """Both exist only if a program that sees just one form has started the project while the other form was stopped."""
    running: str = ""
    last_run: str = ""
    """The form whose anonymous volumes the ledger follows."""
    may_wake: bool = False
    """The engine has restarted, so it may have started the stopped container that has ``restart: always``."""
    has_dev_used_volumes: bool | None = False
    """Whether ``down`` keeps the anonymous volumes. ``None`` if it is open which volumes the services have."""
    removal: Removal | None = None
    is_moved: bool = False
    """The folder has moved, and the services still name its old path."""
    is_move_unconfirmed: bool = False
    """The folder has moved since Sextant's last ``up`` or ``dev``, so its ``down -v`` needs the project's name."""
    has_crashed: bool = False
    tools: set[str] = field(default_factory=set)
    """The Composes that have ever been used."""

    def start(self, ledger: Ledger, form: str, tool: str) -> None:
        """Note a successful ``up``, ``start`` or ``dev``."""
        expected = self._anonymous_volumes(form, tool)
        ledger.expect(expected, *ANONYMOUS)
        if tool == DEV:
            self.has_dev_used_volumes = True
        elif expected is Expect.NEW:
            self.has_dev_used_volumes = False
        elif expected is Expect.EITHER:
            self.has_dev_used_volumes = None
        if form not in self.forms:
            self.has_crashed = False
        self.forms.add(form)
        self.running = self.last_run = form
        self.may_wake = self.is_moved = False
        self.removal = None

    def _anonymous_volumes(self, form: str, tool: str) -> Expect:
        if not self.forms:
            return self._anonymous_volumes_after_down(form, tool)
        if self.last_run == form:
            return Expect.KEPT
        is_handed_over = self.forms == {self.last_run} and tool != DOCKER
        return Expect.KEPT if is_handed_over else Expect.EITHER

    def _anonymous_volumes_after_down(self, form: str, tool: str) -> Expect:
        """They start anew, as in Docker, unless ``dev`` has used them or the project moves to containers."""
        removal = self.removal
        if removal is None:
            return Expect.NEW
        if removal.tool == DOCKER and tool != DOCKER:  # as released, only our `down` gives up a first replica's claims
            return Expect.EITHER
        if self.has_dev_used_volumes is False and removal.form == form:
            return Expect.NEW
        if DOCKER in (tool, removal.tool) or removal.form != self.last_run:
            return Expect.EITHER
        if self.has_dev_used_volumes:
            return Expect.KEPT
        is_move = (removal.form, form) == (WORKLOADS, CONTAINERS)
        return Expect.KEPT if is_move else Expect.EITHER

    def stop(self, forms: set[str]) -> None:
        """Note a ``stop`` by a program that sees these forms."""
        if self.running in forms:
            self.running = ""
        if CONTAINERS in forms:
            self.may_wake = False

    def remove(self, forms: set[str], tool: str) -> None:
        """Note a ``down`` by a program that sees these forms."""
        self.stop(forms)
        removed = self.forms & forms
        if len(self.forms) > 1 and removed:
            self.has_dev_used_volumes = None
            self.last_run = ""
        if removed:
            self.removal = Removal(min(removed), tool)
        self.forms -= removed
        self.is_moved = self.is_moved and bool(self.forms)

    def remove_with_volumes(self, ledger: Ledger, forms: set[str], tool: str) -> None:
        """Note a ``down -v``. It must spare what a running copy uses, and may spare what a stopped one does."""
        had_containers = CONTAINERS in self.forms
        self.remove(forms, tool)
        if self.running:
            return
        if self.forms:
            ledger.expect(Expect.EITHER, NAMED)
            return
        ledger.expect(Expect.NEW, NAMED)
        if tool == SEXTANT or (had_containers and self.last_run == CONTAINERS):
            self.removal = None

    def restart_engine(self, ledger: Ledger) -> None:
        if self.running or CONTAINERS not in self.forms:
            return
        self.may_wake = True
        if self.last_run != CONTAINERS:
            self.last_run = ""
            ledger.expect(Expect.EITHER, *ANONYMOUS)
