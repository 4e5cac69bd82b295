"""The standard OTTL functions, available in every context."""

from typing import Final

from sextant._systems.collector.ottl.functions.collections import COLLECTIONS
from sextant._systems.collector.ottl.functions.conversions import CONVERSIONS, SPAN_FUNCTIONS
from sextant._systems.collector.ottl.functions.editors import EDITORS
from sextant._systems.collector.ottl.functions.grok import GROK
from sextant._systems.collector.ottl.functions.hashes import HASHES
from sextant._systems.collector.ottl.functions.parsing import PARSING
from sextant._systems.collector.ottl.functions.replace import REPLACING
from sextant._systems.collector.ottl.functions.strings import TEXTS
from sextant._systems.collector.ottl.functions.times import TIMES
from sextant._systems.collector.ottl.functions.user_agent import AGENTS
from sextant._systems.collector.ottl.functions.xml import XML
from sextant._systems.collector.ottl.signature import Functions

CONVERTERS: Final[Functions] = {
    **AGENTS,
    **COLLECTIONS,
    **CONVERSIONS,
    **GROK,
    **HASHES,
    **PARSING,
    **TEXTS,
    **TIMES,
    **XML,
}
STANDARD: Final[Functions] = {**EDITORS, **REPLACING, **CONVERTERS}


def converters_for(context: str) -> Functions:
    """Return the functions that conditions of ``context`` may use."""
    return {**CONVERTERS, **SPAN_FUNCTIONS} if context in {"span", "spanevent"} else CONVERTERS


def functions_for(context: str) -> Functions:
    """Return the functions that statements of ``context`` may use."""
    return {**STANDARD, **converters_for(context)}


_BUILT_IN: Final = functions_for("span")


def _is_extended() -> bool:
    """Whether the program has put functions of its own into the tables."""
    return functions_for("span") != _BUILT_IN
