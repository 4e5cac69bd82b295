"""Write ``_cluster/confinement/declarations.json`` from the annotations of the confined systems' configurations.

It fails if a field looks like a path and declares nothing. With ``--check`` it only verifies that the file is current.
"""

import dataclasses
import re
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Annotated, Any, get_args, get_origin, get_type_hints

import msgspec

from sextant._cluster.confinement.declarations import (
    KUBECONFIG_SECTION,
    TABLE_FILE,
    UNDECLARED,
    UNUSED,
    Declaration,
    Table,
    component_key,
)
from sextant._cluster.distribution import BUILTIN_FACTORIES
from sextant._cluster.systems import SYSTEMS
from sextant._shared.foundation.config import is_configuration
from sextant._shared.foundation.path_access import Content, DirectoryIf, PathAccess
from sextant._shared.foundation.registry import Registry
from sextant._shared.kube.client.kubeconfig import FILE_KEYS
from sextant._shared.promlib.config.decode import DiscoveryConfigs
from sextant._shared.promlib.config.fields import Settings, declared
from sextant._shared.promlib.config.scalars import FileName
from sextant._shared.promlib.discovery.catalog import sections
from sextant._shared.promlib.discovery.unsupported import UnsupportedDiscovery
from sextant._systems.collector.catalog import SECTIONS, Catalog
from sextant._systems.collector.config import ServiceConfig
from sextant._systems.collector.receivers.receiver_creator.config import CreatorConfig
from sextant._systems.prometheus.config.document import Config as MetricsConfig

PATH_NAME = re.compile(
    r"(\w+_)?(files?|filenames?|paths?|dirs?|director(y|ies)|folders?|kubeconfig|certificate|htpasswd|repository)"
    r"|tls_\w+|image_policy|module|include"
)
PATH_DESCRIPTION = re.compile(r"\b(file|directory|folder)\b", re.IGNORECASE)
REGISTRY = Registry(BUILTIN_FACTORIES)


class Collector:
    """Walks configuration types. ``missing`` names the fields that look like a path and declare nothing."""

    def __init__(self) -> None:
        self.table: Table = {}
        self.missing: list[str] = []

    def section(self, name: str, settings: dict[str, Declaration]) -> Declaration:
        self.table[name] = settings
        return Declaration(section=name)

    def declare(self, kind: Any) -> Declaration:
        """Return the declaration of a value of the type ``kind``, and add the sections below it to the table."""
        if get_origin(kind) is Annotated:
            return self._annotated(*get_args(kind))
        if is_configuration(kind):
            name = _name(kind)
            if name not in self.table:
                self.table[name] = {}  # a section may contain itself
                self.table[name] = dict(self._settings(kind))
            return Declaration(section=name)
        inner = {self.declare(argument) for argument in get_args(kind)} - {UNUSED}
        if len(inner) > 1:
            raise TypeError(f"the alternatives of {kind} have different declarations")
        declaration = next(iter(inner), UNUSED)
        if get_origin(kind) in (dict, Mapping) and declaration != UNUSED:
            return self.section(f"map of {declaration.section or declaration.access}", {"*": declaration})
        return declaration

    def _annotated(self, kind: Any, *notes: object) -> Declaration:
        access = next((note for note in notes if isinstance(note, PathAccess)), None)
        content = next((self.declare(note.kind) for note in notes if isinstance(note, Content)), None)
        if access is None:
            return content or self.declare(kind)
        neighbours = next((note.settings for note in notes if isinstance(note, DirectoryIf)), ())
        return Declaration(access, content.section if content else "", neighbours)

    def _settings(self, kind: type) -> Iterator[tuple[str, Declaration]]:
        if issubclass(kind, UnsupportedDiscovery):  # it is validated, and never run
            return
        if kind is DiscoveryConfigs:
            yield from ((key, self.declare(settings)) for key, settings in sections(REGISTRY).items())
            yield "*_sd_configs", UNDECLARED
        hints = get_type_hints(kind, include_extras=True)
        for name, key in _keys(kind).items():
            if not key:
                yield from self._settings(hints[name])
                continue
            if _is_undeclared_path(key, hints[name]):
                self.missing.append(f"{_name(kind)}.{name}")
            yield key, self.declare(hints[name])


def _name(kind: type) -> str:
    return f"{kind.__module__.removeprefix('sextant.')}.{kind.__name__}"


def _keys(kind: Any) -> dict[str, str]:
    """Return each field's key in a configuration file, or "" if its settings are inlined."""
    if issubclass(kind, Settings):
        return {field.name: "" if field.inline else field.key for field in declared(kind)}
    if issubclass(kind, msgspec.Struct):
        return {field.name: field.encode_name for field in msgspec.structs.fields(kind)}
    return {field.name: field.name for field in dataclasses.fields(kind)}


def _parts(kind: Any) -> Iterator[Any]:
    """Yield the types and annotations of which ``kind`` consists."""
    yield kind
    for argument in get_args(kind):
        yield from _parts(argument)


def _is_undeclared_path(key: str, kind: Any) -> bool:
    parts = list(_parts(kind))
    if any(isinstance(part, PathAccess | Content) for part in parts):
        return False
    description = " ".join(part.description or "" for part in parts if isinstance(part, msgspec.Meta))
    is_named_so = PATH_NAME.fullmatch(key) or PATH_DESCRIPTION.search(description)
    return Path in parts or FileName in parts or (str in parts and bool(is_named_so))


def _declare_collector(collector: Collector) -> None:
    top = {"service": collector.declare(ServiceConfig)}
    for section, kind in SECTIONS.items():
        components = {
            component_key(type_): collector.declare(factory.config)
            for factory in Catalog(REGISTRY).all(kind)
            for type_ in (factory.type, *factory.aliases)
        }
        top[section] = collector.section(section, components | {"*": UNDECLARED})
    collector.section("telemetry", top)
    # The key of a template names the receiver whose settings are under its ``config``.
    templates = {
        type_: collector.section(f"template of {type_}", {"config": receiver})
        for type_, receiver in collector.table["receivers"].items()
    }
    collector.table[_name(CreatorConfig)]["receivers"] = collector.section("receiver templates", templates)


def _declare_alertmanager(collector: Collector) -> None:
    """Declare Alertmanager's settings, which have no types here: it reads its templates and each ``*_file``."""
    read, nested = Declaration(PathAccess.READ), Declaration(section="alertmanager settings")
    headers = collector.section(
        "alertmanager headers", {"*": collector.section("alertmanager header", {"files": read})}
    )
    below = dict.fromkeys(("*_config", "*_configs", "oauth2", "basic_auth", "authorization"), nested)
    collector.section(nested.section, below | {"*_file": read, "http_headers": headers})
    collector.section("alertmanager", {"global": nested, "receivers": nested, "templates": read})


def collect() -> Collector:
    """Walk the configurations of all confined systems, and the kubeconfigs that they may name."""
    collector = Collector()
    _declare_collector(collector)
    _declare_alertmanager(collector)
    for system in SYSTEMS:
        if system.confinement and system.name not in collector.table:
            default = REGISTRY.get("system", system.name).default_config()
            top = collector.declare(MetricsConfig if system.name == "metrics" else type(default))
            collector.section(system.name, collector.table[top.section])
    files = collector.section("kubeconfig files", dict.fromkeys(FILE_KEYS, Declaration(PathAccess.READ)))
    entry = collector.section("kubeconfig entry", dict.fromkeys(("cluster", "user"), files))
    collector.section(KUBECONFIG_SECTION, dict.fromkeys(("clusters", "users"), entry))
    return collector


def pruned(table: Table) -> Table:
    """Return the sections that can be reached, with the settings that lead to a path or are exempt from a ``*``."""
    useful: set[str] = set()

    def is_useful(declaration: Declaration) -> bool:
        return declaration.section in useful or declaration.access not in (None, PathAccess.UNUSED)

    while more := {name for name in table.keys() - useful if any(map(is_useful, table[name].values()))}:
        useful |= more
    kept: Table = {}
    pending = [KUBECONFIG_SECTION, *(system.name for system in SYSTEMS if system.confinement)]
    while pending:
        if (name := pending.pop()) not in kept:
            patterns = tuple(key[1:] for key in table[name] if key.startswith("*"))
            kept[name] = {
                key: declaration if is_useful(declaration) else UNUSED
                for key, declaration in table[name].items()
                if is_useful(declaration) or key.endswith(patterns)
            }
            pending += [declaration.section for declaration in kept[name].values() if declaration.section]
    return kept


def render(table: Table) -> str:
    """Return the table as JSON, with a line for each setting."""

    def lines(settings: dict[str, Declaration]) -> str:
        return ",\n".join(f'    "{key}": {msgspec.json.encode(settings[key]).decode()}' for key in sorted(settings))

    return "{\n" + ",\n".join(f'  "{name}": {{\n{lines(table[name])}\n  }}' for name in sorted(table)) + "\n}\n"


def main() -> None:
    collector = collect()
    if collector.missing:
        fields = "\n".join(sorted(set(collector.missing)))
        sys.exit(
            f"these fields look like paths; annotate them as sextant._shared.foundation.path_access says:\n{fields}"
        )
    text = render(pruned(collector.table))
    if "--check" not in sys.argv[1:]:
        TABLE_FILE.write_text(text)
    elif TABLE_FILE.read_text() != text:
        sys.exit(f"{TABLE_FILE} is outdated: run 'make docs'")


if __name__ == "__main__":
    main()
