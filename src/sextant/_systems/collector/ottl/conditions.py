"""Compiles the lists of OTTL conditions in components' configurations."""

import logging
from collections.abc import Sequence

from sextant._systems.collector.ottl.functions.standard import converters_for
from sextant._systems.collector.ottl.signature import Environment, Functions
from sextant._systems.collector.ottl.statements import ConditionSequence, ErrorMode, Parser


def read_conditions(
    context: str,
    texts: Sequence[str],
    environment: Environment,
    mode: ErrorMode,
    logger: logging.Logger,
    functions: Functions | None = None,
) -> ConditionSequence:
    """Compile the OTTL conditions ``texts`` to a sequence that is true if any of them is.

    ``context`` names the OTTL context, such as ``span``. ``mode`` says how evaluation errors are handled.
    ``functions`` replaces the context's standard converters.

    Raises:
        ParseError: some are invalid; the message lists them all.

    """
    if functions is None:
        functions = converters_for(context)
    return ConditionSequence(Parser(context, functions, environment).conditions(texts), mode, logger)
