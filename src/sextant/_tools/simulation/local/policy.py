"""What a pod may give a local program: data, but no code.

The program runs with the user's rights, and anyone who can create a pod can name its image. So a pod cannot choose the
executable, set the variables by which loaders and interpreters find code, or put files where they look for it.
"""

import os
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._tools.simulation.local.programs import INTERPRETER, SHELL, LocalProgram

type Warn = Callable[[str], None]

_SEARCH_PATHS = ("PATH", "LD_LIBRARY_PATH", "PYTHONPATH", "NODE_PATH", "CLASSPATH", "VIRTUAL_ENV", "JAVA_HOME")
_INHERITED_PATHS = (*_SEARCH_PATHS, "GOCOVERDIR")
_INHERITED = ("LANG", "LC_ALL", "GORACE")
_INIT = re.compile(r"tini(-static)?|dumb-init|catatonit")
_INIT_OPTIONS_WITH_VALUE = ("-p", "-e", "-r", "--rewrite")
_EXECUTABLE_PATH = re.compile(r"(\.?|/ko-app|(/.*)?/s?bin)/[\w-]+")
_LOADS_CODE = re.compile(
    r"""
      PATH | HOME | TMPDIR | SHELL | PAGER | EDITOR | VISUAL | BROWSER | XDG_.*
    | (LD|DYLD|GLIBC|GCONV|OPENSSL)_.* | LOCPATH | NLSPATH | SSLKEYLOGFILE
    | BASH.* | SHELLOPTS | IFS | PS4 | CDPATH | FPATH | ZDOTDIR
    | _*PYTHON(?!(UNBUFFERED|DONTWRITEBYTECODE|HASHSEED|FAULTHANDLER)$).* | __PYVENV_.* | VIRTUAL_ENV
    | (PYENV|UV|PIP|CONDA|COVERAGE|ASDF|MISE|PYTEST|POETRY|RBENV|NVM|BUN|DENO|YARN|ERL)_.*
    | NODE_(OPTIONS|PATH|COMPILE_CACHE) | (?i:npm_config_.*) | PERL.* | RUBY.* | GEM_.* | BUNDLE_GEMFILE
    | PHPRC | PHP_INI_.* | LUA_.* | (GNU)?MAKE(FLAGS|FILES) | (MAVEN|GRADLE)_(OPTS|ARGS) | LOADER_(PATH|MAIN)
    | _?(JAVA|JDK|JVM)_.* | CLASSPATH | (DOTNET|CORECLR|COMPlus)_.*
    | GO(FLAGS|ROOT|PATH|ENV|WORK|TOOLCHAIN|PROXY|AUTH|CACHE.*|MODCACHE) | CGO_.* | CC | CXX | (CARGO|RUSTC|RUSTUP).*
    | GIT_(SSH.*|CONFIG.*|EXEC_PATH|ASKPASS|PROXY_COMMAND|EXTERNAL_DIFF|TEMPLATE_DIR|DIR|PAGER|EDITOR) | SSH_ASKPASS
    | KUBECTL_EXTERNAL_DIFF | KUBE_EDITOR | KUBERC | DOCKER_CONFIG | HELM_(.*_HOME|REGISTRY_CONFIG)
    | KUBECONFIG | AWS_(CONFIG|SHARED_CREDENTIALS)_FILE | HELM_PLUGINS  # these files can name commands
    | .*=.*
    """,
    re.VERBOSE | re.DOTALL,
)
_ORDINARY_SETTING = re.compile(
    r"""
      \w+_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?)  # a Service's variables
    | \w+_(IMAGE(_(NAME|TAG|REPOSITORY|PULL_POLICY))?|NAMESPACE|ENABLED|TIMEOUT|LOG_LEVEL)
    | \w+_(CPU|MEM|MEMORY)_(LIMIT|REQUEST)
    | DOTNET_(ENVIRONMENT|RUNNING_IN_CONTAINER|SYSTEM_GLOBALIZATION_INVARIANT|gcServer|GCHeapHardLimit(Percent)?)
    """,
    re.VERBOSE,
)
"""Names that only begin like those above, such as JAVA_AGENT_IMAGE. Any other name with such a prefix is dropped."""
_SHARED_DIRECTORY = re.compile(r"/(etc(/ssl|/pki)?|home|mnt|opt|run|srv|tmp|var(/(cache|lib|log|run|tmp))?)?")
"""Directories in which a new name means nothing to the machine's programs, unless it matches _SEARCHED_NAME."""
_SEARCHED_NAME = re.compile(
    r"ld[.-].*|s?bin|libx?\d*|python.*|pyvenv\.cfg|perl|node_modules|package\.json|go\.(work|mod)|openssl\.cnf"
    r"|nsswitch\.conf|gitconfig|ssh|profile.*|bash.*|zsh.*|\.(?!cache$).*"
)
_DATA_TREE = re.compile(r"((/var)?/run/secrets|/tmp/k8s-[^/]+|/etc/ssl/certs|/etc/kubernetes)(/.*)?")
"""Where a volume may hide what the machine has."""


def arguments(command: Sequence[str], args: Sequence[str], warn: Warn) -> list[str]:
    """Return the arguments that a container passes. The local program replaces the executable that it names."""
    name = Path(command[0]).name if command else ""
    if _INIT.fullmatch(name):
        if inner := _command_after_init(command[1:]):
            return arguments(inner, args, warn)
        inner = _command_after_init(args)
        return arguments(inner[:1], inner[1:], warn)
    if SHELL.fullmatch(name) and any(re.fullmatch(r"-[a-z]*c[a-z]*", word) for word in (*command, *args)):
        warn("its command is a shell script, which is not run: give the arguments in --local")
        return []
    if INTERPRETER.fullmatch(name) and command[1:]:
        warn(f"the words after {name!r} in its command are not passed, only its args")
        return list(args)
    return [*command[1:], *args]


def names_executable(word: str, container: JSONMapping, program: LocalProgram) -> bool:
    """Whether the first of the ``args`` of a container without a ``command`` is its executable.

    The image's entrypoint, which decides that, is not known. So it is told by its name or its directory.
    """
    path = Path(word)
    volumes = (mount["mountPath"] for mount in container.get("volumeMounts") or ())
    if word.startswith("-") or any(map(path.is_relative_to, volumes)):
        return False
    is_launcher = _INIT.fullmatch(path.name) or SHELL.fullmatch(path.name)
    return bool(is_launcher or _EXECUTABLE_PATH.fullmatch(word) or path.name == Path(program.argv[0]).name)


def _command_after_init(words: Sequence[str]) -> Sequence[str]:
    """Return the command that an init process such as tini would start, given its arguments."""
    start = 0
    while start < len(words) and words[start].startswith("-"):
        start += 2 if words[start] in _INIT_OPTIONS_WITH_VALUE else 1
    return words[start:]


def handler_command(command: Sequence[str], container: JSONMapping, program: LocalProgram) -> list[str] | None:
    """Return what runs for the command of a probe or hook, or None if the command line names nothing for it."""
    name = Path(command[0]).name
    if name in program.commands:
        return [*program.commands[name], *command[1:]]
    own = container.get("command") or program.argv[:1]  # the image's entrypoint is not known
    if name != Path(own[0]).name or SHELL.fullmatch(name):
        return None
    if not INTERPRETER.fullmatch(name):
        return [*program.argv, *command[1:]]
    is_same_script = len(own) > 1 and list(command[1 : len(own)]) == list(own[1:])
    return [*program.argv, *command[len(own) :]] if is_same_script else None


def may_change_directory(argv: Sequence[str]) -> bool:
    """Whether a command line runs the same code in any working directory: a compiled program with only flags.

    A script, ``python -m shop`` or ``go run .`` would find its code among the files that a pod has put there.
    """
    with Path(argv[0]).open("rb") as executable:
        is_script = executable.read(2) == b"#!"
    has_operands = any(not word.startswith("-") or _is_relative_path(word.partition("=")[2]) for word in argv[1:])
    return not (is_script or has_operands or INTERPRETER.fullmatch(Path(argv[0]).name))


def _is_relative_path(word: str) -> bool:
    return os.path.lexists(word) and not Path(word).is_absolute()


def variables(wanted: Mapping[str, str], warn: Warn) -> dict[str, str]:
    """Return a container's harmless variables, and those of this process by which the program finds its code."""
    kept = {name: value for name, value in wanted.items() if not _loads_code(name)}
    if dropped := sorted(wanted.keys() - kept.keys()):
        warn(f"these variables are not passed, since they can decide what code runs: {', '.join(dropped)}")
    inherited = {name: os.environ[name] for name in _INHERITED if name in os.environ}
    paths = {name: _absolute(os.environ[name]) for name in _INHERITED_PATHS if os.environ.get(name)}
    return {"PYTHONUNBUFFERED": "1", **inherited, **kept, **paths}


def _loads_code(variable: str) -> bool:
    return bool(_LOADS_CODE.fullmatch(variable)) and not _ORDINARY_SETTING.fullmatch(variable)


def _absolute(search_path: str) -> str:
    """Return a search path that a pod's ``workingDir`` has no effect on."""
    return os.pathsep.join(str(Path(entry).absolute()) for entry in search_path.split(os.pathsep))


def mount_refusal(target: Path, program: LocalProgram) -> str:
    """Return why no volume may be mounted at ``target``, a path without symbolic links, or ""."""
    searched = _searched_directories(program)
    if any(directory.is_relative_to(target) for directory in searched):
        return "it would hide the program, its working directory or its search path"
    if tree := _DATA_TREE.fullmatch(str(target)):
        is_searched = any(directory.is_relative_to(tree[1]) for directory in searched)
        return f"the program could load code from {tree[1]}" if is_searched else ""
    missing = [path for path in (target, *target.parents) if not os.path.lexists(path)]
    if not missing:
        return "it would hide files of this machine"
    added = missing[-1]
    is_harmless = _SHARED_DIRECTORY.fullmatch(str(added.parent)) and not _SEARCHED_NAME.fullmatch(added.name)
    if not is_harmless or not searched.isdisjoint([added.parent, *missing]):
        return f"the program could load code from {added}"
    return ""


def _searched_directories(program: LocalProgram) -> set[Path]:
    """Return the working directory, the search paths, and the directories that the command line names."""
    listed = [entry for name in _SEARCH_PATHS for entry in os.environ.get(name, "").split(os.pathsep)]
    given = [word for argv in (program.argv, *program.commands.values()) for word in argv]
    words = [*given, *(part for word in given for part in re.split(r"[=:\s]", word))]
    named = [Path(word).resolve() for word in words if os.path.lexists(word)]
    directories = {path if path.is_dir() else path.parent for path in named}
    return {Path.cwd(), *directories, *(Path(entry).resolve() for entry in listed)}
