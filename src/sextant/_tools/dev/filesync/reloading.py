"""Whether a container's program picks up changed files by itself, judged by its command line.

Shell wrappers, the project's shell scripts and the scripts of ``package.json`` are looked through. In doubt the program
is restarted, which costs time but never leaves old code running.
"""

import enum
import json
import posixpath
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from sextant._shared.images.building.variables import expand

_MAX_DEPTH = 6
_MAX_SCRIPT_BYTES = 1 << 18
_CONFIGURATION = re.compile(
    r"/etc/.*|.*/(package\.json|Caddyfile|\.env[^/]*|[^/]*\.(sh|conf|cfg|ini|toml|ya?ml|template))"
)
_WEB_ASSET = re.compile(r".*\.(html?|jinja2?|j2|css|js|map|svg|png|jpe?g|gif|ico|webp|woff2?|md)")
_ARGUMENTS = r"(?: .*)?"
_RELOADS_ANYTHING = re.compile(
    r"(vite(?! (build|preview|optimize))|next(?! (start|build|lint|export))|nodemon|node-dev|ts-node-dev|tsnd"
    r"|(node|bun|deno)(?: -\S+| run| tsx)*? --(watch|watch-path|hot)(=\S*)?|tsx watch|nest start(?: \S+)*? (--watch|-w)"
    r"|(nuxt|nuxi|astro|remix|react-router) dev|gatsby develop|(react-scripts|craco|docusaurus) start"
    r"|(ng|vue-cli-service|webpack|webpack-cli|jekyll|mkdocs) serve|webpack-dev-server|parcel(?! build)|hugo server?"
    r"|air|reflex(?: \S+)*? -s|CompileDaemon|watchexec|watchmedo auto-restart|cargo watch|dotnet watch"
    # These read the files for each request.
    r"|nginx|httpd|httpd-foreground|apache2-foreground|apache2ctl|php-fpm[\d.]*|php(?: \S+)*? -S|caddy|lighttpd"
    rf"|http-server|serve|live-server|http\.server|static-web-server){_ARGUMENTS}"
)
_RELOADS_PYTHON = re.compile(
    r"((uvicorn|gunicorn|hypercorn|granian|litestar|sanic)(?: \S+)*? --reload|fastapi dev|watchfiles"
    rf"|flask(?=.* run)(?: \S+)*? --(debug|reload)|(manage\.py|django-admin|django) runserver(_plus)?){_ARGUMENTS}"
)
_STARTS_RELOADER = re.compile(r"^ {0,4}\w+\.run\((?![^)]*use_reloader)[^)]*\b(debug|reload) ?= ?True", re.MULTILINE)
_NO_RELOAD = re.compile(r".* --no-?(reload|debug)\b.*")
_SERVERS = re.compile(
    r"(uvicorn|gunicorn|hypercorn|granian|daphne|uwsgi|waitress-serve|celery|fastapi|flask(?=.* run)|next|node|ts-node"
    rf"|tsx|bun|deno|pm2-runtime|java|puma|(?!manage\.py)\S+\.py|manage\.py runserver){_ARGUMENTS}"
)
_PREFIXES = re.compile(
    r"exec|env|cross-env|dotenv|npx|bunx|tini|dumb-init|busybox|nohup|python[\d.]*|then|else|do|\w+=.*|-.*"
)
_LAUNCHERS = {"poetry": "run", "pipenv": "run", "uv": "run", "pdm": "run", "bundle": "exec", "go": "tool"}
_PACKAGE_MANAGERS = ("npm", "yarn", "pnpm", "bun")
_SHELLS = ("sh", "bash", "ash", "dash", "zsh")


class Reloading(enum.Enum):
    """What a program picks up without a restart."""

    NOTHING = enum.auto()
    PYTHON = enum.auto()
    """Python modules, templates and static files."""
    SOURCES = enum.auto()
    """All but its configuration."""

    def needs_restart(self, path: str) -> bool:
        if self is Reloading.PYTHON:
            return not path.endswith(".py") and not _WEB_ASSET.fullmatch(path)
        return self is Reloading.NOTHING or _CONFIGURATION.fullmatch(path) is not None


def detect_reloading(
    command: Sequence[str], environment: Mapping[str, str], workdir: str, files: Mapping[str, Sequence[Path]]
) -> Reloading:
    """Judge a container's ``command``. ``files`` has those of its build context by name, for finding its scripts."""
    kinds = set(_CommandReader(environment, workdir, files).programs(list(command), _MAX_DEPTH))
    return min(kinds, key=lambda kind: kind.value, default=Reloading.NOTHING)


class _CommandReader:
    def __init__(self, environment: Mapping[str, str], workdir: str, files: Mapping[str, Sequence[Path]]) -> None:
        self._environment = dict(environment)
        self._workdir = workdir
        self._files = files

    def programs(self, words: list[str], depth: int) -> Iterator[Reloading]:
        """Yield a verdict for each server that a command may start. Other programs, such as ``sleep``, have none."""
        words = self._without_prefixes(words)
        if not words or not depth:
            return
        name = posixpath.basename(words[0])
        arguments = words[1:]
        flags = [index for index, word in enumerate(arguments[:-1]) if re.fullmatch(r"-[a-z]*c", word)]
        if name in _SHELLS:
            yield from self._script(arguments[flags[0] + 1], depth) if flags else self.programs(arguments, depth)
        elif name in _PACKAGE_MANAGERS and (script := self._package_script(arguments)):
            yield from self._script(script, depth)
        elif name in _PACKAGE_MANAGERS[:3]:  # a program from node_modules
            yield from self.programs(arguments, depth - 1)
        elif name == "concurrently":
            for argument in arguments:
                yield from self._script(re.sub(r"^(npm|yarn|pnpm):", r"\1 run ", argument), depth)
        elif name.endswith(".py") and _STARTS_RELOADER.search(self._read(words[0])):
            yield Reloading.PYTHON
        elif (verdict := self._verdict(" ".join([name, *arguments]))) is not None:
            yield verdict
        elif (script := self._read(words[0])).startswith("#!") or name.endswith(".sh") or "entrypoint" in name:
            yield from self._script(script, depth)
            # An entry point ends by running its arguments, and a script that waits runs those after "--".
            yield from self.programs(arguments[arguments.index("--") :] if "--" in arguments else arguments, depth - 1)
        elif "/" in words[0] and "/bin/" not in words[0]:  # the project's own program
            yield Reloading.NOTHING

    def _without_prefixes(self, words: list[str]) -> list[str]:
        while words:
            name = posixpath.basename(words[0])
            if words[1:2] == [_LAUNCHERS.get(name)] or name in ("gosu", "su-exec"):
                words = words[2:]
            elif re.match(r"\w+=", words[0]) or words[0] == "export":
                self._environment.update([words[0].partition("=")[::2]])
                words = words[1:]
            elif _PREFIXES.fullmatch(name) or words[0].startswith("-"):
                words = words[1:]
            else:
                break
        return words

    def _verdict(self, line: str) -> Reloading | None:
        if line.startswith("flask ") and self._environment.get("FLASK_DEBUG", "").lower() not in (
            "",
            "0",
            "false",
            "no",
        ):
            line += " --debug"
        if _RELOADS_PYTHON.fullmatch(line) and not _NO_RELOAD.fullmatch(line):
            return Reloading.PYTHON
        if _RELOADS_ANYTHING.fullmatch(line):
            return Reloading.SOURCES
        return Reloading.NOTHING if _SERVERS.fullmatch(line) else None

    def _script(self, text: str, depth: int) -> Iterator[Reloading]:
        """Judge the commands of a shell script. One that ``&&`` follows has ended before the server starts."""
        for line in text.replace("$$", "$").replace("\\\n", " ").splitlines():
            lexer = shlex.shlex(expand(line, self._environment), posix=True, punctuation_chars=";&|()")
            lexer.whitespace_split = True
            try:
                tokens = [*lexer, ";"]
            except ValueError:  # a quotation that spans lines
                continue
            words: list[str] = []
            for token in tokens:
                if not token or token.strip(";&|()"):
                    words.append(token)
                    continue
                if token != "&&" or words[:1] == ["export"]:  # noqa: S105 - the shell's token
                    yield from self.programs(words, depth - 1)
                words = []

    def _package_script(self, arguments: list[str]) -> str:
        """Return the text of the script that a package manager's ``arguments`` name, with the arguments for it."""
        words = [word for word in arguments if word not in ("run", "run-script", "--", "--silent", "-s")]
        try:
            script = json.loads(self._read("package.json"))["scripts"][words[0]]
        except ValueError, LookupError, TypeError:
            return ""
        return f"{script} {shlex.join(words[1:])}"

    def _read(self, path: str) -> str:
        """Return the text of the context's file that the container's ``path`` most likely is, or ""."""
        wanted = posixpath.normpath(posixpath.join(self._workdir, path)).split("/")[::-1]

        def likeness(file: Path) -> tuple[int, int]:
            pairs = zip(file.parts[::-1], wanted, strict=False)
            return next((count for count, (own, other) in enumerate(pairs) if own != other), 0), -len(file.parts)

        file = max(self._files.get(wanted[0], ()), key=likeness, default=None)
        if file is None or file.is_symlink() or not file.is_file() or file.stat().st_size > _MAX_SCRIPT_BYTES:
            return ""
        return file.read_text(encoding="utf-8-sig", errors="replace")
