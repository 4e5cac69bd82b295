"""The differential oracle: compares a run with clean runs, ignoring whatever differs between those."""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import takewhile

from sextant._tools.explore.canonical import Fields, Names, State, canonical_state
from sextant._tools.explore.faults import STALE_VIEWS, Fault, Kind
from sextant._tools.explore.records import Lifetime, ObjectId, Record

WRONGLY_DELETED = "wrongly deleted"
NEVER_SETTLES = "never settles"
STUCK = "stuck"
_MIN_RANDOM_LENGTH = 8
_MAX_SHOWN_LENGTH = 200


@dataclass(frozen=True, slots=True)
class Difference:
    """One way in which a run ended differently. Equality ignores ``details``, which may hold random values."""

    symptom: str
    subject: str
    details: tuple[str, ...] = field(default=(), compare=False)
    paths: tuple[str, ...] = ()
    """The fields that differ."""


class Reference:
    """What the clean runs agree on. ``ignored`` holds patterns of the form KIND or KIND:FIELD, with ``*``."""

    def __init__(self, clean: Sequence[Record], ignored: Sequence[str] = ()) -> None:
        self.names = Names(clean)
        self.idle_seconds = [
            max(step.idle_seconds for step in same) for same in zip(*(run.steps for run in clean), strict=False)
        ]
        self._states = [canonical_state(run, self.names) for run in clean]
        self._lifetimes = [self._by_name(run) for run in clean]
        self._written = {self.names.of(lifetime) for run in clean for lifetime in _written_objects(run)}
        patterns = "|".join(re.escape(pattern).replace(r"\*", ".*") for pattern in ignored)
        self._ignored = re.compile(rf"({patterns})($|[:.\[])", re.IGNORECASE)
        self._copies = self._learn_copies()

    def compare(self, run: Record, fault: Fault | None = None) -> list[Difference]:
        """Return how a run differs from the clean runs."""
        if run.unsettled:
            return [Difference(NEVER_SETTLES, "the controller", (run.unsettled,))]
        if run.scenario_failure:
            where = f"the scenario, in step {len(run.steps) - 1}"
            return [Difference(STUCK, where, (run.scenario_failure,)), *self.compare_state(run, fault, stuck=True)]
        return self.compare_state(run, fault)

    def compare_state(self, run: Record, fault: Fault | None, *, stuck: bool = False) -> list[Difference]:
        """Compare deletions and, unless the scenario was stuck before its last step, the end state."""
        found = list(self._wrong_deletions(run, fault))
        if stuck and len(run.steps) < len(self.idle_seconds):
            return found
        state = canonical_state(run, self.names)
        for id_ in sorted({*state, *self._states[0]}):
            if not self._ignored.match(id_.kind):
                found += self._compare_objects(id_, state.get(id_, []), fault)
        return [*found, *self._omitted_replacements(run, fault), *self._diverged_copies(state)]

    def masked(self) -> list[str]:
        """Describe what is not compared in the objects that the controller wrote, since clean runs disagree."""
        lines = []
        for id_ in sorted(self._written):
            runs = [state.get(id_, []) for state in self._states]
            paths = sorted({path for objects in runs for fields in objects for path in fields})
            if len(set(map(len, runs))) > 1:
                lines.append(f"{id_}: the whole object")
            elif varying := [path for path in paths if len({_values(objects, path) for objects in runs}) > 1]:
                lines.append(f"{id_}: {', '.join(varying)}")
        return lines

    def _compare_objects(self, id_: ObjectId, actual: list[Fields], fault: Fault | None) -> Iterator[Difference]:
        expected = [state.get(id_, []) for state in self._states]
        count = len(expected[0])
        if any(len(objects) != count for objects in expected):
            return
        counts = (f"- {count} at the end", f"+ {len(actual)} at the end")
        if len(actual) > count:
            yield Difference("doubled" if count else "leaked", str(id_), counts)
        elif len(actual) < count:
            if len(actual) + self._created_for_missed_state(id_, fault) < count:
                yield Difference("missing", str(id_), counts)
        elif paths := tuple(self._differing_paths(id_, expected, actual)):
            lines = tuple(line for path in paths for line in _diff_lines(id_, path, expected[0], actual))
            yield Difference("different", str(id_), lines, paths)

    def _differing_paths(self, id_: ObjectId, expected: list[list[Fields]], actual: list[Fields]) -> Iterator[str]:
        paths = [{path for fields in objects for path in fields} for objects in expected]
        unstable = paths[0].union(*paths) - paths[0].intersection(*paths)
        random_maps = {path.rpartition(".")[0] for path in unstable}
        for path in sorted(paths[0].union(*actual) - unstable):
            clean, values = [_values(objects, path) for objects in expected], _values(actual, path)
            is_masked = bool(values) and len(set(clean)) > 1
            is_random_key = not clean[0] and path.rpartition(".")[0] in random_maps
            if values in clean or is_masked or is_random_key or self._ignored.match(f"{id_.kind}:{path}"):
                continue
            yield path

    def _created_for_missed_state(self, id_: ObjectId, fault: Fault | None) -> int:
        """Count the objects that remain from a state that the controller never saw, as retained volumes do."""
        if fault is None or fault.kind is not Kind.MISSED:
            return 0
        lifetimes = self._lifetimes[0][id_]
        replaced = sum(life.created < fault.step <= life.deleted for life in lifetimes if life.deleted is not None)
        return (
            sum(fault.step <= life.created < fault.last_step for life in lifetimes if life.deleted is None) - replaced
        )

    def _by_name(self, run: Record) -> dict[ObjectId, list[Lifetime]]:
        grouped: dict[ObjectId, list[Lifetime]] = {}
        for lifetime in run.lifetimes.values():
            grouped.setdefault(self.names.of(lifetime), []).append(lifetime)
        return grouped

    def _wrong_deletions(self, run: Record, fault: Fault | None) -> Iterator[Difference]:
        """Find additional deletions of objects that should have lived on, even if they were created again.

        Workloads' pods and objects with generated names count only after a stale view: it interrupts no work that
        would have to be done again.
        """
        is_stale_view = fault is not None and fault.kind in STALE_VIEWS
        deleted_directly = {write.by_name.name for write in run.writes if write.by_name.verb == "delete"}
        for id_, lifetimes in self._by_name(run).items():
            is_routine = lifetimes[0].is_replaceable and id_.qualified_name not in deleted_directly
            if ((is_routine or "*" in id_.name) and not is_stale_view) or self._ignored.match(id_.kind):
                continue
            clean = [known.get(id_, []) for known in self._lifetimes]
            # with generated names, deleting a surplus object is right
            deletions = _deletions(lifetimes[: min(map(len, clean))] if "*" in id_.name else lifetimes)
            usual = max(len(_deletions(known)) for known in clean)
            wrong = [step for step in deletions if all(_is_alive_after(known, step) for known in clean)]
            if wrong and len(deletions) > usual:
                details = (f"- deletions: {usual}", f"+ deletions: {len(deletions)}, one of them in step {wrong[-1]}")
                yield Difference(WRONGLY_DELETED, str(id_), details)

    def _omitted_replacements(self, run: Record, fault: Fault | None) -> Iterator[Difference]:
        """Find objects that live to the end although clean runs replace them in the fault's step, as for a restart."""
        if fault is None:
            return
        for id_, lifetimes in self._by_name(run).items():
            clean = [known.get(id_, []) for known in self._lifetimes]
            if not self._ignored.match(id_.kind) and all(_is_replacement_due(known, fault) for known in clean):
                usual, kept = max(_survivors(known, fault.step) for known in clean), _survivors(lifetimes, fault.step)
                if kept > usual:
                    details = (f"- older than step {fault.step}: {usual}", f"+ older than step {fault.step}: {kept}")
                    yield Difference("not replaced", str(id_), details)

    def _learn_copies(self) -> list[list[tuple[ObjectId, str]]]:
        """Return groups of fields that hold the same random value in each clean run, as copies of a password do."""
        groups: dict[tuple[tuple[str, ...], ...], list[tuple[ObjectId, str]]] = {}
        for id_, objects in self._states[0].items():
            for path, value in objects[0].items():
                values = tuple(_values(state.get(id_, []), path) for state in self._states)
                is_token = len(value) >= _MIN_RANDOM_LENGTH and not value.replace(".", "").isdigit()
                if is_token and len(set(values)) == len(values) and not self._ignored.match(f"{id_.kind}:{path}"):
                    groups.setdefault(values, []).append((id_, path))
        return [group for group in groups.values() if len(group) > 1]

    def _diverged_copies(self, state: State) -> Iterator[Difference]:
        for group in self._copies:
            if len({frozenset(_values(state.get(id_, []), path)) for id_, path in group} - {frozenset()}) > 1:
                subject = " and ".join(sorted(f"{path} of {id_}" for id_, path in group))
                yield Difference("inconsistent", subject, ("- the same random value", "+ different values"))


def _written_objects(run: Record) -> Iterator[Lifetime]:
    names = {write.by_name.name for write in run.writes}
    for lifetime in run.lifetimes.values():
        generated = lifetime.id._replace(name=f"{lifetime.generate_name}*")
        if lifetime.id.qualified_name in names or (lifetime.generate_name and generated.qualified_name in names):
            yield lifetime


def _diff_lines(id_: ObjectId, path: str, expected: Sequence[Fields], actual: Sequence[Fields]) -> Iterator[str]:
    """Yield a field's clean and actual value, one line each. Long values are cut around their first difference."""
    sides = {"-": _values(expected, path), "+": _values(actual, path)}
    clean, faulty = (", ".join(values) for values in sides.values())
    common_length = sum(takewhile(bool, map(str.__eq__, clean, faulty, strict=False)))
    start = max(common_length - _MAX_SHOWN_LENGTH // 2, 0)
    for sign, values in sides.items():
        if not values:
            shown = "(absent)"
        elif id_.kind == "Secret" and path.startswith(("data.", "metadata.annotations.")):
            shown = "(concealed)"
        else:
            shown = ("..." if start else "") + ", ".join(values)[start : start + _MAX_SHOWN_LENGTH]
        yield f"{sign} {path}: {shown}".replace("\n", r"\n")


def _values(objects: Sequence[Fields], path: str) -> tuple[str, ...]:
    return tuple(sorted(fields[path] for fields in objects if path in fields))


def _deletions(lifetimes: Sequence[Lifetime]) -> list[int]:
    return [lifetime.deleted for lifetime in lifetimes if lifetime.deleted is not None]


def _survivors(lifetimes: Sequence[Lifetime], step: int) -> int:
    return sum(life.created < step and life.deleted is None for life in lifetimes)


def _is_replacement_due(clean: Sequence[Lifetime], fault: Fault) -> bool:
    """Whether a clean run replaces an object in the fault's step, and no later step can make that unnecessary.

    A crashed controller is back within the step. After other faults it may first act when the scenario has moved on.
    """
    newest = max((life.created for life in clean if life.deleted is None), default=-1)
    is_final = newest == fault.step or (newest > fault.step and fault.kind is Kind.CRASH)
    return is_final and fault.step in _deletions(clean)


def _is_alive_after(lifetimes: Sequence[Lifetime], step: int) -> bool:
    return any(life.created <= step and (life.deleted is None or life.deleted > step) for life in lifetimes)
