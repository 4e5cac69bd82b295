"""The fault plan: the faults worth injecting, derived from clean runs, and their descriptions."""

from collections.abc import Iterator, Sequence
from itertools import zip_longest

from sextant._tools.explore.faults import STALE_VIEWS, Fault, Kind, WriteKey
from sextant._tools.explore.records import Record, Step, Write

_WORKLOADS = frozenset({"pods", "deployments.apps", "statefulsets.apps", "daemonsets.apps", "jobs.batch"})
"""Resources whose objects pass through states of their own after a write."""


def plan_faults(clean: Sequence[Record]) -> list[Fault]:
    """Return the faults to inject. Kinds alternate, so that a short budget samples all of them."""
    first = clean[0]
    faults: list[Fault] = []
    for write, key in _common_writes(clean):
        kinds = [Kind.CRASH, Kind.LOST_REPLY, Kind.THROTTLE]
        is_deletion = key.verb.startswith("delete")
        if write.is_conditional:
            kinds.append(Kind.CONFLICT)
        if is_deletion or key.resource in _WORKLOADS:
            kinds.append(Kind.MISSED)
        faults += [Fault(kind, write.step, write.step, key) for kind in kinds]
        if Kind.MISSED in kinds:
            faults.append(Fault(Kind.MISSED, write.step, _end_of_gap(first.steps, write.step), key))
        if is_deletion and (recreated := _recreation(first, write)):
            faults.append(Fault(Kind.STALE, write.step, recreated, key))
    faults += _step_faults(first.steps)
    possible = [kind for kind in Kind if kind not in STALE_VIEWS or first.accepts_stale_reads]
    by_kind = [[fault for fault in dict.fromkeys(faults) if fault.kind is kind] for kind in possible]
    return [fault for row in zip_longest(*by_kind) for fault in row if fault]


def _common_writes(clean: Sequence[Record]) -> Iterator[tuple[Write, WriteKey]]:
    """Yield the writes that every clean run made: by name, or by order where names vary."""
    keys = [{(write.step, key) for write in run.writes for key in (write.by_name, write.by_order)} for run in clean]
    common = set.intersection(*keys)
    for write in clean[0].writes:
        if key := next((key for key in (write.by_name, write.by_order) if (write.step, key) in common), None):
            yield write, key


def _recreation(run: Record, deletion: Write) -> int | None:
    """Return the step in which a deleted object's name is used again. A stale view may repeat the deletion then."""
    later = (
        lifetime.created
        for lifetime in run.lifetimes.values()
        if lifetime.id.qualified_name == deletion.by_name.name and lifetime.created >= deletion.step
    )
    return min(later, default=None)


def _superseding_step(steps: Sequence[Step], step: int) -> int | None:
    """Return the next step that writes the same object."""
    return next((later for later in range(step + 1, len(steps)) if steps[later].target == steps[step].target), None)


def _end_of_gap(steps: Sequence[Step], step: int) -> int:
    """Return the step until which watches must stay broken to hide the outcome of ``step``."""
    return _superseding_step(steps, step) or min(step + 1, len(steps) - 1)


def _step_faults(steps: Sequence[Step]) -> Iterator[Fault]:
    last = len(steps) - 1
    for step in range(1, last + 1):
        yield Fault(Kind.MISSED, step, _end_of_gap(steps, step))
        yield Fault(Kind.MISSED, step, step)
        yield Fault(Kind.STALE, step, _superseding_step(steps, step) or last)
        yield Fault(Kind.STALE, step, last)
        if superseding := _superseding_step(steps, step):
            yield Fault(Kind.SKEWED, step, superseding)


def describe(fault: Fault, steps: Sequence[Step]) -> str:
    """Return a fault in plain words."""

    def step(number: int) -> str:
        return f"step {number}" + (f" ({steps[number].verb} {steps[number].target})" if number < len(steps) else "")

    moment = step(fault.step)
    if key := fault.write:
        nth = f" no. {key.nth}" if key.nth > 1 or not key.name else ""
        moment = f"its {key.verb}{nth} of {f'{key.resource} {key.name}'.strip()} in {moment}"
    end = "that step" if fault.last_step == fault.step else step(fault.last_step)
    return {
        Kind.CRASH: f"The controller is killed right after {moment}, and restarts.",
        Kind.LOST_REPLY: f"The controller gets 504 Timeout for {moment}, although the write was committed.",
        Kind.CONFLICT: f"The controller gets a conflict for {moment}, because another client wrote first.",
        Kind.THROTTLE: f"The controller gets 429 Too Many Requests for {moment}.",
        Kind.MISSED: f"The controller's watches break at {moment}. It lists again after {end}, and so misses "
        "the states in between.",
        Kind.STALE: f"The controller restarts after {step(fault.last_step)}, and a lagging API server first shows it "
        f"the cluster as it was at {moment}.",
        Kind.SKEWED: f"The controller restarts after {step(fault.last_step)}. Its caches are current, but for one: a "
        f"lagging API server first shows it the objects of that kind as they were at {moment}.",
    }[fault.kind]
