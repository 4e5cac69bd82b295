"""The OTTL functions available in routing statements."""

from typing import Final

from sextant._systems.collector.ottl.context import Getter
from sextant._systems.collector.ottl.functions.standard import CONVERTERS, STANDARD, converters_for
from sextant._systems.collector.ottl.signature import Environment, Functions, declare_builder

FUNCTIONS: Final[Functions] = {
    **CONVERTERS,
    **{name: STANDARD[name] for name in ("delete_key", "delete_matching_keys")},
}


@declare_builder(FUNCTIONS, "route")
def build_route(_: Environment) -> Getter:
    """Build OTTL's ``route()``, a no-op. A route is taken whenever its statement's condition holds."""
    return lambda _: True


def functions_for(context: str) -> Functions:
    """Return the functions that routes of ``context`` may use."""
    return {**FUNCTIONS, **converters_for(context)}
