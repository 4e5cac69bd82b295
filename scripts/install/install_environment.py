#!/usr/bin/env python3
"""Install this checkout, editable and with the locked versions, into a virtual environment.

Usage: scripts/install/install_environment.py FOLDER EXTRA

uv installs several times as fast as pip, but reads none of pip's settings, so they are translated for it. pip installs
instead if a setting has no translation, if uv cannot be had or fails, or with SEXTANT_INSTALLER=pip.
This runs before anything is installed, so it uses only the standard library.
"""

import ast
import os
import shutil
import subprocess
import sys
import sysconfig
import venv
from collections.abc import Mapping
from importlib.util import find_spec
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LOCK = "requirements.lock"
OWN_UV = ROOT / "build" / "uv"
PIP_SECTIONS = ("global", "install", ":env:")
"""Those that apply to `pip install`. A later one wins."""
VALUE_SETTINGS = {
    "index-url": ("UV_INDEX_URL",),
    "cert": ("SSL_CERT_FILE",),
    "client-cert": ("SSL_CLIENT_CERT",),
    "proxy": ("HTTPS_PROXY", "HTTP_PROXY"),
    "retries": ("UV_HTTP_RETRIES",),
    "timeout": ("UV_HTTP_TIMEOUT",),
    "default-timeout": ("UV_HTTP_TIMEOUT",),
}
LIST_SETTINGS = {
    "extra-index-url": ("UV_EXTRA_INDEX_URL", " "),
    "trusted-host": ("UV_INSECURE_HOST", " "),
    "find-links": ("UV_FIND_LINKS", ","),
}
"""pip's name to uv's variable and its separator."""
IRRELEVANT_SETTINGS = {
    *("break-system-packages", "cache-dir", "compile", "disable-pip-version-check", "no-cache-dir", "no-color"),
    *("no-input", "no-warn-script-location", "prefer-binary", "progress-bar", "quiet", "require-virtualenv"),
    *("root-user-action", "user", "verbose", "config-file"),
}
"""These decide neither what is installed nor where it comes from."""


class UvUnusableError(Exception):
    """pip has to do the installation."""


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def bundled_pip() -> list[str]:
    """Return the wheel that `python -m venv` would install, if this Python has one."""
    folder = sysconfig.get_config_var("WHEEL_PKG_DIR") or Path(sysconfig.get_path("stdlib"), "ensurepip/_bundled")
    return sorted(map(str, Path(folder).glob("pip-*.whl")))[-1:]


def pip_command() -> list[str]:
    if find_spec("pip"):
        return [sys.executable, "-m", "pip"]
    if wheels := bundled_pip():
        return [sys.executable, f"{wheels[0]}/pip"]
    sys.exit(f"{sys.executable} has no pip: install its package of pip, or name another Python, as in make PY=PATH")


def pip_settings(python: Path) -> dict[str, str]:
    """Return what pip's files and variables set for an installation. That Python's environment may have a pip.conf."""
    variables = os.environ | {"PIP_QUIET": "0", "PIP_VERBOSE": "0"}  # the listing is a log message
    command = [*pip_command(), "--python", str(python), "config", "list"]
    listing = subprocess.check_output(command, env=variables, text=True)
    settings = {}
    for section in PIP_SECTIONS:
        for line in listing.splitlines():
            key, _, quoted = line.partition("=")
            if key.startswith(f"{section}.") and (value := ast.literal_eval(quoted)):
                settings[key.removeprefix(f"{section}.")] = value
    return settings


def uv_variables(settings: Mapping[str, str], inherited: Mapping[str, str]) -> dict[str, str]:
    """Return the environment in which uv uses pip's indexes and certificates. The user's variables for uv win."""
    translated = {"UV_SYSTEM_CERTS": "1"}  # pip trusts the system's certificates
    # pip looks for a version in all its indexes. If only uv has several, its guard against dependency confusion stays.
    if "extra-index-url" in settings:
        translated["UV_INDEX_STRATEGY"] = "unsafe-best-match"
    if bundle := inherited.get("REQUESTS_CA_BUNDLE") or inherited.get("CURL_CA_BUNDLE"):
        translated["SSL_CERT_FILE"] = bundle
    for name, value in settings.items():
        if name in VALUE_SETTINGS:
            translated |= dict.fromkeys(VALUE_SETTINGS[name], os.path.expanduser(value))  # noqa: PTH111 - or a URL
        elif name in LIST_SETTINGS:
            variable, separator = LIST_SETTINGS[name]
            entries = [entry for entry in value.split() if name != "find-links" or is_location(entry)]
            if entries:
                translated[variable] = separator.join(entries)
        elif name not in IRRELEVANT_SETTINGS:
            raise UvUnusableError(f"uv would ignore pip's setting {name}")
    for_uv = {name: value for name, value in inherited.items() if name.startswith("UV_")}
    return {**inherited, **translated, **for_uv}


def is_location(link: str) -> bool:
    """Whether this is a URL or a path that exists. pip passes over other links, and uv fails."""
    return "://" in link or Path(link).expanduser().exists()


def run_pip(python: Path, *arguments: str) -> int:
    command = [*pip_command(), "--python", str(python), "install", "--no-user", "--no-compile", "-c", LOCK]
    return subprocess.call([*command, "--disable-pip-version-check", *arguments], stdout=sys.stderr)


def find_uv(python: Path) -> str:
    if program := shutil.which("uv") or shutil.which("uv", path=OWN_UV / "bin"):
        return program
    say("fetching uv")
    if run_pip(python, "--quiet", "--only-binary=uv", "--upgrade", "--target", str(OWN_UV), "uv"):
        raise UvUnusableError("uv could not be installed")
    return str(OWN_UV / "bin" / "uv")


def run_uv(python: Path, *arguments: str) -> None:
    variables = uv_variables(pip_settings(python), os.environ)
    command = [find_uv(python), "pip", "install", "--python", str(python), "-c", LOCK, "-b", LOCK]
    if subprocess.call([*command, *arguments], env=variables):
        raise UvUnusableError("uv has failed")


def install(python: Path, requirements: list[str]) -> None:
    installer = os.environ.get("SEXTANT_INSTALLER") or "uv"
    if installer not in ("uv", "pip"):
        sys.exit(f"SEXTANT_INSTALLER must be uv or pip, not {installer!r}")
    if installer == "uv":
        try:
            run_uv(python, "--reinstall-package", "sextant-cloud", *requirements)  # its build hook must run
        except UvUnusableError as cause:
            say(f"installing with pip, which takes longer, because {cause}")
        else:
            return
    if code := run_pip(python, *requirements):
        sys.exit(code)


def make_source_path_ascii(folder: Path) -> None:
    """Python reads .pth files in the locale's encoding, so a path with other letters becomes a relative one."""
    for file in folder.glob("lib/*/site-packages/*sextant*.pth"):
        if not file.read_bytes().isascii():
            file.unlink()  # it may be a hard link into uv's cache
            file.write_text(f"{os.path.relpath(ROOT / 'src', file.parent.resolve())}\n")


def create_environment(folder: Path) -> None:
    """Make or renew an environment. One of another Python keeps its libraries, which a running cluster needs."""
    programs = [*folder.glob("bin/python*"), *folder.glob("bin/pip*")]
    if not programs or (folder / "bin" / f"python3.{sys.version_info.minor}").exists():
        venv.create(folder, symlinks=True)
        return
    for program in programs:  # venv would keep them
        program.unlink()
    # After a rollback, the sandboxes of 0.4.0 would not find a Python that is behind a link.
    subprocess.run([Path(sys.executable).resolve(), "-m", "venv", "--without-pip", folder], check=True)


def main(folder: Path, extra: str) -> None:
    os.chdir(ROOT)
    os.environ["SEXTANT_NATIVE"] = "0"
    say(f"installing Sextant with the extra {extra} into {os.path.relpath(folder)}")
    create_environment(folder)
    requirements = ["-e", f".[{extra}]"]
    if not (folder / "bin" / "pip").exists():
        requirements += bundled_pip()
    # Sextant's byte code is compiled while the installer waits for the network.
    with subprocess.Popen([sys.executable, "-m", "compileall", "-q", "src"]):
        install(folder / "bin" / "python", requirements)
    make_source_path_ascii(folder)


if __name__ == "__main__":
    if sys.version_info < (3, 14):
        sys.exit(f"Sextant needs Python 3.14 or later, and {sys.executable} is older: name one, as in make PY=PATH")
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(Path(sys.argv[1]).absolute(), sys.argv[2])
