"""Signals as Docker's clients write them: ``SIGQUIT``, ``quit``, ``RTMIN+3`` or ``3``."""

import signal

from sextant._systems.containers.docker.errors import InvalidParameterError

_RTMIN, _RTMAX = 34, 64
_NUMBERS = {name.removeprefix("SIG"): int(number) for name, number in signal.Signals.__members__.items()}
_NUMBERS |= {f"RTMIN+{offset}": _RTMIN + offset for offset in range(1, 16)}
_NUMBERS |= {f"RTMAX-{offset}": _RTMAX - offset for offset in range(1, 15)}
_NUMBERS |= {str(number): number for number in range(1, _RTMAX + 1)}


def parse_signal(text: str) -> int:
    name = text.removeprefix("+").lstrip("0") if text.removeprefix("+").isdecimal() else text.upper()
    number = _NUMBERS.get(name.removeprefix("SIG"))
    if number is None:
        raise InvalidParameterError(f"invalid signal: {text}")
    return number
