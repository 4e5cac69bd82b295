"""The fallback for users' components that declare no paths: they keep the access that their settings' names suggest."""

import re

from sextant._cluster.confinement.declarations import UNDECLARED_SECTION, UNUSED, Declaration
from sextant._shared.foundation.path_access import PathAccess

_ROTATION = ("rotation", "group_by")
_CONVENTIONS = {
    r"(.*\.)?(metrics_path|\w*url_path|(\w*labels|params|headers|attributes)\..*)": UNUSED,
    r"(.*\.)?directory": Declaration(PathAccess.WRITE_DIRECTORY),
    r"(.*\.)?(\w+_log_file|\w*output_paths|save_to_file|results)": Declaration(PathAccess.WRITE_FILE),
    r"exporters\.file\b[^.]*\.path": Declaration(PathAccess.WRITE_FILE, directory_if=_ROTATION),
    r"exporters\.[^.]+\.path": Declaration(PathAccess.READ, directory_if=_ROTATION),
    r"(.*\.)?(kubeconfig|kubeconfig_file|kube_config_path)": Declaration(PathAccess.KUBECONFIG),
    r"(.*\.)?(scrape_config_files|config_file)": Declaration(PathAccess.READ, UNDECLARED_SECTION),
    r"patch": Declaration(PathAccess.PYTHON_CLASS),
    r"(.*\.)?((\w+_)?(files?|paths?|dir)|filename|include|patch|htpasswd|image_policy|mesh_config|model_repository"
    r"|tls_(certificate|key|client_ca)|certificate-authority|client-certificate|client-key|tokenFile)": Declaration(
        PathAccess.READ
    ),
}


def guessed_declaration(key: str) -> Declaration:
    """Return the declaration that the name of the dotted setting ``key`` suggests."""
    return next((guess for pattern, guess in _CONVENTIONS.items() if re.fullmatch(pattern, key)), UNUSED)
