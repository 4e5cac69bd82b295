"""The refusals that follow from the declarations of flags."""

from dataclasses import dataclass
from typing import Annotated

import pytest

from sextant._compose.errors import RefusalError
from sextant._compose.flags import Flag, refuse_excluded_flags, refuse_flags_that_need_a_file


@dataclass(frozen=True)
class Options:
    only_ids: Annotated[bool, Flag("-q --quiet")] = True
    only_names: Annotated[bool, Flag("--names", excludes="only_ids", needs_file=True)] = True


def test_a_refusal_names_the_flags_and_not_their_fields():
    with pytest.raises(RefusalError, match=r"^--names and --quiet are incompatible"):
        refuse_excluded_flags(Options())
    with pytest.raises(RefusalError, match=r"^--names needs a Compose file"):
        refuse_flags_that_need_a_file(Options())
