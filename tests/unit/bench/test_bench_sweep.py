"""The sweep leaves out no command without a reason, and tells faster growth from linear growth."""

import re

import click
import pytest

from bench.sweep._dimensions import DIMENSIONS, UNSWEPT, Probe, steady
from bench.sweep._stage import Cost
from bench.sweep.sweep import fault
from sextant._tools.cli.main import cli


def commands(group, words=()):
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        if command.hidden:
            continue
        if isinstance(command, click.Group) and command.list_commands(context):
            yield from commands(command, (*words, name))
        else:
            yield " ".join((*words, name))


@pytest.mark.slow
def test_every_command_has_a_probe_or_a_reason():
    probes = "\n".join(probe.command for dimension in DIMENSIONS for probe in dimension.probes) + "\nsextant up"
    excused = tuple(f"{name} " for names in UNSWEPT.values() for name in names)
    listed = list(commands(cli))
    unswept = [name for name in listed if not re.search(rf"sextant {name}\b", probes)]
    assert [name for name in unswept if not f"{name} ".startswith(excused)] == []
    assert [name for name in excused if not any(f"{one} ".startswith(name) for one in unswept)] == []


@pytest.mark.parametrize(
    ("probe", "seconds", "megabytes", "expected"),
    [
        (Probe("linear"), (1.1, 2, 11), (50, 80, 380), ""),
        (Probe("noise"), (0.5, 0.4, 0.6), (50, 49, 60), ""),
        (Probe("square"), (1, 2, 101), (50, 50, 50), "its CPU time grows with the power 2.0"),
        (Probe("square"), (1, 1, 1), (50, 80, 3080), "its memory grows with the power 2.0"),
        (steady("one object"), (0.5, 0.6, 1.5), (50, 50, 50), "its CPU time grows, although its job does not"),
    ],
)
def test_growth_is_judged_without_the_fixed_cost(probe, seconds, megabytes, expected):
    assert fault(probe, list(map(Cost, seconds, megabytes, strict=True))) == expected
