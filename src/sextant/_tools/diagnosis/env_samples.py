"""Recognizes the sample of a ``.env`` file that a repository expects its user to copy."""

import fnmatch
import re
from collections.abc import Collection

_SAMPLES = ("*env*example*", "*env*sample*", "*env*template*", "*env*dist", "example.env", "sample.env")
_MARK = re.compile(r"[._-](example|sample|template|dist)")


def missing_env_sample(names: Collection[str]) -> str:
    """Return the sample among a folder's ``names``; "" if there is a ``.env``, or a copy such as ``.env.dev``."""
    samples = [name for pattern in _SAMPLES for name in sorted(fnmatch.filter(names, pattern))]
    copies = {".env", *(_MARK.sub("", name) for name in samples)}.difference(samples)
    return samples[0] if samples and copies.isdisjoint(names) else ""
