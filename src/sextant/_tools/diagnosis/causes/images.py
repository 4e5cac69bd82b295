"""An image has unfit packages, or refuses its settings."""

import posixpath
import re
from collections.abc import Iterator

from sextant._shared.foundation.formats.loglines.frames import PYTHON_TRACEBACK
from sextant._tools.diagnosis.apps import App
from sextant._tools.diagnosis.findings import Finding
from sextant._tools.diagnosis.rules.failures import Failure, explain, log_lines
from sextant._tools.diagnosis.snapshot import Snapshot
from sextant._tools.diagnosis.wording import listing, shorten

REQUIREMENTS = "requirements.txt"
_FRAME = re.compile(r'\s+File "([^"<]+)", line \d+')
_INSTALLED = re.compile(r"/(?:site|dist)-packages/(\w+)")
_STANDARD = re.compile(r"/lib/python[\d.]+/(?!(site|dist)-packages)|/bin/[\w-]+$")
_OTHER_PYTHON = (
    r"^SyntaxError: |No module named '(distutils|imp|cgi|asyncore|imghdr|audioop|zoneinfo|tomllib)'"
    r"|(module|import name \S+ from) '(collections|inspect|asyncio|time|typing|pkgutil|ssl|datetime)'"
    r"|'type' object is not subscriptable|for \|: 'type' and|generator raised StopIteration|__classcell__"
)
_OTHER_NODE = (
    r"ReferenceError: (fetch|crypto|structuredClone|ReadableStream|File|primordials) is not defined"
    r"|Cannot find module 'node:|SyntaxError: Unexpected (token '?(\?|\.'|\|\|=|with)(?!.*JSON))"
)
_LACKING = re.compile(r"cannot import name \S+ from '(\w+)[\w.]*' \((/[^)]+)|AttributeError: module '(\w+)")
_MISFIT = r"^(TypeError|AttributeError): (?!.*(None|\b(str|int|bytes|dict|list|tuple|bool)\b|positional|serializable))"
_MIN_FRAMES = 5
_PIN = "Pin versions that are known to work together, and build again."
_MESSAGES = (
    (
        r'MYSQL_USER="root"',
        "MYSQL_USER is root, a user that the image creates by itself",
        "Remove MYSQL_USER and MYSQL_PASSWORD in {file}, and set MYSQL_ROOT_PASSWORD.",
    ),
    (
        r"unknown variable 'default.authentication.plugin",
        "MySQL has had no option default-authentication-plugin since 8.4",
        "Remove the option, or name the image mysql:8.0 in {file}.",
    ),
    (
        r"ER_NOT_SUPPORTED_AUTH_MODE|caching_sha2_password.{0,20}not (be loaded|supported)|method unknown to the",
        "its MySQL client library does not know the server's authentication method",
        "Use a newer library, such as mysql2 for Node.js, or name an older server in {file}.",
    ),
    (
        r"vm\.max_map_count \[\d+\] is too low",
        "the machine's vm.max_map_count is too low for it",
        "Raise that with sysctl on the machine, or set discovery.type=single-node in {file}.",
    ),
    (
        r"DENIED Redis is running in protected mode",
        "the Redis that it calls is in protected mode, which refuses other containers",
        "Give Redis a password, or 'protected-mode no', in its configuration file or its command in {file}.",
    ),
    (
        r"Public Key Retrieval is not allowed|'cryptography' package is required for",
        "MySQL's caching_sha2_password needs TLS or the server's RSA key, and its client uses neither",
        "Add allowPublicKeyRetrieval=true to a JDBC URL, or install cryptography for PyMySQL.",
    ),
    (
        r"client password must be a (non-empty )?string",
        "its PostgreSQL client gets no password: the setting that it reads is undefined or empty",
        "Compare the variable's name in its code with environment and env_file in {file}.",
    ),
    (
        r"Can't load plugin: sqlalchemy\.dialects:postgres$",
        "its database URL begins with postgres://, which SQLAlchemy has not accepted since 1.4",
        "Write postgresql:// instead.",
    ),
    (
        r"in 18\+, these Docker images|there appears to be PostgreSQL data in",
        "PostgreSQL's image keeps its data in another folder since version 18, and finds a volume at the former one",
        "Name the earlier version in {file}, or dump the data and mount a new volume at /var/lib/postgresql.",
    ),
    (
        r"ERR_OSSL_EVP_UNSUPPORTED|digital envelope routines::(unsupported|initialization error)",
        "the image's Node.js is too new for a package such as webpack 4: OpenSSL 3 lacks its algorithm",
        "Update that package, use Node.js 16, or set NODE_OPTIONS=--openssl-legacy-provider in {file}.",
    ),
    (
        r"Error loading shared library ld-linux|libc\.musl-\S+ cannot open",
        "a package was built for another C library than the image has: Alpine's is musl, the others' glibc",
        "Install the packages in this image; neither copy nor mount them from the machine or another image.",
    ),
    (
        r'"(server|upstream)" directive is not allowed here in /etc/nginx/nginx\.conf|no "events" section',
        "nginx.conf lacks the events or http block that the main configuration needs",
        "If it is one site's configuration, put it at /etc/nginx/conf.d/default.conf.",
    ),
    (
        r'"(user|worker_processes|events|http)" directive is not allowed here in /etc/nginx/conf\.d/',
        "a whole nginx.conf is in conf.d, whose files are included inside the http block",
        "Put it at /etc/nginx/nginx.conf, or keep only its server blocks.",
    ),
    (
        r'\[emerg\].{0,60}(unknown "\w+" variable|(host not found|invalid port) in (upstream )?"[^"]*\$)',
        "its configuration has a variable that nothing has filled in: nginx does not read the environment",
        "Set it in {file}, and mount the file as /etc/nginx/templates/NAME.conf.template.",
    ),
    (
        r"EOFError: EOF when reading a line",
        "it asks a question, but its input is closed",
        "Give it an option such as --noinput, or set stdin_open and tty in {file}.",
    ),
)
"""Messages of images and libraries that have one cause, but do not name it: pattern, cause and next step."""


def check(snapshot: Snapshot) -> Iterator[Finding]:
    return explain(snapshot, _known_message, _outdated_build, _mismatch)


def unbuilt_image(image: str, folder: str) -> str:
    """Return the advice for an image that is missing beside a Dockerfile. ``dev`` gives it before it deploys."""
    return (
        f"the image {image} was not pulled, and no service builds the Dockerfile in {folder}. "
        "If that makes it, give the service a 'build'"
    )


def build_folders(app: App) -> list[str]:
    """Return where its Dockerfile may be: in a folder with its name, or in the project's if nothing else is built."""
    if not app.folder or app.is_built:
        return []
    own = posixpath.join(app.folder, str(app))
    return [own] if any(other.is_built for other in app.others) else [own, app.folder]


def requirement_files(app: App) -> list[str]:
    """Return where a built service's list of Python packages may be: in the sources that it mounts."""
    return [f"{mount.host_path}/{REQUIREMENTS}" for mount in app.mounts if mount.host_path and app.is_built]


def _known_message(app: App, failure: Failure) -> Iterator[Finding]:
    for message, cause, step in _MESSAGES:
        if failure.says(message):
            yield failure.finding(cause, step.format(file=app.file))


def _outdated_build(app: App, failure: Failure) -> Iterator[Finding]:
    missing = failure.says(r"No module named '(\w+)'")
    for path in requirement_files(app):
        file = app.snapshot.files.get(path)
        if missing and file and missing[1].lower() in file.packages:
            cause = f"{app.relative(path)} lists {missing[1]}, which it cannot import: its image may be older"
            step = f"Build it again: {app.command('up -d --build')}"
            step += "\nOtherwise see that the Dockerfile installs the list for this Python, where no mount hides it."
            yield failure.finding(cause, step)


def unbuilt_folder(app: App) -> str:
    files = app.snapshot.files
    return next((one for one in build_folders(app) if one in files and "Dockerfile" in files[one].entries), "")


def _mismatch(app: App, failure: Failure) -> Iterator[Finding]:
    """Explain packages that do not fit each other or the runtime, as the place of an exception shows."""
    if fault := _runtime(app, failure) or _packages(failure):
        yield failure.finding(f"{fault}: {shorten(failure.text)}", _PIN)


def _runtime(app: App, failure: Failure) -> str:
    if failure.says(_OTHER_PYTHON) and (package := "".join(_trace(failure)[-1:])):
        return f"the installed {package} is probably written for another version of Python than the image has"
    if failure.says(_OTHER_NODE) and any(re.search(r"/node_modules/\S+:\d+$", line) for line in log_lines(app)):
        return "an installed package is probably written for another version of Node.js than the image has"
    return ""


def _packages(failure: Failure) -> str:
    if not (trace := _trace(failure)):
        return ""
    if lacking := _LACKING.search(failure.text):
        package = lacking[1] or lacking[3]
        is_installed = _package_of(failure.app, lacking[2]) if lacking[2] else package in trace
        user = next((one for one in reversed(trace) if one != package), "") or "its code"
        return f"the installed version of {package} lacks what {user} expects of it" if is_installed else ""
    if failure.says(_MISFIT) and len(trace) >= _MIN_FRAMES and all(trace):
        return f"it fails inside {listing(reversed(trace), 3)}, perhaps because its packages' versions do not fit"
    return ""


def _trace(failure: Failure) -> list[str]:
    """Return the package of each frame above the exception, or "" for the project's code; none for Python's own."""
    frames: list[str] = []
    for line in log_lines(failure.app):
        if line == failure.text:
            return frames
        if PYTHON_TRACEBACK in line:
            frames = []
        elif (frame := _FRAME.match(line)) and not _STANDARD.search(frame[1]):
            frames.append(_package_of(failure.app, frame[1]))
    return []


def _package_of(app: App, path: str) -> str:
    """Name the package of a file in site-packages, or in a folder of PYTHONPATH from outside the project."""
    if installed := _INSTALLED.search(path):
        return installed[1]
    mount = app.mount_at(path)
    if not mount or not app.folder or mount.source.startswith("."):
        return ""
    folders = filter(None, app.variables.get("PYTHONPATH", "").split(":"))
    inner = (path.removeprefix(f"{folder}/") for folder in folders if path.startswith(f"{folder}/"))
    return next((name.partition("/")[0] for name in inner if "/" in name), "")
