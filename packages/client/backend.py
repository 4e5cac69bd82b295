"""The build backend (PEP 517) of ``sextant-client``, which takes the modules from the repository's ``src``.

It calls the code with which ``sextant init`` assembles this wheel, so both give the same contents.
"""

import runpy
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PACKAGE = ROOT / "src/sextant"
OLDEST_PYTHON = (3, 14)


class UnsupportedOperation(Exception):  # noqa: N818 - PEP 517 names it
    """Tells the installer to build the wheel without a source archive."""


def build_wheel(wheel_directory: str, config_settings: object = None, metadata_directory: object = None) -> str:  # noqa: ARG001 - passed by name
    # pip compares the versions only after a build, which would fail on the sources' syntax
    if sys.version_info < OLDEST_PYTHON:
        sys.exit("sextant-client needs Python {}.{}, and this is {}.{}".format(*OLDEST_PYTHON, *sys.version_info))
    builder = runpy.run_path(str(PACKAGE / "_tools/dev/scaffold/client_wheel.py"))
    version = runpy.run_path(str(PACKAGE / "__init__.py"))["__version__"]
    licences = {name: (ROOT / name).read_bytes() for name in builder["LICENCE_FILES"]}
    wheel: Path = builder["write_wheel"](Path(wheel_directory), version, builder["contents"](PACKAGE), licences)
    return wheel.name


def build_sdist(sdist_directory: str, config_settings: object = None) -> str:  # noqa: ARG001 - passed by name
    raise UnsupportedOperation("sextant-client has no source archive, since its wheel holds the sources: pass --wheel")
