"""The process that enters a sandbox, as root or as any other user, and runs one tool there.

The tool is the first process of a PID namespace, so nothing that it starts outlives it.
"""

import json
import os
import re
import resource
import signal
import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Literal, NoReturn

import sextant
from sextant._cluster.confinement import sandbox

type Network = Literal["host", "none"] | Mapping[str, Any]
"""The machine's network, none at all, or the ``slirp_settings`` of a network of its own."""

PASSED_VARIABLES = re.compile(
    r"PATH|HOME|USER|LOGNAME|LANG|LC_\w+|TZ|TMPDIR|PIP_\w+|(?i:(https?|all|no)_proxy)|SSL_CERT_(FILE|DIR)"
    r"|(REQUESTS|CURL)_CA_BUNDLE|GIT_SSL_CAINFO|CC|CXX|(C|CXX|CPP|LD)FLAGS|(LD_LIBRARY|PKG_CONFIG)_PATH"
    r"|PYTHON(PATH|UNBUFFERED|USERBASE)|SOURCE_DATE_EPOCH|DIST_EXTRA_CONFIG|XDG_CONFIG_(HOME|DIRS)"
)
"""The environment variables that a tool gets: those of pip, compilers, proxies and certificate authorities."""
SANDBOX_FAILED = 125
_BOOTSTRAP = (
    "import sys; root = sys.argv.pop(1); root in sys.path or sys.path.insert(0, root); "
    f"from {__name__} import main; main()"
)
"""The caller's package comes first, since the installed one may be another version."""


def launch_command(
    argv: Sequence[str],
    grants: Iterable[sandbox.Grant] | None,
    env: Mapping[str, str],
    scratch: Path,
    *,
    network: Network = "none",
    passes_variables: bool = True,
    limits: Mapping[int, int] | None = None,
) -> list[str]:
    """Return the command that runs ``argv`` with only ``grants`` visible, and ``env`` added to the passed variables.

    With ``grants`` None, only the environment is restricted. ``scratch`` is any directory. Unless it
    ``passes_variables``, the tool has none but ``env``. ``limits`` are values by ``RLIMIT_*`` number.
    """
    mounts = (
        None
        if grants is None
        else [[str(grant.path), grant.is_writable, grant.source, grant.is_resolved] for grant in grants]
    )
    settings = {
        "mounts": mounts,
        "env": dict(env),
        "scratch": str(scratch),
        "network": network,
        "passes_variables": passes_variables,
        "limits": list((limits or {}).items()),
    }
    return [sys.executable, "-I", "-c", _BOOTSTRAP, str(Path(sextant.__path__[0]).parent), json.dumps(settings), *argv]


def main() -> NoReturn:
    """Run the command that ``launch_command`` has made, and exit with the tool's code."""
    settings, argv = json.loads(sys.argv[1]), sys.argv[2:]
    env = settings["env"]
    if settings["passes_variables"]:
        env = {name: value for name, value in os.environ.items() if PASSED_VARIABLES.fullmatch(name)} | env
    for kind, limit in settings["limits"]:
        with suppress(ValueError):  # it has a lower limit
            resource.setrlimit(kind, (limit, limit))
    for number in (signal.SIGINT, signal.SIGPIPE):
        signal.signal(number, signal.SIG_DFL)
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)  # a terminal would let it type commands
    try:
        if settings["mounts"] is not None:
            grants = [sandbox.Grant(Path(path), *rest) for path, *rest in settings["mounts"]]
            _enter(grants, Path(settings["scratch"]), settings["network"])
        os.execvpe(argv[0], argv, env)  # noqa: S606 - no shell
    except OSError as error:
        sys.stderr.write(f"{error}\n")
        sys.exit(SANDBOX_FAILED)


def _enter(grants: list[sandbox.Grant], scratch: Path, network: Network) -> None:
    """Return in a sandboxed child process. The parent waits for it, and exits."""
    is_root, home = os.geteuid() == 0, Path.home()
    if not isinstance(network, str):
        _enter_own_network(network)
    sandbox.unshare_processes()
    if network == "none":
        sandbox.unshare_network()
    if pid := os.fork():
        code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
        os._exit(code if code >= 0 else 128 - code)
    sandbox.enter_namespace(grants, scratch, writable=(home, Path("/tmp"), Path("/dev/shm")))  # noqa: S108 - its own
    sandbox.drop_privileges(["CAP_DAC_OVERRIDE"] if is_root else [])  # under sudo, the project is another user's
    sandbox.end_with_parent()


def _enter_own_network(settings: Mapping[str, Any]) -> None:
    from sextant._shared.images.building.slirp_hook import connect

    with sandbox.as_root():
        if problem := connect(os.getpid(), dict(settings), unshares=True):
            raise OSError(problem)
