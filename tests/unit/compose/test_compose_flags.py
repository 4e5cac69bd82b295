"""The records in which Compose's commands declare their flags."""

import dataclasses
from typing import Annotated

import pytest

from sextant._tools.cli.compose.parsing import Verb
from sextant._tools.cli.compose.syntax import compose
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.flags import Flag, declaration_of, refuse_excluded_flags


def test_a_refusal_names_the_flags_and_not_their_fields():
    @dataclasses.dataclass
    class Options:
        only_names: Annotated[bool, Flag("-n --names", excludes="is_quiet")] = True
        is_quiet: Annotated[bool, Flag("-q --quiet")] = True

    with pytest.raises(RefusalError, match=r"^--names and --quiet are incompatible$"):
        refuse_excluded_flags(Options())


def test_what_a_flag_excludes_is_another_flag_of_a_command_that_has_it():
    wanted, found = set(), set()
    for verb in compose.commands.values():
        fields = dataclasses.fields(verb._load().options) if isinstance(verb, Verb) else ()
        flags = {one.name: declaration_of(one) for one in fields if isinstance(declaration_of(one), Flag)}
        pairs = {(name, other) for name, flag in flags.items() for other in flag.excludes.split()}
        wanted |= pairs
        found |= {pair for pair in pairs if pair[1] in flags}
    assert ("detach", "watch") in found
    assert wanted - found == set()
