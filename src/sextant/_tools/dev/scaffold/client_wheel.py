"""The contents of ``sextant-client``, the small distribution, and the writer of its wheel.

The wheel holds ``PUBLIC_MODULES``, every module that they can import, and those modules' data files.
This file imports only the standard library, since ``packages/client/backend.py`` runs it with nothing installed.
"""

import ast
import base64
import hashlib
import zipfile
from collections.abc import Iterator, Mapping
from pathlib import Path

NAME = "sextant-client"
PUBLIC_MODULES = ("sextant.client", "sextant.extension")
"""A package among them counts with all of its modules."""
REQUIREMENTS = (
    "cryptography>=44",
    "google-re2>=1.1.20251105",
    "httptools>=0.9",
    "librt>=0.16",
    "msgspec>=0.23",
    "mypy_extensions>=1.1",
    "orjson>=3.11.1",
    "PyYAML>=6.0.3",
    "wsproto>=1.2",
    "tzdata>=2025.1; sys_platform == 'win32'",
    "google-re2<=1.1.20251105; sys_platform == 'darwin'",
    "cryptography<49; sys_platform == 'darwin' and platform_machine == 'x86_64'",
)
"""Each is also a dependency of the whole package, in the same words."""
LICENCE_FILES = ("LICENSE", "NOTICE")

_NOT_DATA = (".py", ".pyc", ".so", ".pyd")
_METADATA = """\
Metadata-Version: 2.4
Name: {name}
Version: {version}
Summary: Sextant's Kubernetes client, operator framework and extension API servers.
License-Expression: Apache-2.0
Classifier: Typing :: Typed
Requires-Python: >=3.14
Description-Content-Type: text/markdown
{lists}

The modules `sextant.client` and `sextant.extension` of Sextant, for programs that run on any Kubernetes.
"""
_WHEEL = b"Wheel-Version: 1.0\nGenerator: sextant\nRoot-Is-Purelib: true\nTag: py3-none-any\n"


def contents(package: Path) -> dict[str, bytes]:
    """Return the distribution's files by their path in the wheel. ``package`` is the folder ``sextant``."""
    files = set(modules(package).values())
    for folder in {file.parent for file in files}:
        files.update(_data_files(folder))
    return {file.relative_to(package.parent).as_posix(): file.read_bytes() for file in files}


def modules(package: Path) -> dict[str, Path]:
    """Return the source files of the public modules and of all that they can import, by the module's name."""
    found: dict[str, Path] = {}
    pending = list(_public_modules(package))
    while pending:
        name = pending.pop()
        if name in found or name.partition(".")[0] != package.name:
            continue
        if (source := _source_of(name, package)) is not None:
            found[name] = source
            pending.append(name.rpartition(".")[0])
            pending.extend(imported_names(ast.parse(source.read_bytes())))
    return found


def imported_names(node: ast.AST) -> Iterator[str]:
    """Yield the dotted names that code can import when it runs, also inside functions and through strings.

    ``from a import b`` yields ``a`` and ``a.b``, since ``b`` may be a module.
    """
    match node:
        case ast.Import(names):
            yield from (alias.name for alias in names)
        case ast.ImportFrom(str(module), names):
            yield module
            yield from (f"{module}.{alias.name}" for alias in names)
        case ast.Call(ast.Name("DeferredModule" | "import_module"), [ast.Constant(str(module)), *_]):
            yield module
        case ast.Constant(str(text)) if text.startswith("sextant._"):
            yield text.partition(":")[0]
        case ast.If(ast.Name("TYPE_CHECKING"), _, at_run_time):
            for statement in at_run_time:
                yield from imported_names(statement)
        case _:
            for child in ast.iter_child_nodes(node):
                yield from imported_names(child)


def write_wheel(folder: Path, version: str, files: Mapping[str, bytes], licences: Mapping[str, bytes]) -> Path:
    """Write the wheel into ``folder`` and return it. The same arguments give the same bytes."""
    stem = f"{NAME.replace('-', '_')}-{version}"
    lists = [f"License-File: {name}" for name in licences]
    lists += [f"Requires-Dist: {requirement}" for requirement in REQUIREMENTS]
    members = dict(sorted(files.items()))
    members |= {f"{stem}.dist-info/licenses/{name}": text for name, text in licences.items()}
    members[f"{stem}.dist-info/METADATA"] = _METADATA.format(
        name=NAME, version=version, lists="\n".join(lists)
    ).encode()
    members[f"{stem}.dist-info/WHEEL"] = _WHEEL
    record = f"{stem}.dist-info/RECORD"
    rows = [_record_row(path, data) for path, data in members.items()]
    members[record] = "".join([*rows, f"{record},,\n"]).encode()

    wheel = folder / f"{stem}-py3-none-any.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        for path, data in members.items():
            member = zipfile.ZipInfo(path)
            member.create_system = 3  # Unix, also on Windows, so that the mode counts
            member.external_attr = 0o100644 << 16
            archive.writestr(member, data, zipfile.ZIP_DEFLATED)
    return wheel


def _record_row(path: str, data: bytes) -> str:
    digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).decode().rstrip("=")
    return f"{path},sha256={digest},{len(data)}\n"


def _public_modules(package: Path) -> Iterator[str]:
    for name in PUBLIC_MODULES:
        source = _source_of(name, package)
        if source is None:
            raise FileNotFoundError(f"{package} has no source of {name}")
        for file in source.parent.rglob("*.py") if source.stem == "__init__" else [source]:
            parts = file.relative_to(package.parent).with_suffix("").parts
            yield ".".join(parts).removesuffix(".__init__")


def _source_of(name: str, package: Path) -> Path | None:
    """Return the file of a module, or None if the name is no module's."""
    parts = name.split(".")
    # Where the file system ignores case, a class Schema would be taken for the module schema.
    if not name.islower() or not all(part.isidentifier() for part in parts):
        return None
    path = package.parent.joinpath(*parts)
    return next((file for file in (path / "__init__.py", path.with_suffix(".py")) if file.is_file()), None)


def _data_files(folder: Path) -> Iterator[Path]:
    """Yield a package's files that are not code, with those of its folders that are not packages."""
    for entry in folder.iterdir():
        if entry.name.startswith(".") or entry.name == "__pycache__":
            continue
        if not entry.is_dir():
            if entry.suffix not in _NOT_DATA:
                yield entry
        elif not (entry / "__init__.py").exists():
            yield from _data_files(entry)
