"""The ``kube-apiserver`` of ``sextant test --envtest``. It takes the session's directory and envtest's flags."""

import atexit
import gc
import logging
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import click

from sextant._tools.cli import pace_collector

_log = logging.getLogger("sextant.run")


def main(directory: Path, arguments: list[str]) -> None:
    """Run a control plane, and leave its warnings, summary or error for ``sextant test``: envtest discards ours."""
    summary = directory / "summaries" / str(os.getpid())
    summary.write_text("A control plane was killed before it could be examined.")
    from sextant._cluster.serve import SWITCH_SECONDS, run_loop
    from sextant._shared.foundation.errors import one_sentence
    from sextant._shared.foundation.terminal import escape_terminal
    from sextant._tools.cli.kubeapiserver.flags import Flags
    from sextant._tools.cli.kubeapiserver.settings import advertised_address, systems
    from sextant._tools.testkit.envtest.assets import ERROR_PREFIX, read_settings
    from sextant._tools.testkit.envtest.control_plane import serve

    try:
        flags = Flags(arguments)
        options, _ = read_settings(directory)
        with _recording_warnings(directory / "warnings"):
            if version := options.kubernetes_version:
                own = flags.given.setdefault("emulated-version", [version])[-1]
                if own.removeprefix("kube=") != version:
                    _log.warning("the suite's --emulated-version=%s overrides --kubernetes-version", own)
            if advertised_address(flags) is None:  # the test cluster publishes a simulated one
                flags.given.setdefault("endpoint-reconciler-type", ["none"])
            configs = systems(flags, with_add_ons=not options.api_only)
        sys.setswitchinterval(SWITCH_SECONDS)
        gc.freeze()  # the modules stay, so no collection needs to visit them
        run_loop(serve(directory, configs["apiserver"], configs["store"].endpoints[0], summary))
    except Exception as error:
        text = error.message if isinstance(error, click.ClickException) else one_sentence(error)
        summary.write_text(escape_terminal(ERROR_PREFIX + text), "utf-8")
        raise


@contextmanager
def _recording_warnings(file: Path) -> Iterator[None]:
    handler = logging.FileHandler(file, encoding="utf-8", errors="replace", delay=True)
    _log.addHandler(handler)
    try:
        yield
    finally:
        _log.removeHandler(handler)
        handler.close()


if __name__ == "__main__":
    pace_collector()
    atexit.register(gc.freeze)  # envtest waits for the exit, which collecting a closed cluster would delay
    main(Path(sys.argv[1]), sys.argv[2:])
