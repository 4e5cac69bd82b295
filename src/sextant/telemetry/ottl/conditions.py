"""Compiles the lists of OTTL conditions in components' configurations."""

import logging
from collections.abc import Sequence

from sextant.telemetry.ottl.functions.standard import CONVERTERS
from sextant.telemetry.ottl.signature import Environment, Functions
from sextant.telemetry.ottl.statements import ConditionSequence, ErrorMode, Parser


def read_conditions(
    context: str,
    texts: Sequence[str],
    environment: Environment,
    mode: ErrorMode,
    logger: logging.Logger,
    functions: Functions = CONVERTERS,
) -> ConditionSequence:
    """Compile conditions that are ORed together.

    Raises:
        ParseError: some are invalid; the message lists them all.

    """
    return ConditionSequence(Parser(context, functions, environment).conditions(texts), mode, logger)
