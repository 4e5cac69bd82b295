"""The settings of this machine's pip and apt, for tests that install packages in another root file system."""

import os
import re
import shutil
from pathlib import Path

_VARIABLES = re.compile(
    r"PIP_\w+|npm_config_registry|NODE_EXTRA_CA_CERTS|\w+_PROXY|\w+_proxy|SSL_CERT_FILE|CURL_CA_BUNDLE|REQUESTS_CA_BUNDLE"
)


def copy_client_settings(root: Path) -> dict[str, str]:
    """Copy the clients' settings, and the files that their variables name, below ``root``. Return the variables."""
    variables = {name: value for name, value in os.environ.items() if _VARIABLES.fullmatch(name)}
    files = [Path("/etc/resolv.conf"), Path("/etc/pip.conf"), *Path("/etc/apt/apt.conf.d").glob("99*")]
    for file in (*files, *(Path(value) for value in variables.values() if value.startswith("/"))):
        if file.exists():
            target = root / file.relative_to("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            if file.is_dir():
                shutil.copytree(file, target, dirs_exist_ok=True)
            else:
                target.unlink(missing_ok=True)
                shutil.copy(file, target)
    return variables
