"""Plays one sequence of steps on a new machine, and checks the three properties after each step."""

import contextlib
import copy
import random
import re
import time
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from sextant._shared.foundation.clock import SystemClock
from tests.support.clusters import Result, until
from tests.support.ownership import steps, writers
from tests.support.ownership.ledger import Ledger, Volume
from tests.support.ownership.machine import CURRENT, PROJECT, Machine, Releases, open_folder, parent_of
from tests.support.ownership.model import CONTAINERS, DEV, DOCKER, SEXTANT, WORKLOADS, Project
from tests.support.ownership.writers import BOUND, NAMED, ONE_OFF, SERVICES, Witness, Writer

FULL_DISK_SECONDS = 2
_CLOCK = SystemClock()


@dataclass(frozen=True)
class Setup:
    """The cluster starts on the release ``start``. An upgrade leads to ``subject``, which must keep the contract."""

    start: str = CURRENT
    subject: str = CURRENT
    is_rootless: bool = False
    patience: float = 180
    """The seconds within which what should run must run."""


@dataclass(frozen=True)
class Saved:
    """A snapshot or a backup, with the model of its moment."""

    name: str
    project: Project
    volumes: dict[str, Volume]
    place: int


class Sequence:
    def __init__(self, machine: Machine, witness: Witness, setup: Setup) -> None:
        self.machine = machine
        self.setup = setup
        self.project = Project()
        self.ledger = Ledger()
        self.snapshots: list[Saved] = []
        self.backups: list[Saved] = []
        self.way_back = ""
        self.taken: list[str] = []
        self._witness = witness
        self._writers: list[Writer] = []
        self._actions = {
            "dev": self._dev,
            "to-workloads": self._to_workloads,
            "to-containers": self._to_containers,
            "move": self._move,
            "snapshot": self._snapshot,
            "restore-first-snapshot": partial(self._restore_snapshot, 0),
            "restore-last-snapshot": partial(self._restore_snapshot, -1),
            "backup": self._backup,
            "restore-backup": self._restore_backup,
            "upgrade": self._upgrade,
            "rollback": self._rollback,
            "kill-control-plane": partial(self._kill_system, "control-plane"),
            "kill-node": partial(self._kill_system, "node"),
            "kill-supervisor": partial(self._kill_system, "supervisor"),
            "kill-monitor": self._kill_monitor,
            "kill-service": self.kill_service,
            "reboot": self._reboot,
            "full-disk": partial(self._fill_disk, with_crash=False),
            "crash-on-full-disk": partial(self._fill_disk, with_crash=True),
            "sextant-up": self._sextant_up,
            "sextant-start": self._sextant_start,
            "docker-up": self._docker_up,
            "docker-start": self._docker_start,
        }
        for tool in (SEXTANT, DOCKER):
            self._actions[f"{tool}-down"] = partial(self._down, tool)
            self._actions[f"{tool}-down-v"] = partial(self._down_with_volumes, tool)
            self._actions[f"{tool}-stop"] = partial(self._stop, tool)
            self._actions[f"{tool}-run"] = partial(self._run, tool)

    @property
    def is_old(self) -> bool:
        return self.machine.release != self.setup.subject

    def forms_seen_by(self, tool: str) -> set[str]:
        return {CONTAINERS} if tool == DOCKER else {WORKLOADS, CONTAINERS}

    @property
    def makes_workloads(self) -> bool:
        """Whether ``compose`` is that of a release in which it made and kept workloads."""
        return self.machine.release != CURRENT

    @property
    def is_left_to_dev(self) -> bool:
        """Whether ``compose`` refuses ``stop``, and its ``start`` means the workloads."""
        project = self.project
        return not self.makes_workloads and WORKLOADS in project.forms and project.running != CONTAINERS

    @property
    def replay_command(self) -> str:
        words = ["python -m tests.support.ownership", f"--start {self.setup.start}"]
        if self.setup.subject != CURRENT:
            words.append("--release last")
        if self.setup.is_rootless:
            words.append("--rootless")
        return " ".join([*words, "--replay", *self.taken])

    def play(self, step: str) -> None:
        if not steps.is_possible(step, self):
            raise ValueError(f"{step} cannot be taken after: {' '.join(self.taken)}")
        self.taken.append(step)
        self.machine.transcript.append(f"# step {len(self.taken)}: {step}")
        self._actions[step]()
        self._check()

    def random_steps(self, seed: int, count: int) -> Iterator[str]:
        """Yield steps to play. Further ones at the end start the project, so that all its volumes are read."""
        generator = random.Random(seed)
        for _ in range(count):
            yield steps.draw(generator, self)
        if self.is_old:
            yield "upgrade"
        if not self.project.running:
            yield "sextant-up"

    # ---------------------------------------------------------------------------------------------------------- checks
    def _check(self) -> None:
        wanted = set(SERVICES) if self.project.running else set()
        tolerated = {"db"} if self.project.may_wake else set()
        self._collect()
        writing = set()

        def is_settled() -> bool:
            """Whether the right services run, and each has written to all its volumes since the step."""
            self._writers = self._witness.look_at_processes()
            writing.update((one.tenure, one.volume) for one in self._collect())
            running = {writer.service for writer in self._writers}
            needed = {(writer.tenure, volume) for writer in self._writers for volume in writer.volumes}
            return running - tolerated == wanted and needed <= writing

        deadline = _CLOCK.monotonic() + self.setup.patience
        while not is_settled():
            running = sorted(writer.service for writer in self._writers)
            assert _CLOCK.monotonic() < deadline, f"the wrong services run or write: {running}, not {sorted(wanted)}"
            time.sleep(0.1)
        for writer in self._writers:
            for volume in writer.volumes:
                self.ledger.check(volume, writer.folder_of(volume))
        self.ledger.check(BOUND, self.machine.project / "bound")
        if self.project.running:
            form = self._running_form()
            assert form == self.project.running, f"the wrong form runs: {form}, not {self.project.running}"

    def _collect(self) -> list[writers.Acknowledgement]:
        acknowledgements = self._witness.take()
        self._check_overlaps()
        self.ledger.enter(acknowledgements)
        return acknowledgements

    def _check_overlaps(self) -> None:
        assert not self._witness.overlaps, f"two copies run at once: {self._witness.overlaps[0]}"

    def _running_form(self) -> str:
        """Ask the engine whether it runs containers. If it runs none, the writers are workloads."""
        states = [container["State"] for container in self.machine.engine.ok("GET", "/containers/json")]
        return CONTAINERS if "running" in states else WORKLOADS

    def _check_left_running(self) -> None:
        now = self._witness.look_at_processes()
        self._check_overlaps()
        assert set(now) == set(self._writers), f"the other copy was not left running: {self._writers} became {now}"

    def _check_refusal(self, result: Result) -> None:
        """Check that a command of Docker's Compose has failed because of the workloads, and said so."""
        said = result.out + result.err
        assert WORKLOADS in self.project.forms, f"Docker's Compose failed: {said}"
        assert re.search(r"(?i)\b(deploy\w*|workloads?|pod)\b.*\b(db|files)\b", said), f"no copy is named: {said}"
        if self.project.running:
            self._check_left_running()

    # ------------------------------------------------------------------------------------------------ the two Composes
    def _compose(self, tool: str, *arguments: str, **variables: str) -> Result:
        """Run a command of either Compose. Sextant's must succeed."""
        self.project.tools.add(tool)
        if tool == DOCKER:
            return self.machine.docker_compose(*arguments)
        return self.machine.succeed("compose", *arguments, **variables)

    def _compose_succeeds(self, tool: str, *arguments: str) -> None:
        result = self._compose(tool, *arguments)
        assert result.code == 0, f"Docker's Compose failed: {result.out}{result.err}"

    def _started_by_sextant(self, form: str, tool: str = SEXTANT) -> None:
        self.project.start(self.ledger, form, tool)
        self.project.forms = {form}

    def _form_of_sextants_choice(self) -> str:
        return WORKLOADS if self.makes_workloads and WORKLOADS in self.project.forms else CONTAINERS

    def _check_left_to_dev(self, verb: str) -> None:
        refusal = self.machine.sextant("compose", verb)
        assert refusal.code == 1, f"{verb} was not refused"
        assert "workloads of 'sextant dev'" in refusal.err, refusal.err
        self._check_left_running()

    def _sextant_up(self) -> None:
        self._compose(SEXTANT, "up", "-d")
        self.project.is_move_unconfirmed = False
        self._started_by_sextant(self._form_of_sextants_choice())

    def _sextant_start(self) -> None:
        """Running containers stay, also beside stopped workloads. One may wake just before the command looks."""
        self._compose(SEXTANT, "start")
        if self.is_left_to_dev:
            self.project.start(self.ledger, WORKLOADS, SEXTANT)
            return
        has_woken = self.project.may_wake and self._running_form() == CONTAINERS
        if has_woken or self.project.running == CONTAINERS:
            self.project.start(self.ledger, CONTAINERS, SEXTANT)
        else:
            self._started_by_sextant(self._form_of_sextants_choice())

    def _to_workloads(self) -> None:
        if self.project.forms == {CONTAINERS} or self._has_only_containers_from_after_a_snapshot():
            self._down(SEXTANT)
            self._check()
        self._compose(SEXTANT, "up", "-d", SEXTANT_COMPOSE_KUBERNETES="1")
        self.project.is_move_unconfirmed = False
        self._started_by_sextant(WORKLOADS)

    def _has_only_containers_from_after_a_snapshot(self) -> bool:
        """A restore keeps such containers, stopped, though the restored project has no form."""
        if self.project.forms:
            return False
        return bool(self.machine.engine.ok("GET", "/containers/json", all=1))

    def _to_containers(self) -> None:
        self._down(SEXTANT)
        self._check()
        self._sextant_up()

    def _dev(self) -> None:
        self.project.tools.add(SEXTANT)
        self.machine.succeed("dev", "--once")
        self.project.is_move_unconfirmed = False
        self._started_by_sextant(WORKLOADS, DEV)

    def _docker_up(self) -> None:
        self._started_by_docker(self._compose(DOCKER, "up", "-d"))

    def _docker_start(self) -> None:
        result = self._compose(DOCKER, "start")
        if self.project.running == WORKLOADS:  # It may find no containers to start, or those of a refused `up`.
            self._check_left_running()
        else:
            self._started_by_docker(result)

    def _started_by_docker(self, result: Result) -> None:
        if result.code:
            assert self.project.running != CONTAINERS, f"Docker's Compose failed: {result.out}{result.err}"
            self._check_refusal(result)
        elif self.project.running == WORKLOADS:
            self._check()
            raise AssertionError("Docker's Compose reported success beside the running workloads")
        else:
            self.project.start(self.ledger, CONTAINERS, DOCKER)

    def _stop(self, tool: str) -> None:
        if tool == SEXTANT and self.is_left_to_dev:
            self._check_left_to_dev("stop")
            return
        self._compose_succeeds(tool, "stop")
        self.project.stop(self.forms_seen_by(tool))

    def _down(self, tool: str) -> None:
        self._compose_succeeds(tool, "down")
        self.project.remove(self.forms_seen_by(tool), tool)

    def _down_with_volumes(self, tool: str) -> None:
        if tool == DOCKER and WORKLOADS in self.project.forms:  # It may fail at the volume that the workloads use.
            self._compose(tool, "down", "-v")
        elif tool == SEXTANT and self.project.is_move_unconfirmed:
            self._compose(tool, "-p", PROJECT, "down", "-v")
        else:
            self._compose_succeeds(tool, "down", "-v")
        self._collect()
        self.project.remove_with_volumes(self.ledger, self.forms_seen_by(tool), tool)

    def _run(self, tool: str) -> None:
        """Write one record from a one-off container, which shares the volume with the service."""
        volume = (NAMED, BOUND)[len(self.taken) % 2]
        service, folder = volume.split("/")
        self._compose_succeeds(tool, "run", "--rm", "-T", service, "sh", "/writer", "once", service, folder)
        written = [one.volume for one in self._collect() if one.tenure.startswith(ONE_OFF)]
        assert written == [volume], f"the one-off container wrote to {written}, not once to {volume}"

    def _move(self) -> None:
        self.machine.move_project(len(self.taken))
        self.project.is_moved = bool(self.project.forms)
        self.project.is_move_unconfirmed = True

    # ------------------------------------------------------------------------------------------- snapshots and backups
    def _saved(self, name: str) -> Saved:
        self._collect()
        return Saved(name, copy.deepcopy(self.project), self.ledger.save(), self.machine.place)

    def _snapshot(self) -> None:
        saved = self._saved(f"step-{len(self.taken)}")
        self.machine.succeed("snapshot", "save", saved.name)
        self.snapshots.append(saved)

    def _backup(self) -> None:
        saved = self._saved(str(self.machine.root / f"step-{len(self.taken)}.tar.gz"))
        accepted = self.machine.outside(self.machine.data_dir / "not-backed-up.yaml")
        projects = {self.machine.project, *self.machine.former_projects}  # a container keeps its path after a move
        accepted.write_text(f"paths: [{', '.join(str(project / 'bound') for project in projects)}]")
        self.machine.succeed("backup", saved.name)
        self.backups.append(saved)

    def _restore_snapshot(self, index: int) -> None:
        saved = self.snapshots[index]
        with self._going_back_to(saved):
            self.machine.succeed("snapshot", "restore", "-y", saved.name)

    def _restore_backup(self) -> None:
        saved = self.backups[-1]
        with self._going_back_to(saved):
            self.machine.restore_backup(Path(saved.name))
        self.snapshots.clear()
        self.way_back = ""

    @contextlib.contextmanager
    def _going_back_to(self, saved: Saved) -> Iterator[None]:
        """The folder goes back too, as the saved services name its path."""
        self._collect()
        self.machine.move_project(saved.place)
        yield
        meanwhile = self._witness.take()
        self._check_overlaps()
        tools = self.project.tools
        self.project = copy.deepcopy(saved.project)
        self.project.tools |= tools
        self.project.has_crashed = True
        self.ledger.restore(saved.volumes, meanwhile)
        self.project.restart_engine(self.ledger)

    # -------------------------------------------------------------------------------------------------------- releases
    def _upgrade(self) -> None:
        self.way_back = self.machine.release
        self.machine.release = self.setup.subject
        self.machine.succeed("upgrade")
        self.project.restart_engine(self.ledger)

    def _rollback(self) -> None:
        self.machine.succeed("upgrade", "--rollback")
        self.machine.release = self.way_back
        self.way_back = ""
        self.project.restart_engine(self.ledger)

    # ---------------------------------------------------------------------------------------------------------- faults

    def _kill_system(self, name: str) -> None:
        self.machine.kill(self.machine.system(name))
        if name == "supervisor":
            self.machine.succeed("up", "--detach")
        else:
            self.machine.system(name)
        self.machine.wait_until_ready()
        if name != "control-plane":
            self.project.restart_engine(self.ledger)

    def _victim(self) -> Writer:
        """Look again: the engine repeats a start that the node's end has interrupted, also if its process runs."""
        self.project.has_crashed = True
        service = SERVICES[len(self.taken) % 2]
        return until(
            lambda: next((one for one in self._witness.look_at_processes() if one.service == service), None),
            self.setup.patience,
            f"a process of {service}",
        )

    def kill_service(self) -> None:
        self.machine.kill(self._victim().pid)

    def _kill_monitor(self) -> None:
        """The service ends with its monitor, as it does with containerd's shim, and then starts again."""
        victim = self._victim()
        self.machine.kill(parent_of(victim.pid))
        until(lambda: victim not in self._witness.look_at_processes(), self.setup.patience, "the service ends")

    def _reboot(self) -> None:
        self.machine.reboot()
        self.project.has_crashed = True
        self.project.restart_engine(self.ledger)

    def _fill_disk(self, *, with_crash: bool) -> None:
        """Keep the disk full for a while, as the cluster gives up a reserve when it notices."""
        victim = self._victim() if with_crash else None
        self.machine.fill_disk()
        if victim is not None:
            self.machine.kill(victim.pid)
        end = _CLOCK.monotonic() + FULL_DISK_SECONDS
        while _CLOCK.monotonic() < end:
            self.machine.fill_disk()
            time.sleep(0.02)
        self.machine.free_disk()
        self.machine.wait_until_ready()
        self.project.restart_engine(self.ledger)


@contextlib.contextmanager
def new_sequence(setup: Setup, releases: Releases, logs: Path) -> Iterator[Sequence]:
    """A sequence on a new cluster. A failure keeps its logs in ``logs``, and gets the command that replays it."""
    with open_folder("owners-") as root:
        machine = Machine(root, releases, setup.start, is_rootless=setup.is_rootless)
        writers.write_project(machine.project)
        writers.write_image(machine.image_archive)
        witness = Witness(machine)
        sequence = Sequence(machine, witness, setup)
        with witness.listening(), machine.built():
            try:
                machine.install()
                yield sequence
            except Exception as error:
                machine.keep_logs(logs)
                error.add_note(f"replay: {sequence.replay_command}")
                error.add_note(f"logs: {logs}")
                raise
