"""Rewrites BuildKit's Dockerfile syntax into instructions that do the same with buildah, from Debian 12's 1.28 on.

It also gives compilers the cache mounts that their Dockerfile's author left out.
"""

import glob
import hashlib
import json
import os
import posixpath
import re
import shlex
import stat
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.images.building.archives import with_implied_folders
from sextant._shared.images.building.arguments import with_buildkits_variables
from sextant._shared.images.building.context_copy import copy_sources, copy_visible, from_root, paths_matching
from sextant._shared.images.building.dockerfile import (
    Dockerfile,
    Instruction,
    Scope,
    command_of,
    context_paths,
    paths_of,
)
from sextant._shared.images.building.dockerignore import DockerIgnore
from sextant._shared.images.building.features import LAST_WITHOUT_GIT, USE_BUILDKIT
from sextant._shared.images.building.mount_targets import KEEPS_MOUNT_TARGETS, link_option, through_link
from sextant._shared.images.building.network import host_network_refusal
from sextant._shared.images.building.references import rewrite_references
from sextant._shared.images.building.run_settings import compiler_caches, context_id
from sextant._shared.images.building.secrets import NO_SECRETS, BuildSecrets, with_variables
from sextant._shared.images.building.stage_mounts import StageMount
from sextant._shared.images.building.syntax import json_form
from sextant._shared.images.building.variables import EXPANDING, evaluate, expand, with_colon_modifiers
from sextant._shared.images.building.workdirs import Workdirs
from sextant._shared.images.errors import InvalidArgumentError

KEEPS_VOLUME_WRITES = (1, 38)
"""Older buildah may undo what ``RUN`` writes below a ``VOLUME``, so it is not told of any."""
_HAS_CACHE_MOUNTS = (1, 24)
_HAS_BUILD_CONTEXTS = (1, 27)
_HIDES_LOCK_FILES = (1, 29)
"""Older buildah keeps the lock of a cache in a file among the cached ones."""
_PORTS = re.compile(r"\d+(-\d+)?(/\w+)?")
_GIT_REPOSITORY = re.compile(r"https?://[\w.:@/~%+-]+\.git(#[\w.:/+-]+)?")
_EVALUATED = re.compile(r"""[$"'\\`]""")
_HEREDOCS = "sextant-heredocs"
_HINTS = re.compile(r"--(security=sandbox|start-interval=.*)")
"""Flags that change nothing here."""
_MOUNT_KEYS = {"dst": "target", "destination": "target", "src": "source", "readwrite": "rw", "readonly": "ro"}
_MOUNT_KEYS["size"] = "tmpfs-size"
_PACKAGE_CACHE = re.compile(r"/(var/(cache|lib)|etc)/(apt|apk|dnf|libdnf5|yum|zypp|pacman)\b|/var/cache/?$")
"""The folders of system package managers, which fail if another process uses them."""


class BuildahDialect:
    """Adapts one build of ``dockerfile``. ``bases`` has the process settings of each base image, by its name.

    Afterwards ``context`` is the folder to build from, ``options`` are further flags of ``buildah build``, and
    ``warnings`` say where this ``version`` of buildah may differ from BuildKit. ``volumes`` and ``ports`` are to
    be added to the image. ``base_has`` tells whether a base image has a path. With ``needs_copy``, buildah gets a copy
    of the context. ``is_occupied`` tells whether an earlier build has found a path before the ``RUN`` in a line.
    """

    def __init__(
        self,
        dockerfile: Dockerfile,
        context: Path,
        ignore: DockerIgnore,
        work: Path,
        bases: Mapping[str, JSONObject],
        version: tuple[int, ...] = (1, 28),
        *,
        image_ids: Mapping[str, str] | None = None,
        secrets: BuildSecrets = NO_SECRETS,
        base_has: Callable[[str, str], bool] = lambda _image, _path: False,
        needs_copy: bool = False,
        is_occupied: Callable[[int, str], bool] = lambda _line, _path: False,
        host_step_flags: Sequence[str] | None = (),
        relayed: Callable[[str], str] = str,
    ) -> None:
        self._relayed = relayed
        """Returns the URL that buildah fetches in place of one of ``ADD``."""
        self._host_step_flags = host_step_flags
        """What stands for ``RUN --network=host``; None if the build is not granted that."""
        self._is_occupied = is_occupied
        self._secrets, self._base_has = secrets, base_has
        self._needs_copy, self._needs_link = needs_copy, False
        self._sources: set[str] = set()
        self.volumes: set[str] = set(bases.get(dockerfile.base_image(), {}).get("Volumes") or ())
        self.ports: set[str] = set()
        runs = (step.line for stage in dockerfile.stages for step in stage.instructions if step.keyword == "RUN")
        self._last_run = max(runs, default=0)
        self._written = dockerfile
        self._image_ids = image_ids
        self.context = self._original = context
        self.options: list[str] = []
        self.warnings: set[str] = set()
        self._version = version
        self._ignore, self._work, self._bases, self._path = ignore, work, bases, dockerfile.path
        self._as_written: dict[str, str] = {}
        self._owner = context_id(context)
        self._has_locks = False
        self._stage_mounts: dict[tuple[int, str], StageMount] = {}
        environments = {
            name: dict(entry.partition("=")[::2] for entry in base.get("Env") or ()) for name, base in bases.items()
        }
        dockerfile = with_buildkits_variables(dockerfile, environments)
        if version >= _HAS_BUILD_CONTEXTS:
            workdirs = Workdirs(dockerfile, bases, self._exists)
            dockerfile = dockerfile.rewritten(workdirs.rewrite, environments)
            add_folders = partial(with_implied_folders, context=context, workdirs=workdirs, place=self._path)
            dockerfile = dockerfile.rewritten(add_folders, environments)
            self.options += workdirs.options(work)
        self.dockerfile = dockerfile.rewritten(self._rewrite, environments)
        if self._has_locks:  # now known, which also changes the cache mounts that come before the first lock
            self.dockerfile = dockerfile.rewritten(self._rewrite, environments)
        for _, mount in sorted(self._stage_mounts.items(), reverse=True):  # so that earlier stages keep their numbers
            mount.prepare(self.dockerfile, version)
        if self._needs_link:
            self.options.append(link_option(work))
        triggers = dockerfile.own_triggers()
        if self._needs_copy or any("--mount" in trigger for trigger in triggers):
            self.context = work / "context"
            self._as_written[str(self.context)] = str(context)
            copy_sources(context, {"."} if triggers else self._sources, self.context, ignore)

    @property
    def shows_lock_files(self) -> bool:
        return self._has_locks and self._version < _HIDES_LOCK_FILES

    def as_written(self, line: str) -> str:
        """Return a line of buildah's output without the mount options that were added."""
        for rewritten, original in self._as_written.items():
            line = line.replace(rewritten, original)
        return line

    def _rewrite(self, instruction: Instruction, scope: Scope) -> Instruction | None:
        if self._does_nothing(instruction, scope):
            return None
        if (
            instruction.keyword == "VOLUME"
            and self._version < KEEPS_VOLUME_WRITES
            and instruction.line < self._last_run
        ):
            if scope.is_in_image:
                self.volumes.update(expand(path, scope.variables) for path in paths_of(instruction))
            return None
        if instruction.keyword == "EXPOSE" and scope.is_in_image:  # buildah skips a number that it has for any protocol
            words = evaluate(instruction.arguments, scope.variables).lower().split()
            self.ports.update(word if "/" in word else f"{word}/tcp" for word in words if _PORTS.fullmatch(word))
        if instruction.keyword in ("CMD", "ENTRYPOINT") and scope.shell and instruction.arguments.strip("[ ]"):
            return replace(instruction, arguments=json.dumps(command_of(instruction, scope.shell)))
        if instruction.keyword != "RUN":
            self._sources.update(context_paths(instruction))
        flags = [flag for flag in instruction.flags if not _HINTS.fullmatch(flag)]
        flags = [flag for flag in flags if expand(flag, scope.variables) != "--chmod="]
        if instruction.keyword == "RUN":
            return self._run(instruction, self._on_builds_network(flags, scope, instruction.line), scope)
        flags = [self._without_undeclared(flag, scope) for flag in flags]
        if instruction.heredocs:
            return self._copy_of_heredocs(replace(instruction, flags=tuple(flags)), scope)
        if instruction.keyword in EXPANDING:
            text = instruction.arguments
            text = with_colon_modifiers(text, scope.variables, is_json=text.startswith("["))
            instruction = replace(instruction, arguments=text)
            flags += self._excludes_below_sources(instruction, scope)
            if instruction.keyword == "ADD":
                instruction = self._with_relayed_downloads(instruction, scope)
            instruction = self._with_cache_mark(instruction, scope)
        return replace(instruction, flags=tuple(flags))

    def _with_relayed_downloads(self, step: Instruction, scope: Scope) -> Instruction:
        """Leave an ``ADD`` no source that buildah could take for a URL other than the relay's, or a Git repository."""
        listed = json_form(step.arguments)
        words = listed or step.arguments.split()  # as buildah does, whatever is quoted
        sources = [self._source_of_add(word, scope) for word in words[:-1]]
        if sources == words[:-1]:
            return step
        arguments = json.dumps([*sources, words[-1]], ensure_ascii=False) if listed else " ".join([*sources, words[-1]])
        self._as_written |= {source: word for source, word in zip(sources, words, strict=False) if source != word}
        return replace(step, arguments=arguments)

    def _source_of_add(self, word: str, scope: Scope) -> str:
        value = evaluate(word, scope.variables)
        if self._version > LAST_WITHOUT_GIT and _GIT_REPOSITORY.fullmatch(value):
            return value
        if value.startswith(("http://", "https://")):
            return self._relayed(value)
        return f"./{word}" if _EVALUATED.search(word) else word

    def _on_builds_network(self, flags: list[str], scope: Scope, line: int) -> list[str]:
        """Replace a ``RUN``'s ``--network`` unless it is ``none``, as buildah would let it out of an isolated build."""
        kept = []
        for flag in flags:
            name, _, mode = evaluate(flag, scope.variables).partition("=")
            if name != "--network":
                kept.append(flag)
            elif mode == "none":
                kept.append("--network=none")
            elif mode == "host":
                if self._host_step_flags is None:
                    raise host_network_refusal(f"{self._path}:{line}" if line else f"a base image of {self._path}")
                kept += self._host_step_flags
            elif mode != "default":
                raise InvalidArgumentError(
                    f"{self._path}:{line}: invalid network mode {mode!r} (valid values: default, host, none)"
                )
        return kept

    def _without_undeclared(self, flag: str, scope: Scope) -> str:
        """Expand an owner or a mode in which buildah would use a build argument that the stage has not declared."""
        names = set(re.findall(r"\$\{?(\w+)", flag)) if flag.startswith(("--chown", "--chmod")) else set()
        is_undeclared = any(name in self._written.build_args for name in names.difference(scope.variables))
        return expand(flag, scope.variables) if is_undeclared else flag

    def _with_cache_mark(self, instruction: Instruction, scope: Scope) -> Instruction:
        """Make the text of a step such as ``ENV VERSION=$TAG`` change with the build arguments that it names.

        buildah finds cached steps by their text. The mark is a variable that is never set, so it expands to nothing.
        """
        declarations = " ".join(step.arguments for step, _ in scope.earlier if step.keyword == "ARG")
        declared = {word.partition("=")[0] for word in declarations.split()}
        text = instruction.arguments
        if instruction.keyword == "ARG" or declared.isdisjoint(re.findall(r"\$\{?(\w+)", text)):
            return instruction
        digest = hashlib.sha256(ascii(expand(text, scope.variables)).encode()).hexdigest()
        mark = f"${{sextant_{digest[:16]}}}"
        self._as_written[mark] = ""
        return replace(instruction, arguments=rewrite_references(text, lambda reference: mark + reference[0]))

    def _run(self, run: Instruction, flags: list[str], scope: Scope) -> Instruction:
        mounts = [one for flag in flags if flag.startswith("--mount=") for one in self._mounts(flag, scope, run.line)]
        mounts = _with_one_lock([*mounts, *compiler_caches(self._written, self._original, scope)])
        if self._version < _HAS_CACHE_MOUNTS:
            mounts = [mount for mount in mounts if mount["type"] != "cache"]
        shell = scope.shell or self._bases.get(scope.image, {}).get("Shell") or ("/bin/sh", "-c")
        adapted = with_variables(run, mounts, shell)
        if adapted is not run:
            self._as_written[adapted.arguments] = run.arguments
        if self._version < KEEPS_MOUNT_TARGETS:
            linked = through_link(mounts, lambda path: self._is_occupied(run.line, path) or self._exists(path, scope))
            self._needs_link |= linked != mounts
            mounts = linked
        flags = [*(flag for flag in flags if not flag.startswith("--mount=")), *map(_mount_flag, mounts)]
        if flags:
            self._as_written[" ".join(["RUN", *flags])] = " ".join(["RUN", *run.flags])
        return replace(adapted, flags=tuple(flags))

    def _exists(self, path: str, scope: Scope) -> bool:
        return scope.has_made(path, self._original, self._base_workdir(scope)) or self._base_has(scope.image, path)

    def _base_workdir(self, scope: Scope) -> str:
        return self._bases.get(scope.image, {}).get("WorkingDir") or "/"

    def _does_nothing(self, instruction: Instruction, scope: Scope) -> bool:
        """Whether it exposes no port, or copies only wildcards that match nothing; buildah refuses both."""
        if instruction.keyword == "EXPOSE":
            return bool(instruction.arguments) and not expand(instruction.arguments, scope.variables).strip("\"' \t")
        if instruction.keyword not in ("COPY", "ADD") or instruction.sources or instruction.heredocs:
            return False
        sources = [expand(word, scope.variables) for word in paths_of(instruction)[:-1]]
        is_plain = not any(flag.startswith("--parents") for flag in instruction.flags)  # which gives ** a meaning
        return bool(sources) and is_plain and all(map(self._is_unmatched_wildcard, sources))

    def _is_unmatched_wildcard(self, source: str) -> bool:
        if not set(source) & set("*?[") or set(source) & set(":\\$"):  # a path, a URL, or in doubt
            return False
        pattern = re.sub(r"\*+", "*", from_root(source)).replace("[^", "[!")
        matches = self._original.glob(pattern) if pattern else [self._original]
        return all(self._ignore.excludes(path) and not self._ignore.may_include_below(path) for path in matches)

    def _mounts(self, flag: str, scope: Scope, line: int) -> list[dict[str, str]]:
        """Return the mounts that stand for one flag, each with a type and an absolute target."""
        pairs = (field.strip('"').partition("=") for field in flag.removeprefix("--mount=").split(","))
        options = {_MOUNT_KEYS.get(key.lower(), key.lower()): value if has else "true" for key, has, value in pairs}
        mount = {"type": "bind"} | {key: expand(value.strip("\"'"), scope.variables) for key, value in options.items()}
        mount |= {key: mount[key].lower() for key in ("type", "sharing") if key in mount}
        if not mount.get("target", "/").startswith("/"):
            workdir = posixpath.join(self._base_workdir(scope), scope.workdir)
            mount["target"] = posixpath.normpath(posixpath.join(workdir, mount["target"]))
        if mount["type"] in ("secret", "ssh"):
            return self._secrets.for_buildah(mount, f"{self._path}:{line}")
        self._adapt_access(mount, line)
        if mount["type"] == "cache":
            self._adapt_cache(mount)
        if mount["type"] == "bind" and "from" not in mount:
            self._adapt_context_mount(mount, line)
        elif mount["type"] == "bind":
            mount["consistency"] = self._stage_fingerprint(mount["from"])
            if "rw" in mount:
                mount["from"] = self._stage_for_mount(mount, line)
        return [mount]

    def _adapt_context_mount(self, mount: dict[str, str], line: int) -> None:
        source = from_root(mount.get("source", ""))
        path = self._original / source
        if self._ignore.excludes(path) and not self._ignore.may_include_below(path):
            raise InvalidArgumentError(f"{self._path}:{line}: the mount's source {source} is excluded by .dockerignore")
        # buildah reuses a layer whatever its mounts hold, unless the instruction differs. It ignores this option.
        mount["consistency"] = self._fingerprint(source, line)
        if "rw" in mount:
            name = mount["from"] = self._copy_for_mount(mount, line)
            if path.is_file():
                self._stage_mounts[line, mount.get("target", "")] = StageMount(line, name, source, name)
        else:  # buildah would show ignored files, and follow a link that has taken the source's place
            self._sources.add(glob.escape(source))
            self._needs_copy |= bool(source) or self._ignore.has_rules or not path.stat().st_mode & stat.S_IROTH

    def _stage_for_mount(self, mount: dict[str, str], line: int) -> str:
        """Note a writable mount of a stage or an image, and return what it is to be mounted from."""
        origin = mount["from"]
        name = _mount_name(mount, line) if self._version < (1, 39) else origin
        if name != origin and self._bases.get(origin, {}).get("OnBuild"):
            raise InvalidArgumentError(f"{self._path}: this buildah cannot mount {origin} with rw, as it has ONBUILD")
        source = from_root(mount.get("source", ""))
        self._stage_mounts[line, mount.get("target", "")] = StageMount(line, origin, source, name)
        return name

    def _adapt_access(self, mount: dict[str, str], line: int) -> None:
        """Say ``ro`` for every read-only mount, and ``rw`` only for a bind mount: buildah 1.28 refuses others."""
        is_writable = mount["type"] != "bind"
        for key in [key for key in mount if key in ("ro", "rw")]:
            is_writable = (key == "rw") == (mount.pop(key).lower() not in ("false", "f", "0"))
        if is_writable and mount["type"] == "bind":
            mount["rw" if self._can_be_writable(mount, line) else "ro"] = "true"
        elif not is_writable:
            mount["ro"] = "true"

    def _can_be_writable(self, mount: dict[str, str], line: int) -> bool:
        """Whether a bind mount can keep its ``rw``. Warns where the result may not be BuildKit's.

        buildah 1.39, and some patch releases after 1.28, discard the writes in an overlay, which hides a single file.
        """
        where, source = f"{self._path}:{line}", from_root(mount.get("source", ""))
        is_file = "from" not in mount and (self._original / source).is_file()
        if is_file and self._version >= (1, 39):
            self.warnings.add(f"{where}: {source} is mounted read-only, as this buildah would mount it empty")
            return False
        return True

    def _excludes_below_sources(self, instruction: Instruction, scope: Scope) -> list[str]:
        """Return each ``--exclude`` again below each source: buildah before 1.44 matches from the context's root."""
        flags = instruction.flags
        patterns = [flag.removeprefix("--exclude=").strip("\"'") for flag in flags if flag.startswith("--exclude=")]
        if not patterns or any(flag.startswith("--parents") for flag in flags):  # then BuildKit does so too
            return []
        sources = [from_root(expand(path, scope.variables)) for path in paths_of(instruction)[:-1]]
        if not any(sources):
            return []
        # buildah would let an exception override .dockerignore, and it garbles flags beyond ASCII.
        if not all(sources) or not "".join(sources).isascii() or any(text.startswith("!") for text in patterns):
            raise InvalidArgumentError(
                f"{self._path}:{instruction.line}: buildah cannot honour --exclude for a folder if a pattern begins "
                "with '!', the folder's name is not ASCII, or '.' is copied too; " + USE_BUILDKIT
            )
        return [f"--exclude={shlex.quote(f'{source}/{pattern}')}" for source in sources for pattern in patterns]

    def _adapt_cache(self, mount: dict[str, str]) -> None:
        """Lock a cache that cannot be shared, and give it an id.

        The caches of a Dockerfile that locks any belong to its context, so that no project waits for another.
        """
        if _PACKAGE_CACHE.match(mount.get("target", "")):
            mount["sharing"] = "locked"
        self._has_locks |= mount.get("sharing", "shared") != "shared"
        if self._has_locks or mount.keys() & {"id", "uid", "gid", "mode"}:
            # The id becomes a folder's path, and only the first mount of that folder sets its owner and mode.
            name = mount.get("id") or mount.get("target", "")
            parts = [self._owner * self._has_locks, name, *map(mount.get, ("uid", "gid", "mode"))]
            mount["id"] = "-".join(filter(None, parts)).replace("..", "__")

    def _resolved(self, source: str, line: int) -> Path:
        path = (self._original / from_root(source)).resolve()
        if not path.is_relative_to(self._original):
            raise InvalidArgumentError(f"{self._path}:{line}: the mount's source {source} leads out of the context")
        return path

    def _fingerprint(self, source: str, line: int) -> str:
        """Return a hash that changes with any file below a path of the context."""
        digest = hashlib.sha256()
        for file in self._files(self._resolved(source, line)):
            status = file.lstat()
            digest.update(os.fsencode(f"{file} {status.st_mode} {status.st_size} {status.st_ctime_ns}\0"))
        return digest.hexdigest()[:16]

    def _stage_fingerprint(self, origin: str) -> str:
        """Return a hash that changes with what a stage or an image is made of."""
        parts: list[object] = [origin, self._image_ids, self._written.effective_build_args()]
        for instruction in self._written.inputs_of(origin):
            parts.append(str(instruction))
            for source in context_paths(instruction):
                parts += [self._fingerprint(path, instruction.line) for path in paths_matching(self._original, source)]
        return hashlib.sha256(ascii(parts).encode()).hexdigest()[:16]

    def _files(self, path: Path) -> Iterator[Path]:
        if path.is_dir() and not path.is_symlink():
            if not self._ignore.excludes(path) or self._ignore.may_include_below(path):
                for child in sorted(path.iterdir()) if os.access(path, os.R_OK | os.X_OK) else ():
                    yield from self._files(child)
        elif (path.is_file() or path.is_symlink()) and not self._ignore.excludes(path):
            yield path

    def _copy_for_mount(self, mount: dict[str, str], line: int) -> str:
        """Return a further context with a copy of a mount's source. BuildKit discards writes, and buildah may not."""
        name = _mount_name(mount, line)
        option = f"--build-context={name}={self._work / name}"
        if option not in self.options:
            self.options.append(option)
            relative = from_root(mount.get("source", ""))
            copy_visible(self._resolved(relative, line), self._work / name / relative, self._ignore)
        return name

    def _copy_of_heredocs(self, instruction: Instruction, scope: Scope) -> Instruction:
        """Return a ``COPY`` that takes the here-documents from files, in a further build context."""
        *markers, destination = instruction.arguments.split()
        if len(markers) != len(instruction.heredocs):
            raise InvalidArgumentError(f"{self._path}:{instruction.line}: copy here-documents and files separately")
        if (option := f"--build-context={_HEREDOCS}={self._work / _HEREDOCS}") not in self.options:
            self.options.append(option)
        names = [f"{instruction.line}/{posixpath.basename(name)}" for _, name in instruction.heredocs]
        for marker, name, (body, _) in zip(markers, names, instruction.heredocs, strict=True):
            (file := self._work / _HEREDOCS / name).parent.mkdir(parents=True, exist_ok=True)
            pieces = re.split(r"\\([$\\])", body)
            pieces[::2] = [expand(piece, scope.variables) for piece in pieces[::2]]
            file.write_text(body if marker.endswith(("'", '"')) else "".join(pieces), errors="surrogateescape")
            file.chmod(0o644)
        flags = (f"--from={_HEREDOCS}", *instruction.flags)
        return Instruction(instruction.line, "COPY", flags, " ".join([*names, destination]))


def _mount_name(mount: dict[str, str], line: int) -> str:
    return f"sextant-mount-{line}-{hashlib.sha256(os.fsencode(mount.get('target', ''))).hexdigest()[:8]}"


def _mount_flag(mount: dict[str, str]) -> str:
    """Return a mount's flag, with switches such as ``rw`` bare: newer buildah refuses a value for them."""
    is_switch = {key: value == "true" and key not in ("id", "from", "source") for key, value in mount.items()}
    return "--mount=" + ",".join(key if is_switch[key] else f"{key}={value}" for key, value in mount.items())


def _with_one_lock(mounts: list[dict[str, str]]) -> list[dict[str, str]]:
    """Lock at most one cache mount, and put it last: buildah never releases the locks of the others.

    It is the first by target of those that ask for a lock, so that steps with the same caches choose the same.
    """
    exclusive = [mount for mount in mounts if mount["type"] == "cache" and mount.pop("sharing", "shared") != "shared"]
    if not exclusive:
        return mounts
    locked = min(exclusive, key=lambda mount: mount.get("target", ""))
    return [*(mount for mount in mounts if mount is not locked), locked | {"sharing": "locked"}]
