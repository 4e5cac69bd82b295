"""What ``RUN --mount=type=secret`` and ``type=ssh`` can mount. No value reaches a command line or an image."""

import contextlib
import json
import posixpath
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from sextant._shared.foundation.files.temporary import work_directory
from sextant._shared.images.building.dockerfile import Instruction, command_of
from sextant._shared.images.errors import InvalidArgumentError

_ID = re.compile(r"(?!.*\.\.)[\w./@+-]+")  # buildah makes a path of it
_VARIABLE = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_VARIABLE_FILE = "/run/secret-variable."
_KEYS = frozenset({"type", "id", "source", "target", "env", "required", "uid", "gid", "mode", "ro", "rw"})
_REMEDIES = {
    "secret": "--secret or a Compose file's build.secrets gives one",
    "ssh": "--ssh or a Compose file's build.ssh gives one",
}


@dataclass(frozen=True, slots=True)
class BuildSecrets:
    """By their ids, the ``values`` of secrets, and for ``ssh`` an agent's socket or comma-separated key files."""

    values: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    ssh: Mapping[str, str] = field(default_factory=dict)

    def __hash__(self) -> int:
        return hash((frozenset(self.values.items()), frozenset(self.ssh.items())))

    def options(self, work: Path) -> list[str]:
        """Write the values into the private folder ``work``, and return the flags, which all builders share."""
        for name in (*self.values, *self.ssh):
            if not _ID.fullmatch(name):
                raise InvalidArgumentError(f"{name!r} cannot be the id of a build secret: use letters, digits and ._-")
        options = [f"--ssh={name}={paths}" for name, paths in self.ssh.items()]
        for number, (name, value) in enumerate(self.values.items()):
            file = work / f"secret-{number}"
            file.touch(0o600)
            file.write_bytes(value)
            options.append(f"--secret=id={name},src={file}")
        return options

    def for_buildah(self, mount: Mapping[str, str], place: str) -> list[dict[str, str]]:
        """Return the mounts that do what a secret or SSH mount does in BuildKit; none if it is optional and absent.

        buildah knows no ``env``, so such a secret is mounted as a file, which ``with_variables`` reads.
        """
        kind = mount["type"]
        if unknown := sorted(mount.keys() - _KEYS):
            raise InvalidArgumentError(f"{place}: unexpected key {unknown[0]!r} in a {kind} mount")
        implied = "default" if kind == "ssh" else posixpath.basename(mount.get("target", ""))
        name = mount.get("source") or mount.get("id") or implied
        if not name:
            raise InvalidArgumentError(f"{place}: a secret mount needs an id or a target")
        if name not in (self.ssh if kind == "ssh" else self.values):
            if mount.get("required", "false").lower() not in ("false", "f", "0"):
                raise InvalidArgumentError(f"{place}: the {kind} mount {name} is required: {_REMEDIES[kind]}")
            return []
        identity = {"type": kind, "id": name}
        given = {key: mount[key] for key in ("target", "uid", "gid", "mode") if key in mount}
        if kind == "ssh":
            return [identity | {"mode": "0600"} | given]
        as_file = identity | {"target": f"/run/secrets/{posixpath.basename(name)}"} | given
        if "env" not in mount:
            return [as_file]
        if not _VARIABLE.fullmatch(mount["env"]):
            raise InvalidArgumentError(f"{place}: env={mount['env']} is not the name of a shell variable")
        as_variable = identity | {"target": _VARIABLE_FILE + mount["env"], "mode": "0444"}
        return [as_file, as_variable] if "target" in mount else [as_variable]


NO_SECRETS = BuildSecrets()


def with_variables(run: Instruction, mounts: Sequence[Mapping[str, str]], shell: Sequence[str]) -> Instruction:
    """Return a ``RUN`` that first exports those of its secrets that are meant as variables."""
    script = ""
    for target in (mount.get("target", "") for mount in mounts):
        if target.startswith(_VARIABLE_FILE):
            name = target.removeprefix(_VARIABLE_FILE)
            script += f'{name}=$(cat {target} && echo .) && export {name}="${{{name}%.}}" && '  # keeps a last newline
    if not script:
        return run
    command = ["/bin/sh", "-c", script + 'exec "$@"', "sh", *command_of(run, shell)]
    return replace(run, arguments=json.dumps(command), heredocs=())


@contextlib.contextmanager
def short_path(directory: Path) -> Iterator[Path]:
    """Yield a link to ``directory`` under which the path of a builder's SSH socket fits into a socket address."""
    with work_directory(Path("/tmp")) as parent:  # noqa: S108 - a new private folder; $TMPDIR may be too long itself
        link = Path(parent, "tmp")
        link.symlink_to(directory.absolute())
        yield link
