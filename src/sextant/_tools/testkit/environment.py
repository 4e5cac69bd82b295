"""The environment of a test's command: it names the test cluster, and no inherited variable names another."""

import os
import re
import sys
from collections.abc import Mapping
from pathlib import Path

from sextant._shared.foundation.platform.launchers import write_executable

CONTROL_VARIABLE = "SEXTANT_TEST_CONTROL"
"""Names the directory in which the session's clusters announce their control endpoints."""

_NO_PROXY = ("NO_PROXY",) if sys.platform == "win32" else ("NO_PROXY", "no_proxy")  # there they are one variable
_OVERRIDES_KUBECONFIG = re.compile(
    r"""
      KUBERNETES_(SERVICE_.*|PORT(_.*)?|MASTER)                          # in-cluster configuration, client-go
    | KUBERNETES_(NAMESPACE|(AUTH|CERTS|IMPERSONATE|KUBECONFIG)_.*)      # fabric8
    | HELM_(KUBE.*|NAMESPACE)
    | KUBE_(CONFIG.*|CTX.*|CONTEXT|HOST|URL|USER|PASSWORD|TOKEN|PROXY_URL|TLS_.*|CLIENT_.*|CLUSTER_CA_.*)  # Terraform
    | K8S_AUTH_.*                                                        # Ansible
    | ETCDCTL_(ENDPOINTS?|DISCOVERY_SRV.*|USER|PASSWORD|AUTH_JWT_TOKEN|CACERT|CERT|KEY)  # also `sextant store`
    | SEXTANT_(STORE_ENDPOINTS|TOKEN|TEST_CONTROL|POD_NETWORK)
    """,
    re.VERBOSE,
)


def command_environment(directory: Path, kubeconfig: Path, inherited: Mapping[str, str] = os.environ) -> dict[str, str]:
    """Return a command's whole environment. Caches go to ``directory``, and this ``sextant`` is first on the PATH."""
    write_launcher(directory / "bin/sextant", "sextant")
    (directory / "control").mkdir(exist_ok=True)
    kept = {name: value for name, value in inherited.items() if not _OVERRIDES_KUBECONFIG.fullmatch(name)}
    for name in _NO_PROXY:
        hosts = inherited.get(name) or inherited.get(name.swapcase(), "")
        kept[name] = hosts if hosts == "*" else f"{hosts},127.0.0.1".lstrip(",")
    return kept | {
        "KUBECONFIG": str(kubeconfig),
        "KUBECACHEDIR": str(directory / "cache"),
        "SEXTANT_DATA_DIR": str(directory / "data"),
        "SEXTANT_TEST_TMPDIR": str(directory),
        "PATH": os.pathsep.join([str(directory / "bin"), inherited.get("PATH", os.defpath)]),
        CONTROL_VARIABLE: str(directory / "control"),
    }


def overriding_variables(environment: Mapping[str, str]) -> list[str]:
    """Return the variables that could lead a client to another cluster than that of ``KUBECONFIG``."""
    return [name for name in environment if _OVERRIDES_KUBECONFIG.fullmatch(name) and name != CONTROL_VARIABLE]


def write_launcher(path: Path, module: str, *arguments: str, usage: str = "") -> None:
    """Write an executable that runs a module with this interpreter, whatever the working directory contains.

    It answers ``--help`` with ``usage``, if that is given, without importing the module. Windows adds ``.exe``.
    """
    path.parent.mkdir(exist_ok=True)
    write_executable(path, module, arguments, usage)
