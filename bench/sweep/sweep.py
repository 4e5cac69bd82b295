"""Runs the probes of each dimension at its small size, and at 10 and 100 times that. Needs root and ``make peers``."""

import fnmatch
import math
from collections.abc import Iterator, Sequence
from functools import partial

from bench import Result, Scenario
from bench._machine import SCALE
from bench.sweep._dimensions import DIMENSIONS, Dimension, Probe
from bench.sweep._stage import Cost, stage

FACTORS = (1, 10, 100)
LEAST_SECONDS = 0.3
LEAST_MEGABYTES = 20.0
"""A smaller difference between two sizes is noise."""
TOLERANCE = 1.25
"""The exponent above which a cost counts as growing faster than its input. Caches and sorting add a little."""


def scenarios() -> list[Scenario]:
    summary = "how the CPU time and memory of each feature grow with its input"
    return [Scenario("growth", summary, partial(growth, ["*"]), run_rows=growth)]


def exponent(costs: Sequence[float], noise: float) -> float:
    """Return ``k`` for costs of the form ``a + b * size ** k`` at the sizes of ``FACTORS``; 0 if they do not rise."""
    small, medium, large = costs
    if large - medium < noise:
        return 0.0
    return max(0.0, math.log10((large - medium) / max(medium - small, noise)))


def fault(probe: Probe, costs: Sequence[Cost]) -> str:
    """Say how a probe's costs grow faster than its job, or return nothing."""
    seconds = [cost.cpu_seconds for cost in costs]
    if not probe.is_job_growing and seconds[-1] > 2 * seconds[0] + LEAST_SECONDS:
        return "its CPU time grows, although its job does not"
    if (power := exponent(seconds, LEAST_SECONDS)) > TOLERANCE:
        return f"its CPU time grows with the power {power:.1f}"
    if (power := exponent([cost.megabytes for cost in costs], LEAST_MEGABYTES)) > TOLERANCE:
        return f"its memory grows with the power {power:.1f}"
    return ""


def growth(patterns: Sequence[str]) -> Iterator[Result]:
    for dimension in DIMENSIONS:
        if any(fnmatch.fnmatch(dimension.name, pattern) for pattern in patterns):
            yield from _sweep(dimension)


def _sweep(dimension: Dimension) -> Iterator[Result]:
    sizes = [max(1, int(dimension.small * factor * SCALE)) for factor in FACTORS]
    by_size = [_measure(dimension, size) for size in sizes]
    for number, probe in enumerate(dimension.probes):
        if probe.is_measured:
            costs = [at_size[number] for at_size in by_size]
            seconds = ", ".join(f"{cost.cpu_seconds:.2f}" for cost in costs)
            megabytes = ", ".join(f"{cost.megabytes:.0f}" for cost in costs)
            how = f"{seconds} CPU s and {megabytes} MB at {sizes[0]}, {sizes[1]} and {sizes[2]}"
            label = f"{sizes[2]:,} {dimension.unit}: `{probe.command}`"
            name = f"sweep.{dimension.name}.{number}"
            yield Result(name, costs[-1].cpu_seconds, "CPU s", how, label=label, failure=fault(probe, costs))


def _measure(dimension: Dimension, size: int) -> list[Cost]:
    with stage(size) as one:
        dimension.write(one.folder, size)
        return [one.run(probe.command, probe.exit_codes) for probe in dimension.probes]
