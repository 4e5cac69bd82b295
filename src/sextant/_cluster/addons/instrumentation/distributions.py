"""The auto-instrumentation distributions: the image that each language gets, and the variable that activates it."""

import hashlib
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

ANNOTATION_PREFIX = "instrumentation.opentelemetry.io/"
_LAYOUT_VERSION = b"1"
"""Part of each image's tag. Raise it when ``image.py`` arranges the same downloads differently."""


def package_file(path: str) -> bytes:
    return (Path(__file__).parent / path).read_bytes()


@dataclass(frozen=True)
class Distribution:
    """OpenTelemetry's SDK and instrumentations for a language, which is named as in the operator's annotations.

    ``template`` makes the value of ``variable`` from the container's ``own`` and the ``mount`` path. ``loaders`` are
    pairs of a path in the image and a file of this package.
    """

    language: str
    title: str
    variable: str
    template: str
    loaders: tuple[tuple[str, str], ...] = ()

    @property
    def annotation(self) -> str:
        return f"{ANNOTATION_PREFIX}inject-{self.language}"

    @property
    def volume(self) -> str:
        return f"opentelemetry-auto-instrumentation-{self.language}"

    @property
    def repository(self) -> str:
        return f"sextant.local/opentelemetry/autoinstrumentation-{self.language}"

    @property
    def lock(self) -> str:
        """The pinned packages with their hashes, one in a line."""
        return package_file(f"assets/{self.language}.lock").decode()

    @cached_property
    def image(self) -> str:
        """The image's name. Its tag changes with its content."""
        parts = [_LAYOUT_VERSION, self.lock.encode(), *(package_file(source) for _, source in self.loaders)]
        return f"{self.repository}:{hashlib.sha256(b''.join(parts)).hexdigest()[:12]}"

    def mount_path(self, container: str) -> str:
        suffix = f"-{container}" if self.language == "java" else ""
        return f"/otel-auto-instrumentation-{self.language}{suffix}"


PYTHON = Distribution(
    "python",
    "Python",
    "PYTHONPATH",
    "{mount}/startup:{own}",
    (("startup/sitecustomize.py", "assets/sitecustomize.py.in"), ("startup/_otel_loader.py", "python_loader.py")),
)
NODEJS = Distribution(
    "nodejs",
    "Node.js",
    "NODE_OPTIONS",
    "{own} --require {mount}/autoinstrumentation.js",
    (("autoinstrumentation.js", "assets/autoinstrumentation.cjs"),),
)
JAVA = Distribution("java", "Java", "JAVA_TOOL_OPTIONS", "{own} -javaagent:{mount}/javaagent.jar")
DISTRIBUTIONS = (JAVA, NODEJS, PYTHON)
