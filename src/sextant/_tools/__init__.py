"""The command line, and the tools that stand on the systems: ``dev``, ``compose``, ``test``, ``plan`` and ``why``."""

import os

from sextant import __version__


def refuse_mixed_versions(site_packages: str) -> None:
    """Raise ImportError if another version of ``sextant-client`` has overwritten the modules that it shares with us.

    ``__version__`` is that of the distribution that was installed last. It is checked here, since the small one has no
    tools, and before any shared module is imported.
    """
    installed = os.listdir(site_packages)  # noqa: PTH208 - pathlib is slow to import
    whole = [name.removesuffix(".dist-info") for name in installed if name.startswith("sextant_cloud-")]
    has_client = any(name.startswith("sextant_client-") for name in installed)
    if has_client and whole and f"sextant_cloud-{__version__}" not in whole:
        raise ImportError(
            f"sextant-client {__version__} has overwritten modules of {whole[0]} in {site_packages}: "
            "install the same version of both, or install the whole package again"
        )


refuse_mixed_versions(os.path.dirname(os.path.dirname(__path__[0])))  # noqa: PTH120
