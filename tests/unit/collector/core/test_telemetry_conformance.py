"""The kit for components over everything that is registered."""

from pathlib import Path

import pytest

from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._shared.foundation.registry import Registry
from sextant._tools.testkit.telemetry_conformance import Case, cases

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("case", cases(Registry(BUILTIN_FACTORIES)), ids=str)
async def test_a_component_does_what_all_must_do(case: Case, tmp_path: Path) -> None:
    await case.check(tmp_path)
