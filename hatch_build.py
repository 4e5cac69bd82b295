"""Build hook that adds the web pages' libraries, and compiles the hot modules, listed in pyproject.toml, with mypyc.

The libraries are fetched by scripts/package/fetch_web_libraries.py, unless they are there, as in the source archive.
The build fails without them. SEXTANT_WEB_LIBRARIES=0 leaves them out, for an installation whose pages nobody opens.

Without a C compiler, or if compilation fails, the wheel is pure Python and one line says so. SEXTANT_NATIVE=0 never
compiles; SEXTANT_NATIVE=1 makes a failure an error. Both wheels contain the sources, and Python prefers the compiled
form of a module. Object files are kept by the hash of their inputs, in ``build`` or in the folder SEXTANT_NATIVE_CACHE,
so a rebuild compiles only what has changed.

The compiled form is tested only on Linux. Other systems get the pure one, unless SEXTANT_NATIVE=1 insists.
"""

import hashlib
import io
import os
import re
import runpy
import shlex
import shutil
import subprocess
import sys
import sysconfig
from concurrent.futures import Future, ThreadPoolExecutor, as_completed
from contextlib import redirect_stdout, suppress
from importlib import metadata
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.metadata.plugin.interface import MetadataHookInterface

MYPY_FLAGS = ["--config-file=", "--follow-imports=silent", "--ignore-missing-imports"]
"""Users build with the newest mypy and dependencies. What those find in uncompiled modules must not stop a build."""
UNUSED_SECONDS = 7 * 24 * 3600
"""An object file is deleted if it was last used this long before the newest one."""
MODULES_PER_UNIT = 6
"""The C compiler reads a megabyte of headers for each translation unit, so modules share one."""
QUICKER_GCC = ["-pipe", "-Wno-all", "-ftrack-macro-expansion=0", "--param=ggc-min-heapsize=262144"]
"""These shorten GCC's work, and leave its output as it is."""
GCC_OPTIMIZATIONS = [
    "-fvisibility=hidden",
    "-fno-code-hoisting",
    "-fno-gcse",
    "-fno-inline-functions",
    "-fno-ipa-icf",
    "-fno-schedule-insns2",
    "-fno-tree-pre",
    "-fno-tree-vectorize",
]
"""Modules call each other directly. The passes take a quarter of GCC's time, on code that mostly calls CPython."""
NOT_FOR_COMPILING = ("click", "cryptography", "dnspython", "lxml", "numpy", "pcodec", "pyjwt", "pynacl", "uvloop")
"""Dependencies that take long to install and to type-check, and whose types mypyc has no special code for."""
MODULE_BODY = re.compile(rb"^char CPyDef_\w+__top_level__\(void\) \{", re.MULTILINE)
UNOPTIMIZED = rb'__attribute__((optimize("O0"))) \g<0>'
"""A module's body runs once, and bodies are a sixth of the C code."""
DEPRECATED_THROW = b"PyObject_CallFunctionObjArgs(_m, type, value, traceback, NULL)"
"""How mypyc's runtime passes an exception on to an awaited coroutine: https://github.com/mypyc/mypyc/issues/1214."""
WORK = Path("build/mypyc")
LIBRARY = "sextant"
"""What the compiled modules share is in the extension module ``sextant__mypyc``."""


class ReadmeHook(MetadataHookInterface):
    """Describes the package by its README, without the relative links and pictures, which an index cannot follow."""

    def update(self, metadata: dict[str, Any]) -> None:
        text = Path(self.root, "README.md").read_text(encoding="utf-8")
        relative_link = r"\[([^\]]*)\]\((?!https?:)[^)]*\)"
        text = re.sub(f"!{relative_link}", "", text)
        text = re.sub(relative_link, r"\1", text)
        metadata["readme"] = {"content-type": "text/markdown", "text": text}


class NativeBuildHook(BuildHookInterface[Any]):
    """Adds the web pages' libraries to a wheel or a source archive, and the compiled modules to a wheel."""

    PLUGIN_NAME = "custom"

    def dependencies(self) -> list[str]:
        # pip compares the versions only after a build, which would fail on the sources' syntax
        if (version := sysconfig.get_python_version()) not in self.metadata.core.python_constraint:
            sys.exit(f"Sextant needs Python {self.metadata.core.requires_python}, and this is {version}")
        # the types of what the modules import decide what their code becomes
        tools = self.metadata.core.optional_dependencies["compile"]
        imported = [text for text in self.metadata.core.dependencies if not text.startswith(NOT_FOR_COMPILING)]
        return [*tools, *imported] if self.target_name == "wheel" and _is_wanted() else []

    def _fetch_web_libraries(self) -> None:
        fetcher = runpy.run_path(str(Path(self.root, "scripts/package/fetch_web_libraries.py")))
        try:
            fetcher["fetch"]()
        except fetcher["FetchError"] as error:
            remedy = "name a mirror in npm_config_registry, or set SEXTANT_WEB_LIBRARIES=0 to do without the pages"
            sys.exit(f"sextant: cannot get the web pages' libraries, because {error}: {remedy}")

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if os.environ.get("SEXTANT_WEB_LIBRARIES") != "0":
            self._fetch_web_libraries()
        if self.target_name == "sdist" or version == "editable" or _setting() == "0":
            return
        if not _is_wanted():
            _notify(f"{_missing_tool()} is missing")
            return
        os.chdir(self.root)
        _say("compiling the hot modules, which takes minutes; SEXTANT_NATIVE=0 installs without compiling")
        try:
            compiled = _compile(self.config["modules"])
        except (Exception, SystemExit) as error:
            if _setting():
                raise
            cause = str(error).strip().partition("\n")[0]
            _notify(f"compilation failed ({cause}; SEXTANT_NATIVE=1 shows more)")
            return
        for name, path in compiled.items():
            build_data["force_include"][str(path.absolute())] = name
        # Compiled modules call into librt, and refuse one that is older than their compiler's.
        build_data["dependencies"].append(f"librt>={metadata.version('librt')}")
        build_data["pure_python"] = False
        build_data["infer_tag"] = True


def _setting() -> str:
    default = "" if sys.platform == "linux" else "0"
    return os.environ.get("SEXTANT_NATIVE") or default


def _is_wanted() -> bool:
    return _setting() != "0" if _setting() else not _missing_tool()


def _compiler_command() -> list[str]:
    return shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")


def _is_gcc() -> bool:
    command = _compiler_command()
    if shutil.which(command[0]) is None:  # as with Microsoft's compiler
        return False
    version = subprocess.run([*command, "--version"], capture_output=True, check=False)  # noqa: S603 - the user's CC
    return b"Free Software Foundation" in version.stdout


def _missing_tool() -> str:
    """Name what compilation needs and this machine lacks, or return an empty string."""
    compiler = _compiler_command()[0]
    if shutil.which(compiler) is None:
        return f"the C compiler {compiler}"
    return "" if Path(sysconfig.get_path("include"), "Python.h").exists() else "Python.h"


def _notify(cause: str) -> None:
    _say(f"building the slower pure-Python form, because {cause}")


def _say(text: str) -> None:
    """Tell of progress or a fallback. Installers hide a successful build's output, so the terminal gets it too."""
    line = f"sextant: {text}\n"
    sys.stderr.write(line)
    if not sys.stderr.isatty():
        with suppress(OSError):  # there may be no terminal
            Path("/dev/tty").write_text(line)


def _compile(modules: list[str]) -> dict[str, Path]:
    """Return the extension modules by their place in the wheel."""
    from setuptools import Distribution, Extension  # noqa: PLC0415 - here and below: required for this wheel only
    from setuptools.command.build_ext import build_ext  # noqa: PLC0415

    class ParallelBuild(build_ext):
        """Compiles as many C files at once as there are processors, and none that was compiled before."""

        def compiled(self, source: str, ext: Extension) -> str:
            toolchain = (sys.version, metadata.version("mypy"), self.compiler.compiler_so, ext.extra_compile_args)
            inputs = repr(toolchain).encode() + headers + Path(source).read_bytes()
            cached = cache / f"{hashlib.sha256(inputs).hexdigest()}.o"
            if not cached.exists():
                [object_file] = self.compiler.compile(
                    [source], self.build_temp, include_dirs=ext.include_dirs, extra_postargs=ext.extra_compile_args
                )
                # Other builds may share the cache, and see the file whole or not at all.
                Path(shutil.move(object_file, cached.with_suffix(f".{os.getpid()}"))).replace(cached)
            cached.touch()
            return str(cached)

        def build_extensions(self) -> None:
            owners = {source: ext for ext in self.extensions for source in ext.sources}
            largest_first = sorted(owners, key=os.path.getsize, reverse=True)
            pool = ThreadPoolExecutor(os.cpu_count())
            try:
                jobs = {source: pool.submit(self.compiled, source, owners[source]) for source in largest_first}
                _wait_with_progress({job: Path(source).stat().st_size for source, job in jobs.items()})
            finally:
                pool.shutdown(cancel_futures=True)
            for ext in self.extensions:
                ext.extra_objects = [jobs[source].result() for source in ext.sources]
                ext.sources = []
            super().build_extensions()

    cache = Path(os.environ.get("SEXTANT_NATIVE_CACHE") or WORK / "cache")
    cache.mkdir(parents=True, exist_ok=True)
    extensions = _translate([f"src/{module.replace('.', '/')}.py" for module in modules])
    _replace_deprecated_throw()
    library = extensions[0]  # the others only import their module from it
    is_gcc = _is_gcc()
    library.sources = _translation_units(library.sources, is_gcc)
    if is_gcc:
        library.extra_compile_args = [*library.extra_compile_args, *QUICKER_GCC, *GCC_OPTIMIZATIONS]
    headers = hashlib.sha256(b"".join(path.read_bytes() for path in sorted(WORK.rglob("*.h")))).digest()
    command = ParallelBuild(Distribution({"name": LIBRARY, "ext_modules": extensions}))
    command.build_lib, command.build_temp = str(WORK / "lib"), str(WORK / "objects")
    command.force = True  # times of files do not tell whether a library is of this build
    command.parallel = True
    command.ensure_finalized()
    command.run()
    _prune(cache)
    return {
        str(Path(path).relative_to(command.build_lib)): Path(path)
        for path in (command.get_ext_fullpath(extension.name) for extension in extensions)
    }


def _replace_deprecated_throw() -> None:
    """Call ``throw`` with one argument. With three it warns, so under ``-W error`` no task could be cancelled."""
    runtime = WORK / "c" / "misc_ops.c"
    runtime.write_bytes(runtime.read_bytes().replace(DEPRECATED_THROW, b"PyObject_CallOneArg(_m, value)"))


def _translation_units(sources: list[str], is_gcc: bool) -> list[str]:
    """Return the library's C files, with those of the modules joined into larger ones."""
    modules = sorted(source for source in sources if Path(source).name.startswith(f"__native_{LIBRARY}_"))
    units = [source for source in sources if source not in modules]
    for first in range(0, len(modules), MODULES_PER_UNIT):
        code = b"\n".join(Path(module).read_bytes() for module in modules[first : first + MODULES_PER_UNIT])
        unit = WORK / "c" / f"unit_{first}.c"
        unit.write_bytes(MODULE_BODY.sub(UNOPTIMIZED, code) if is_gcc else code)
        units.append(str(unit))
    return units


def _wait_with_progress(sizes: dict[Future[str], int]) -> None:
    """Wait for compilations, and report each quarter of their sources' bytes."""
    done = 0
    reported = 0
    for job in as_completed(sizes):
        job.result()
        done += sizes[job]
        percent = 100 * done // sum(sizes.values())
        if percent >= reported + 25:
            reported = percent
            _say(f"compiled {percent} %")


def _prune(cache: Path) -> None:
    last_uses = {path: path.stat().st_mtime for path in cache.glob("*.o")}
    oldest_kept = max(last_uses.values()) - UNUSED_SECONDS
    for path, last_use in last_uses.items():
        if last_use < oldest_kept:
            path.unlink(missing_ok=True)


def _translate(files: list[str]) -> list[Any]:
    """Translate to C. The compiler's advice on speed is kept back, its errors are not."""
    from mypyc.build import mypycify  # noqa: PLC0415

    said = io.StringIO()
    try:
        with redirect_stdout(said):
            level = os.environ.get("SEXTANT_NATIVE_OPTIMIZATION", "2")
            return mypycify(
                [*MYPY_FLAGS, *files],
                opt_level=level,
                debug_level="0",
                multi_file=True,
                target_dir=str(WORK / "c"),
                group_name=LIBRARY,
            )
    except SystemExit:
        sys.exit(said.getvalue())
