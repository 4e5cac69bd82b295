"""Which native code runs here: whether the hot modules are compiled, and which instructions the processor lacks."""

import platform
from importlib.util import find_spec
from pathlib import Path

LIBRARY = "sextant__mypyc"
"""The shared library of all compiled modules; it exists only in a compiled installation."""
PCODEC_INSTRUCTIONS = ("avx2", "bmi1", "bmi2")
"""The x86-64 extensions without which importing the ``pcodec`` wheel kills a process."""


def code_form() -> str:
    return "pure Python" if find_spec(LIBRARY) is None else "compiled"


def missing_instructions(cpuinfo: Path = Path("/proc/cpuinfo")) -> list[str]:
    """Return those of ``PCODEC_INSTRUCTIONS`` that this processor is known to lack."""
    if platform.machine() != "x86_64" or not cpuinfo.exists():
        return []
    with cpuinfo.open() as lines:
        flags = next((line.split() for line in lines if line.startswith("flags")), PCODEC_INSTRUCTIONS)
    return [name for name in PCODEC_INSTRUCTIONS if name not in flags]
