"""The directory of programs that envtest starts, and the environment that points a Go suite at it."""

import pickle
import sys
from pathlib import Path

from sextant._shared.foundation.platform.launchers import EXECUTABLE_SUFFIX, temporary_variables
from sextant._shared.foundation.platform.processes import which
from sextant._tools.testkit.environment import command_environment, write_launcher
from sextant._tools.testkit.options import SessionOptions

ERROR_PREFIX = "error: kube-apiserver: "
"""Begins the summary of a control plane that failed."""
_PROGRAMS = {
    "etcd": "sextant._tools.testkit.envtest.etcd",
    "kube-apiserver": "sextant._tools.cli.kubeapiserver.envtest",
}


def install(directory: Path, options: SessionOptions, report: Path | None) -> dict[str, str]:
    """Write the programs and their settings into a private ``directory``, and return the suite's environment.

    ``TEST_ASSET_*`` is set too: envtest prefers it to ``KUBEBUILDER_ASSETS``, which kubebuilder's Makefile overrides.
    """
    assets, kubeconfig = directory / "assets", directory / "kubeconfig"
    for name in ("tmp", "summaries", "stores"):
        (directory / name).mkdir()
    kubeconfig.write_text("apiVersion: v1\nkind: Config\n")  # hides ~/.kube/config
    (directory / "settings").write_bytes(pickle.dumps((options, report)))
    environment = command_environment(directory, kubeconfig)
    environment.pop("USE_EXISTING_CLUSTER", None)
    for name, module in _PROGRAMS.items():
        command = [module, str(directory)]
        if sys.platform == "win32" and name == "kube-apiserver":
            command.insert(0, "sextant._tools.testkit.envtest.stand_in")
        # envtest looks for optional flags in --help before every start
        write_launcher(assets / name, *command, usage=f"The {name} of 'sextant test --envtest'.")
        environment[f"TEST_ASSET_{name.upper().replace('-', '_')}"] = str(assets / name) + EXECUTABLE_SUFFIX
    if kubectl := which("kubectl", path=environment.get("KUBEBUILDER_ASSETS")) or which("kubectl"):
        if sys.platform == "win32":  # where a link needs a privilege
            environment.setdefault("TEST_ASSET_KUBECTL", str(Path(kubectl).absolute()))
        else:
            (assets / "kubectl").symlink_to(Path(kubectl).absolute())
    return environment | {"KUBEBUILDER_ASSETS": str(assets)} | temporary_variables(directory / "tmp")


def read_settings(directory: Path) -> tuple[SessionOptions, Path | None]:
    """Return the options and the report directory that ``install`` was given."""
    options, report = pickle.loads((directory / "settings").read_bytes())  # noqa: S301 - ours, in a private directory
    return options, report


def record_warning(directory: Path, text: str) -> None:
    """Leave a warning for ``sextant test``, since envtest discards a control plane's stderr."""
    with (directory / "warnings").open("a", encoding="utf-8", errors="replace") as file:
        file.write(f"{text}\n")


def read_warnings(directory: Path) -> list[str]:
    """Return the distinct warnings of the control planes about their flags and the manifests."""
    file = directory / "warnings"
    return list(dict.fromkeys(file.read_text("utf-8").splitlines())) if file.exists() else []


def read_summaries(directory: Path) -> list[str]:
    """Return the distinct summaries of the control planes that were started."""
    return list(dict.fromkeys(file.read_text("utf-8") for file in sorted((directory / "summaries").iterdir())))
