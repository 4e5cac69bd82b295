"""Reading a Dockerfile: its stages, the images that it needs, and where it copies the context's files.

This module does not execute instructions; ``dockerfile_builders`` hands that to a builder.
Upstream counterpart: BuildKit's ``frontend/dockerfile/parser``.
"""

import contextlib
import copy
import fnmatch
import glob
import json
import os
import posixpath
import re
import shlex
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import product
from pathlib import Path

from sextant._shared.foundation.files import presence
from sextant._shared.images.building.run_inputs import compiles_on_install, may_consume
from sextant._shared.images.building.syntax import (
    HEREDOC,
    WORD,
    check_size,
    escape_character,
    json_form,
    read_heredoc,
    read_text,
    with_joined_markers,
)
from sextant._shared.images.building.variables import EXPANDING, ExpansionError, check_expansion, evaluate, expand
from sextant._shared.images.errors import InvalidArgumentError
from sextant._shared.images.oci.platform import host_platform

FILE_NAMES = ("Dockerfile", "Containerfile", "dockerfile")
UNAVAILABLE = ""
"""The substitute for a named context that is no image. Only BuildKit can take one, if ``contexts`` has its place."""
_MAX_INSTRUCTIONS = 5000
_KEYWORDS = frozenset(
    "ADD ARG CMD COPY ENTRYPOINT ENV EXPOSE FROM HEALTHCHECK LABEL MAINTAINER ONBUILD RUN SHELL STOPSIGNAL USER "  # noqa: SIM905
    "VOLUME WORKDIR".split()
)
INDEX_ARGUMENTS = ("GOPROXY", "PIP_INDEX_URL")
"""The build arguments that every ``RUN`` gets, also if the Dockerfile does not declare them."""
_PREDEFINED_ARGUMENT = re.compile(r"(?i:(https?|ftp|no|all)_proxy)|BUILDKIT_\w+|SOURCE_DATE_EPOCH")
_FLAG = re.compile(r"(--\S+)\s*")
_TRIGGER_TO_MOVE = re.compile(r"(?i)ADD|ARG|ENV|SHELL|RUN\s+(--mount=\S+\s+)*--(?!mount=)")
"""An ``ONBUILD`` instruction that sets variables or may download, or a ``RUN`` with another flag than ``--mount``."""
_FROM = re.compile(r"(\S+)(?:\s+as\s+(\S+))?", re.IGNORECASE)
_TAR_ARCHIVE = re.compile(r"^(?!https?://).*\.(tar(\.\w+)?|t[gbx]z2?)$")  # ADD does not unpack a download
_SOURCE_FLAG = re.compile(r"(?:^--|^--mount=|,)from=([^,]+)")


@dataclass(frozen=True, slots=True)
class Instruction:
    """One instruction with its continuation lines joined. ``heredocs`` holds each here-document and its terminator."""

    line: int
    keyword: str
    flags: tuple[str, ...]
    arguments: str
    heredocs: tuple[tuple[str, str], ...] = ()

    @property
    def sources(self) -> list[str]:
        """The stages or images that ``COPY --from`` and ``RUN --mount`` name."""
        return [match[1] for flag in self.flags if (match := _SOURCE_FLAG.search(flag))]

    def __str__(self) -> str:
        bodies = "".join(f"\n{body}{terminator}" for body, terminator in self.heredocs)
        return " ".join([self.keyword, *self.flags, self.arguments]) + bodies


@dataclass(slots=True, eq=False)
class Stage:
    """A Dockerfile build stage: a ``FROM`` and the instructions after it. Variables in ``base`` are expanded."""

    name: str
    base: str
    flags: tuple[str, ...] = ()
    instructions: list[Instruction] = field(default_factory=list)
    line: int = 0


@dataclass(frozen=True, slots=True)
class Scope:
    """What holds where an instruction runs, as far as the Dockerfile tells."""

    image: str
    """The image that its stage descends from."""
    is_in_image: bool
    """Whether its layer becomes part of the target's image."""
    variables: Mapping[str, str]
    workdir: str = ""
    """Relative to the working directory of ``image``, unless it is absolute."""
    is_root: bool = True
    """Whether its stage stays root, and so do those that share layers with it."""
    shell: tuple[str, ...] = ()
    """The last ``SHELL``, if there was one."""
    earlier: tuple[tuple[Instruction, Scope], ...] = field(default=(), repr=False, compare=False)
    """The instructions that have run on top of ``image``."""

    def has_made(self, path: str, context: Path, image_workdir: str) -> bool:
        """Whether an earlier instruction is seen to put something at the absolute ``path``."""
        mention = re.compile(rf"(?<![\w./-]){re.escape(path)}(?![\w.-])")
        for step, scope in (*self.earlier, (Instruction(0, "", (), ""), self)):
            workdir = posixpath.normpath(posixpath.join(image_workdir, scope.workdir))
            copies = _copies(step, scope.variables, workdir, context)
            texts = [workdir, *(one.target for one in copies)]
            if step.keyword == "RUN" and not mention.search(expand(" ".join(step.flags), scope.variables)):
                texts.append(expand(str(step), scope.variables))
            if any(map(mention.search, texts)) or any(one.context and one.may_put_other("", path) for one in copies):
                return True
        return False


class Dockerfile:
    """A parsed Dockerfile, for one target stage and one set of build arguments.

    ``substitutes`` maps the names of base images to those of images that are to be used in their place. ``text``, if
    given, is the content of a Dockerfile that is not on disk, and ``path`` then only names it. ``contexts`` are the
    other named contexts: each is an absolute folder, or the URL of a Git repository or of a file.
    """

    def __init__(
        self,
        path: Path,
        build_args: Mapping[str, str] | None = None,
        target: str = "",
        substitutes: Mapping[str, str] | None = None,
        text: str = "",
        contexts: Mapping[str, str] | None = None,
    ) -> None:
        self.path, self.build_args, self.target = path, dict(build_args or {}), target
        self.contexts = dict(contexts or {})
        self.substitutes = dict.fromkeys(self.contexts, UNAVAILABLE) | dict(substitutes or {})
        self.text = text or read_text(path)
        check_size(len(self.text), path)
        lines = self.text.replace("\r\n", "\n").split("\n")
        self._escape = escape_character(lines)
        self._globals = _platform_arguments()
        self._preamble: list[Instruction] = []
        self.stages: list[Stage] = []
        for count, instruction in enumerate(_instructions(lines, self._escape, path), 1):
            if count > _MAX_INSTRUCTIONS:
                raise InvalidArgumentError(f"{path}:{instruction.line}: more than {_MAX_INSTRUCTIONS} instructions")
            with self._naming_line(instruction):
                self._add(instruction)
        if not self.stages:
            raise InvalidArgumentError(f"{path} has no FROM instruction")
        named = {stage.name: stage for stage in self.stages if stage.name}
        if target and target.lower() not in named:
            raise InvalidArgumentError(f"{path} has no stage {target!r} (valid values: {', '.join(named) or 'none'})")
        self.final_stage = named[target.lower()] if target else self.stages[-1]
        self._apply_named_contexts()
        self._check_expansions()

    @contextlib.contextmanager
    def _naming_line(self, instruction: Instruction) -> Iterator[None]:
        try:
            yield
        except ExpansionError as error:
            raise InvalidArgumentError(f"{self.path}:{instruction.line}: {error}") from error

    def _check_expansions(self) -> None:
        """Refuse variables that grow without bound, before a builder expands them."""
        results: dict[Stage | None, Mapping[str, str]] = {None: {}}
        for stage in sorted(self.needed_stages(), key=self.stages.index):
            variables = results[self._stage(stage.base, stage)]
            for step in stage.instructions:
                with self._naming_line(step):
                    if step.keyword in ("ARG", "ENV"):
                        variables = {**variables, **self.assignments(step, variables, may_be_unset=True)}
                        check_expansion(sum(map(len, variables.values())))
                    elif step.keyword in EXPANDING:
                        expand(str(step), variables)
            results[stage] = variables

    def _apply_named_contexts(self) -> None:
        """Let a named context replace the stage of its name, and an image however that name is spelled."""
        if not self.substitutes:
            return
        contexts = {_short_name(name): substitute for name, substitute in self.substitutes.items()}
        for stage in self.stages:
            if stage.name in contexts:
                stage.base, stage.instructions = stage.name, []
        for name in self._external_names():
            if _short_name(name) in contexts:
                self.substitutes[name] = contexts[_short_name(name)]

    def used_contexts(self) -> dict[str, str]:
        """Return those ``contexts`` that the target needs, by the names that the Dockerfile has for them."""
        places = {_short_name(name): place for name, place in self.contexts.items()}
        return {name: places[_short_name(name)] for name in self._external_names() if _short_name(name) in places}

    def require_contexts(self) -> None:
        """Refuse a build that needs a named context which has no place, as its name is no image's."""
        for name in self._external_names():
            if self.substitutes.get(name) == UNAVAILABLE and name not in self.used_contexts():
                raise InvalidArgumentError(
                    f"{self.path} uses the additional context {name}, which Sextant cannot supply to this build: "
                    "move its files into the build context, or build with BuildKit, as 'docker compose build' does"
                )

    def _add(self, instruction: Instruction) -> None:
        place = f"{self.path}:{instruction.line}"
        if instruction.keyword == "FROM":
            match = _FROM.fullmatch(instruction.arguments)
            if not match or not (base := expand(match[1], self._globals).strip("\"'")):
                raise InvalidArgumentError(f"{place}: expected FROM IMAGE [AS NAME], with a value for each variable")
            self.stages.append(Stage((match[2] or "").lower(), base, instruction.flags, line=instruction.line))
        elif self.stages:
            self.stages[-1].instructions.append(instruction)
        elif instruction.keyword == "ARG":
            self._preamble.append(instruction)
            self._globals |= self.assignments(instruction, self._globals, may_be_unset=True)
            check_expansion(sum(map(len, self._globals.values())))
        else:
            raise InvalidArgumentError(f"{place}: only ARG may come before the first FROM")

    def assignments(
        self, instruction: Instruction, variables: Mapping[str, str], *, may_be_unset: bool = False
    ) -> dict[str, str]:
        """Return the variables that an ``ARG`` or ``ENV`` sets, with ``variables`` expanded in their values.

        An argument that gets no value is empty or, if it ``may_be_unset``, left out.
        """
        words = [word.partition("=") for word in WORD.findall(instruction.arguments)]
        if instruction.keyword == "ENV" and words and not words[0][1]:  # the legacy form: ENV NAME VALUE
            words = [(words[0][0], "=", instruction.arguments.removeprefix(words[0][0]).strip())]
        overrides = self.build_args if instruction.keyword == "ARG" else {}
        values = {}
        size = 0
        for name, equals, word in words:
            if name in overrides:
                values[name] = overrides[name]
            elif equals:
                values[name] = evaluate(word, variables, self._escape)
                size += len(values[name])
                check_expansion(size)
            elif name in self._globals or not may_be_unset:
                values[name] = self._globals.get(name, "")
        return values

    def _stage(self, reference: str, user: Stage) -> Stage | None:
        """Find the build stage with this name or index among those that precede the stage ``user``."""
        earlier = enumerate(self.stages[: self.stages.index(user)])
        return next((stage for index, stage in earlier if reference.lower() in (stage.name, str(index))), None)

    def _references(self, stage: Stage) -> list[str]:
        sources = (source for instruction in stage.instructions for source in instruction.sources)
        return [stage.base, *(expand(source, self._globals) for source in sources)]

    def inputs_of(self, reference: str) -> list[Instruction]:
        """Return the instructions that the files of a stage depend on, each ``FROM`` too; none for an image."""
        origin = self._stage(reference, self.final_stage)
        if origin is None:
            return []
        inputs = list(self._preamble)
        for stage in self.needed_stages(origin):
            inputs += [Instruction(0, "FROM", stage.flags, stage.base), *stage.instructions]
        return inputs

    def needed_stages(self, target: Stage | None = None) -> list[Stage]:
        """Return ``target``, by default the final stage, and the stages that it is made from."""
        needed = [target or self.final_stage]
        for stage in needed:
            used = dict.fromkeys(self._stage(reference, stage) for reference in self._references(stage))
            needed.extend(other for other in used if other and other not in needed)
        return needed

    def ancestry(self, stage: Stage) -> list[Stage]:
        """Return the chain of build stages that ``stage`` is based on, ending with ``stage`` itself."""
        parent = self._stage(stage.base, stage)
        return [*self.ancestry(parent), stage] if parent else [stage]

    def images(self) -> list[str]:
        """Return the external images that the target stage needs, as written in the Dockerfile."""
        return [name for name in self._external_names() if self.substitutes.get(name) != UNAVAILABLE]

    def _external_names(self) -> list[str]:
        references = ((name, stage) for stage in self.needed_stages() for name in self._references(stage))
        return sorted({name for name, stage in references if name != "scratch" and not self._stage(name, stage)})

    def context_sources(self) -> set[str]:
        """Return what the build copies or mounts of the context, as it is written. ``ONBUILD`` may read more."""
        return {path for stage in self.needed_stages() for step in stage.instructions for path in context_paths(step)}

    def may_run(self) -> bool:
        """Whether one of its own instructions or triggers may start a process."""
        return any(step.keyword in ("RUN", "ONBUILD") for stage in self.stages for step in stage.instructions)

    def own_triggers(self) -> list[str]:
        """Return the ``ONBUILD`` instructions of its own stages that the build runs."""
        parents = filter(None, (self._stage(stage.base, stage) for stage in self.needed_stages()))
        return [step.arguments for parent in parents for step in parent.instructions if step.keyword == "ONBUILD"]

    def with_triggers(self, triggers: Mapping[str, Sequence[str]]) -> Dockerfile:
        """Return a copy whose stages begin with the ``ONBUILD`` instructions of their base images, given by name.

        If variables or a network are involved, those of the Dockerfile's own stages are moved to where they run, too.
        """
        result = Dockerfile(self.path, self.build_args, self.target, self.substitutes, self.text)
        for stage, original in zip(result.stages, self.stages, strict=True):
            if not self._stage(original.base, original):
                steps = _instructions("\n".join(triggers.get(stage.base, ())).split("\n"), "\\", Path(stage.base))
                stage.instructions[:0] = [replace(step, line=0) for step in steps]
        keywords = {step.keyword for stage in self.needed_stages() for step in stage.instructions}
        if "ARG" in keywords or any(map(_TRIGGER_TO_MOVE.match, self.own_triggers())):
            result._move_own_triggers()
        return result

    def _move_own_triggers(self) -> None:
        parents = {stage: parent for stage in self.needed_stages() if (parent := self._stage(stage.base, stage))}
        for stage, parent in parents.items():
            stage.instructions[:0] = [
                replace(step, line=trigger.line)
                for trigger in parent.instructions
                if trigger.keyword == "ONBUILD"
                for step in _instructions([trigger.arguments], self._escape, self.path)
            ]
        for parent in parents.values():
            parent.instructions = [step for step in parent.instructions if step.keyword != "ONBUILD"]

    def effective_build_args(self) -> dict[str, str]:
        """Return the build arguments that can affect the build: those that are declared, or need no declaration."""
        steps = [*self._preamble, *(step for stage in self.stages for step in stage.instructions)]
        declarations = (step.arguments for step in steps if step.keyword in ("ARG", "ONBUILD"))
        declared = {word.partition("=")[0] for text in declarations for word in WORD.findall(text)}
        declared |= {*INDEX_ARGUMENTS, *self._globals}
        arguments = self.build_args.items()
        return {name: value for name, value in arguments if name in declared or _PREDEFINED_ARGUMENT.fullmatch(name)}

    def base_image(self) -> str:
        """Return the image that the target stage descends from, as written in the Dockerfile."""
        return self.ancestry(self.final_stage)[0].base

    def expanded(self, stage: Stage) -> Iterator[Instruction]:
        """Yield the instructions of a stage and its ancestors, with the variables expanded that the file sets."""
        variables: dict[str, str] = {}
        for instruction in (step for ancestor in self.ancestry(stage) for step in ancestor.instructions):
            if instruction.keyword in ("ARG", "ENV"):
                variables |= self.assignments(instruction, variables)
            yield replace(instruction, arguments=expand(instruction.arguments, variables, keep=True))

    def exposed_port(self) -> int:
        """Return the first TCP port that the target stage exposes, or 0."""
        exposing = (step for step in self.expanded(self.final_stage) if step.keyword == "EXPOSE")
        ports = (word.strip('"').removesuffix("/tcp") for step in exposing for word in step.arguments.split())
        return next((int(port) for port in ports if port.isdecimal()), 0)

    def command(self) -> str:
        """Return the words of the target stage's ``ENTRYPOINT`` and ``CMD``."""
        last = {step.keyword: step.arguments for step in self.expanded(self.final_stage)}
        return " ".join(" ".join(json_form(one)) or one for key in ("ENTRYPOINT", "CMD") if (one := last.get(key)))

    def missing_source(self, files: Collection[str]) -> str:
        """Return a path that a ``COPY`` needs and that a context of these ``files`` lacks; "" if there is none."""
        for step in (step for stage in self.needed_stages() for step in self.expanded(stage)):
            if step.keyword == "COPY" and not step.sources and not step.heredocs:
                for source in paths_of(step)[:-1]:
                    if not set(source) & set("$*?[") and all(_below(source, name) is None for name in files):
                        return source
        return ""

    def copy(self) -> Dockerfile:
        """Return a copy whose stages can be given other instructions."""
        result = copy.copy(self)
        result.stages = [replace(stage) for stage in self.stages]
        result.final_stage = result.stages[self.stages.index(self.final_stage)]
        return result

    def rewritten(
        self,
        rewrite: Callable[[Instruction, Scope], Instruction | list[Instruction] | None],
        environments: Mapping[str, Mapping[str, str]],
    ) -> Dockerfile:
        """Return a copy in which ``rewrite`` has replaced or dropped each instruction that the target needs.

        ``environments`` has the variables of each base image, by its name.
        """
        result = self.copy()
        preamble = (rewrite(step, Scope("", is_in_image=False, variables=self._globals)) for step in self._preamble)
        result._preamble = _flattened(preamble)  # noqa: SLF001 - of this class
        for stage in self.needed_stages():
            ancestry, instructions = self.ancestry(stage), []
            related = (other for other in self.needed_stages() if self.ancestry(other)[0] is ancestry[0])
            users = {step.arguments for other in related for step in other.instructions if step.keyword == "USER"}
            image, is_in_image = ancestry[0].base, stage in self.ancestry(self.final_stage)
            scope = Scope(image, is_in_image, environments.get(image, {}), is_root=users <= {"root", "0"})
            environment = dict(scope.variables)
            for ancestor in ancestry:
                scope = replace(scope, variables={**scope.variables, **environment})  # which ends an ARG's override
                for instruction in ancestor.instructions:
                    instructions += [rewrite(instruction, scope)] if ancestor is stage else []
                    if instruction.keyword == "ENV":
                        environment |= self.assignments(instruction, scope.variables)
                    scope = self._scope_after(instruction, scope)
            result.stages[self.stages.index(stage)].instructions = _flattened(instructions)
        return result

    def insert_copy(self, origin: str, name: str, *, before: Stage) -> None:
        """Insert a stage with the files of the stage or image ``origin``. Other stages get names for their numbers."""
        for number, stage in enumerate(self.stages):
            stage.name = stage.name or f"sextant-stage-{number}"
            stage.instructions = [self._with_named_sources(step, stage) for step in stage.instructions]
        parent = self._stage(origin, before)
        if parent and any(step.keyword == "ONBUILD" for step in parent.instructions):
            raise InvalidArgumentError(f"{self.path}: this buildah cannot mount {origin} with rw, as it has ONBUILD")
        self.stages.insert(self.stages.index(before), Stage(name, parent.name if parent else origin))

    def _with_named_sources(self, instruction: Instruction, user: Stage) -> Instruction:
        def named(match: re.Match[str]) -> str:
            stage = self._stage(expand(match[1], self._globals), user)
            return match[0].removesuffix(match[1]) + stage.name if stage else match[0]

        return replace(instruction, flags=tuple(_SOURCE_FLAG.sub(named, flag) for flag in instruction.flags))

    def _scope_after(self, instruction: Instruction, scope: Scope) -> Scope:
        value = expand(instruction.arguments.strip("\"'"), scope.variables, keep=True)
        scope = replace(scope, earlier=(*scope.earlier, (instruction, replace(scope, earlier=()))))
        if instruction.keyword == "SHELL":
            return replace(scope, shell=tuple(json_form(instruction.arguments)))
        if instruction.keyword in ("ARG", "ENV"):
            assigned = self.assignments(instruction, scope.variables, may_be_unset=True)
            return replace(scope, variables={**scope.variables, **assigned})
        if instruction.keyword == "WORKDIR":
            return replace(scope, workdir=posixpath.join(scope.workdir, value))
        return scope

    def for_buildah(
        self, image_ids: Mapping[str, str], defaults: Mapping[str, str] | None = None, *, is_joined: bool = False
    ) -> str:
        """Return an equivalent Dockerfile that names images by id and avoids syntax that older buildah rejects.

        ``image_ids`` maps each image name to its id. Stages that the target does not need are emptied, ``--link`` is
        dropped, and a ``RUN`` with here-documents becomes the shell command that BuildKit would run. Build arguments
        that name a package index are declared in every stage, and ``defaults`` in those with a ``RUN``: in one
        instruction if ``is_joined``, since each step takes time.
        """
        lines, needed = [f"# escape={self._escape}", *map(str, self._preamble)], self.needed_stages()
        for stage in self.stages[: self.stages.index(self.final_stage) + 1]:
            base = stage.base if self._stage(stage.base, stage) else image_ids.get(stage.base, "scratch")
            base = base.lower() if stage in needed else "scratch"
            lines.append(" ".join(["FROM", *stage.flags, base, *(["AS", stage.name] if stage.name else [])]))
            lines += self.added_arguments(stage, defaults or {}, is_joined=is_joined)
            shell = ["/bin/sh", "-c"]
            for ancestor in self.ancestry(stage) if stage in needed else ():
                for instruction in ancestor.instructions:
                    if instruction.keyword == "SHELL":
                        shell = json_form(instruction.arguments) or shell
                    if ancestor is stage:
                        flags = tuple(self._flags_for_buildah(instruction, stage, image_ids))
                        lines.append(str(_without_heredocs(replace(instruction, flags=flags), shell)))
        return "\n".join(lines) + "\n"

    def added_arguments(self, stage: Stage, defaults: Mapping[str, str], *, is_joined: bool = False) -> list[str]:
        """Return the ``ARG`` instructions that ``for_buildah`` adds to a stage."""
        if stage not in self.needed_stages():
            return []
        lines = [f"ARG {name}" for name in INDEX_ARGUMENTS if name in self.build_args]
        if any(instruction.keyword == "RUN" for instruction in stage.instructions):
            words = [f"{name}={shlex.quote(value)}" for name, value in defaults.items()]
            lines += [f"ARG {one}" for one in ([" ".join(words)] if is_joined and words else words)]
        return lines

    def _flags_for_buildah(self, instruction: Instruction, stage: Stage, image_ids: Mapping[str, str]) -> Iterator[str]:
        for flag in instruction.flags:
            if match := _SOURCE_FLAG.search(flag):
                source = expand(match[1], self._globals)
                source = source.lower() if self._stage(source, stage) else image_ids.get(source, source)
                yield flag[: match.start(1)] + source + flag[match.end(1) :]
            elif flag.partition("=")[0] != "--link":
                yield flag

    def destinations(self, name: str, image_workdir: str, context: Path | None = None) -> list[str] | None:
        """Return the image paths to which the build context's file ``name`` is copied; empty if it is unused.

        Return None if replacing those files could differ from a rebuild: a later ``RUN`` or another stage can read the
        file, a later ``COPY`` replaces it, or its path depends on the base image. Without the ``context``, any
        source of a later ``COPY`` counts as a folder that has such a file.
        """
        ancestry = self.ancestry(self.final_stage)
        instructions = [instruction for stage in ancestry for instruction in stage.instructions]
        for stage in self.needed_stages():
            is_copied_from = any(
                self._stage(reference, user) is stage
                for user in self.needed_stages()
                for reference in self._references(user)[user in ancestry :]
            )
            feeding = (step for ancestor in self.ancestry(stage) for step in ancestor.instructions)
            if is_copied_from and any(_copied_to(step, name, {}, "/") != [] for step in feeding):
                return None
        sets_workdir = any(instruction.keyword == "WORKDIR" for instruction in instructions)
        workdir = "$unknown" if sets_workdir else image_workdir or "/"
        variables: dict[str, str] = {}
        paths: list[str] = []
        is_deleted = context is not None and not os.path.lexists(context / name)
        has_hooks = context is not None and any(compiles_on_install(context / one) for one in Path(name).parents)
        earlier: list[_Copy] = []
        for instruction in instructions:
            if instruction.keyword in ("ARG", "ENV"):
                variables |= self.assignments(instruction, variables)
            elif instruction.keyword == "WORKDIR":
                workdir = posixpath.join(workdir, expand(instruction.arguments.strip("\"'"), variables, keep=True))
            elif (copied := _copied_to(instruction, name, variables, workdir)) is None or (
                paths and not copied and _may_change(instruction, paths, has_hooks=has_hooks)
            ):
                return None
            else:
                paths += copied
                copies = _copies(instruction, variables, workdir, context)
                # a deletion uncovers the file that this one had replaced
                rivals = [*product(copies, paths if context or not copied else ()), *product(earlier, copied)]
                if any(rival.may_put_other(name, path) for rival, path in rivals):
                    return None
                earlier += [one for one in copies if is_deleted and one.context]
        return None if any("$" in path for path in paths) else paths


def _flattened(results: Iterable[Instruction | list[Instruction] | None]) -> list[Instruction]:
    return [step for result in results if result for step in (result if isinstance(result, list) else [result])]


def _short_name(image: str) -> str:
    return re.sub(r"^(docker\.io/)?(library/)?|:latest$", "", image.lower())


def find_dockerfile(directory: Path) -> Path | None:
    return next((directory / name for name in FILE_NAMES if presence.is_file(directory / name)), None)


def _platform_arguments() -> dict[str, str]:
    host = host_platform()
    parts = {"PLATFORM": f"{host.os}/{host.architecture}", "OS": host.os, "ARCH": host.architecture}
    parts["VARIANT"] = host.variant if host.architecture == "arm" else ""
    return {side + name: value for side in ("BUILD", "TARGET") for name, value in parts.items()}


def _instructions(lines: list[str], escape: str, path: Path) -> Iterator[Instruction]:
    numbered, text, start = enumerate([*lines, None], 1), "", 0
    for number, line in numbered:
        if line is not None:
            if not line.strip() or line.lstrip().startswith("#"):
                continue
            start = start if text else number
            if line.rstrip(" \t").endswith(escape):
                text += line.rstrip(" \t")[:-1]
                continue
        words, text = (text + (line or "")).split(None, 1), ""
        if not words:
            continue
        keyword, arguments, flags = words[0].upper(), "".join(words[1:]).strip(), []
        if keyword not in _KEYWORDS:
            raise InvalidArgumentError(f"{path}:{start}: unknown instruction {words[0][:40]!r}")
        while flag := _FLAG.match(arguments):
            flags.append(flag[1])
            arguments = arguments[flag.end() :]
        has_heredocs = keyword in ("RUN", "COPY", "ADD") and not json_form(arguments)
        if has_heredocs and "<<" in arguments:
            arguments = with_joined_markers(arguments, lines[number:])
        markers = filter(None, map(HEREDOC.fullmatch, WORD.findall(arguments))) if has_heredocs else ()
        heredocs = tuple(read_heredoc(marker, numbered, f"{path}:{start}") for marker in markers)
        yield Instruction(start, keyword, tuple(flags), arguments, heredocs)


def _without_heredocs(instruction: Instruction, shell: list[str]) -> Instruction:
    if instruction.keyword != "RUN" or not instruction.heredocs:
        return instruction
    script = str(replace(instruction, flags=())).removeprefix("RUN ")
    if HEREDOC.fullmatch(instruction.arguments):
        script = instruction.heredocs[0][0]
        if script.startswith("#!"):  # a program of its own, read from a descriptor so that it needs no file
            interpreter = script[2:].partition("\n")[0]
            script = f"printf %s {shlex.quote(script)} | {interpreter} /dev/fd/3 3<&0 </dev/null"
    return replace(instruction, arguments=json.dumps([*shell, script]), heredocs=())


def command_of(run: Instruction, shell: Sequence[str]) -> list[str]:
    """Return the program and arguments that a ``RUN`` starts."""
    return json_form(_without_heredocs(run, list(shell)).arguments) or [*shell, run.arguments]


def paths_of(instruction: Instruction) -> list[str]:
    return json_form(instruction.arguments) or [word.strip("\"'") for word in WORD.findall(instruction.arguments)]


def context_paths(instruction: Instruction) -> list[str]:
    """Return what an instruction copies or mounts of the context, as it is written."""
    if instruction.keyword in ("COPY", "ADD"):
        return [] if instruction.sources else paths_of(instruction)[:-1]
    mounts = [flag for flag in instruction.flags if flag.startswith("--mount=") and not _SOURCE_FLAG.search(flag)]
    binds = [mount for mount in mounts if not re.search(r"""(?i)type=["']?(cache|tmpfs|secret|ssh)""", mount)]
    return [match[1] if (match := re.search(r"[=,](?:source|src)=([^,]+)", bind)) else "." for bind in binds]


def _copied_to(instruction: Instruction, name: str, variables: Mapping[str, str], workdir: str) -> list[str] | None:
    """Return where one instruction puts the context's file ``name``; None if it may use the file in another way."""
    if instruction.keyword == "RUN":
        bound = context_paths(instruction)
        return None if any("$" in source or _below(source, name) is not None for source in bound) else []
    if instruction.keyword not in ("COPY", "ADD") or instruction.sources:
        return []
    *sources, target = [expand(word, variables, keep=True) for word in paths_of(instruction)] or [""]
    if any("$" in source for source in sources) or any(flag.startswith("--parents") for flag in instruction.flags):
        return None
    is_directory = target.endswith("/") or posixpath.basename(target) == "."
    paths = []
    for rest in (rest for source in sources if (rest := _below(source, name)) is not None):
        is_plain = all(flag.startswith(("--chown", "--link")) for flag in instruction.flags)
        may_be_unpacked = instruction.keyword == "ADD" and not rest
        if not is_plain or may_be_unpacked:
            return None
        is_workdir = posixpath.normpath(posixpath.join(workdir, target)) == posixpath.normpath(workdir)
        leaf = rest or (posixpath.basename(name) if is_directory or is_workdir else "")
        paths.append(posixpath.normpath(posixpath.join(workdir, target, leaf)))
    return paths


@dataclass(frozen=True, slots=True)
class _Copy:
    """One source of a ``COPY`` or ``ADD``. ``context`` is None if its files are unknown, as another stage's are."""

    context: Path | None
    source: str
    target: str

    def may_put_other(self, name: str, path: str) -> bool:
        """Whether it may put another file than the context's ``name`` at the image's ``path``."""
        if not path.startswith(folder := self.target.rstrip("/") + "/"):
            return False
        if self.context is None:
            return True
        rest, pattern = path.removeprefix(folder), posixpath.normpath(f"/{self.source}").lstrip("/") or "."
        for match in glob.iglob(pattern.replace("[^", "[!"), root_dir=self.context, include_hidden=True):  # noqa: PTH207 - takes any pattern
            source = self.context / match
            file = source if source.name == rest and source.is_file() else source / rest
            if file != self.context / name and os.path.lexists(file):
                return True
        return False


def _copies(instruction: Instruction, variables: Mapping[str, str], workdir: str, context: Path | None) -> list[_Copy]:
    if instruction.keyword not in ("COPY", "ADD"):
        return []
    *sources, target = [expand(word, variables, keep=True) for word in paths_of(instruction)] or [""]
    is_unknown = instruction.sources or (instruction.keyword == "ADD" and any(map(_TAR_ARCHIVE.search, sources)))
    target = posixpath.normpath(posixpath.join(workdir, target))
    return [_Copy(None if is_unknown else context, source, target) for source in sources]


def _below(source: str, name: str) -> str | None:
    """Return the path of ``name`` relative to the COPY source pattern; "" if it is the source, None if outside it."""
    patterns, parts = [part for part in source.split("/") if part not in ("", ".")], name.split("/")
    patterns = [pattern.replace("[^", "[!") for pattern in patterns]
    if len(patterns) > len(parts) or not all(map(fnmatch.fnmatchcase, parts, patterns, strict=False)):
        return None
    return "/".join(parts[len(patterns) :])


def _may_change(instruction: Instruction, paths: list[str], *, has_hooks: bool) -> bool:
    """Whether an instruction can read the files at ``paths``, or names one of them as its destination."""
    if instruction.keyword in ("COPY", "ADD"):
        return any(instruction.arguments.rstrip('"]').endswith(posixpath.basename(path)) for path in paths)
    script = " ".join(json_form(instruction.arguments)) or instruction.arguments
    return instruction.keyword == "RUN" and any(may_consume(script, path, has_hooks=has_hooks) for path in paths)
