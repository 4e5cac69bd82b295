"""Edits a Dockerfile's text for BuildKit. Each instruction stays in its line, so messages have the user's numbers."""

import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path

from sextant._shared.images.building.dockerfile import INDEX_ARGUMENTS, Dockerfile, Instruction, Scope
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.building.run_settings import RUN_BUNDLE, compiler_caches, machine_settings
from sextant._shared.images.building.syntax import without_standard_front_end
from sextant._shared.images.building.tool_settings import MOUNT_POINT
from sextant._shared.images.building.yarn_settings import YARN_FILE
from sextant._shared.images.local import LocalImage

_PROXY_VARIABLES = ("HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY", "NO_PROXY")
_RUN = re.compile(r"^\s*RUN", re.IGNORECASE)


class Adaptation:
    """The ``text`` that BuildKit builds in place of ``dockerfile``, whose base images by name are ``bases``."""

    def __init__(
        self,
        dockerfile: Dockerfile,
        context: Path,
        ignore: DockerIgnore,
        bases: Mapping[str, LocalImage],
        *,
        with_logins: bool,
    ) -> None:
        self._dockerfile = dockerfile
        self._context = context
        self._lines = without_standard_front_end(dockerfile.text.replace("\r\n", "\n").split("\n"))
        self.variables: dict[str, str] = {}
        self.files: dict[str, bytes] = {}
        """This machine's settings, by their paths in a step."""
        self.secrets: dict[str, bytes] = {}
        """The secrets that the added mounts name, by their IDs."""
        self.added_flags: set[str] = set()
        self.images: dict[str, LocalImage] = {}
        """The base images, by the names of their contexts."""
        if _may_run(dockerfile, bases.values()):
            self._read_settings(ignore, with_logins=with_logins)
        self._name_images(bases)
        environments = {name: _environment_of(image) for name, image in bases.items()}
        dockerfile.rewritten(self._add_mounts, environments)

    @property
    def text(self) -> str:
        return "\n".join(self._lines)

    def _read_settings(self, ignore: DockerIgnore, *, with_logins: bool) -> None:
        settings, bundle = machine_settings(self._dockerfile, self._context, ignore, with_logins=with_logins)
        self.variables = settings.variables
        self.files = {f"{MOUNT_POINT}/{name}": content for name, content in settings.files.items()}
        if YARN_FILE in settings.files:
            self.files[f"/{YARN_FILE}"] = settings.files[YARN_FILE]
        if bundle:
            self.files[RUN_BUNDLE] = bundle.read_bytes()
        arguments = self._dockerfile.build_args
        given = {name.upper() for name in arguments}
        for proxy in (name for name in _PROXY_VARIABLES if name not in given):
            self.variables |= {name: os.environ[name] for name in (proxy, proxy.lower()) if os.environ.get(name)}
        self.variables |= {name: arguments[name] for name in INDEX_ARGUMENTS if name in arguments}

    def _name_images(self, bases: Mapping[str, LocalImage]) -> None:
        """Choose the names of the contexts. One with a stage's name would replace it, as in ``FROM nginx AS nginx``."""
        stages = self._dockerfile.stages
        taken = {stage.name for stage in stages if stage.name not in self._dockerfile.substitutes}
        for name, image in bases.items():
            if context_name(name) not in taken:
                self.images[context_name(name)] = image
                continue
            pinned = f"{context_name(name)}@{image.top.digest}"
            self.images[pinned] = image
            for stage in stages:
                if stage.base == name and self._dockerfile.ancestry(stage) == [stage]:
                    self._replace_base(stage.line - 1, pinned)

    def _replace_base(self, index: int, image: str) -> None:
        pattern = r"(?i)^(\s*FROM\s+(?:--\S+\s+)*)(?!--)[^\s\\`]+"
        self._lines[index] = re.sub(pattern, rf"\g<1>{image}", self._lines[index])

    def _add_mounts(self, step: Instruction, scope: Scope) -> Instruction:
        """Give a ``RUN`` the settings. A variable of the Dockerfile or its base image wins over the machine's."""
        if step.keyword != "RUN":
            return step
        mounts = list(compiler_caches(self._dockerfile, self._context, scope))
        for path, content in self.files.items():
            mounts.append(self._secret(f"sextant-file{path}", content) | {"target": path, "mode": "0444"})
        for name, value in self.variables.items():
            if not _is_set(name, scope):
                mounts.append(self._secret(f"sextant-variable/{name}", os.fsencode(value)) | {"env": name})
        flags = "".join(" --mount=" + ",".join(f"{key}={value}" for key, value in mount.items()) for mount in mounts)
        self.added_flags.add(flags)
        self._lines[step.line - 1] = _RUN.sub(lambda keyword: keyword[0] + flags, self._lines[step.line - 1])
        return step

    def _secret(self, name: str, value: bytes) -> dict[str, str]:
        self.secrets[name] = value
        return {"type": "secret", "id": name}


def context_name(image: str) -> str:
    """Return the name of the context that BuildKit takes in place of an image: its familiar name."""
    return re.sub(r"^((index\.)?docker\.io/)?(library/(?!.*/))?|:latest$", "", image)


def _may_run(dockerfile: Dockerfile, bases: Iterable[LocalImage]) -> bool:
    """Whether a build may start a process, by a step of its own or by a base image's trigger."""
    return dockerfile.may_run() or any(image.config().process.get("OnBuild") for image in bases)


def _is_set(name: str, scope: Scope) -> bool:
    """Whether the Dockerfile gives a variable a value. ``ARG NAME`` and ``ENV NAME=$NAME`` may leave it empty."""
    is_argument = any(step.keyword == "ARG" and name in step.arguments.split() for step, _ in scope.earlier)
    return bool(scope.variables.get(name)) or (name in scope.variables and not is_argument)


def _environment_of(image: LocalImage) -> dict[str, str]:
    return dict(entry.partition("=")[::2] for entry in image.config().process.get("Env") or ())
