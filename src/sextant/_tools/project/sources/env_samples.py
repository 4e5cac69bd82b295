"""Finds the sample of a ``.env`` file that a repository expects its user to copy."""

import os
import shlex
from pathlib import Path

from sextant._tools.diagnosis.env_samples import missing_env_sample


def uncopied_sample(folder: Path) -> str:
    """Return a sentence that says how to make the folder's ``.env``; "" if it has one, or no sample."""
    names = [file.name for file in folder.glob("*env*") if file.is_file() or file.name == ".env"]
    if not (sample := missing_env_sample(names)):
        return ""
    command = shlex.join(["cp", os.path.relpath(folder / sample), os.path.relpath(folder / ".env")])
    return f"there is no .env, but the sample {sample}: '{command}' makes one to fill in"
