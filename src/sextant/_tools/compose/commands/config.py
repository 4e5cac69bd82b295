"""``config`` and ``version``, which need no cluster."""

import json
import textwrap
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Annotated, Any

from sextant._cluster.layout import Layout
from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.platform.processes import is_root
from sextant._tools.compose.context import choice_of
from sextant._tools.compose.definition import Definition, load_definition
from sextant._tools.compose.errors import NO_FILE, RefusalError
from sextant._tools.compose.flags import Flag, OutputFile, Services
from sextant._tools.compose.formatting import table
from sextant._tools.compose.output import VERSION, Output, show_exactly
from sextant._tools.compose.settings import Command, Settings
from sextant._tools.project.compose_file.references import without_unused_resources
from sextant._tools.project.compose_file.shapes import Reading
from sextant._tools.project.compose_file.variables import references_in

_FIRST_KEYS = {"ports": ("name", "mode", "host_ip", "target", "published"), "volumes": ("type", "source", "target")}


@dataclass(frozen=True, kw_only=True)
class VersionOptions:
    short: Annotated[bool, Flag("--short", "Only the number.")] = False
    format: Annotated[str | None, Flag("-f --format", "The format.", choices="pretty json")] = None


def version(_: Settings, options: VersionOptions) -> None:
    if options.short:
        print(VERSION.removeprefix("v"))
    else:
        print(f'{{"version":"{VERSION}"}}' if options.format == "json" else f"Docker Compose version {VERSION}")


@dataclass(frozen=True, kw_only=True)
class ConfigOptions:
    format: Annotated[str | None, Flag("--format", "The format.", choices="yaml json")] = None
    quiet: Annotated[bool, Flag("-q --quiet", "Only check the files.")] = False
    only_services: Annotated[bool, Flag("--services", "Only the names of the services.")] = False
    only_volumes: Annotated[bool, Flag("--volumes", "Only the names of the volumes.")] = False
    only_networks: Annotated[bool, Flag("--networks", "Only the names of the networks.")] = False
    only_models: Annotated[bool, Flag("--models", "Only the names of the models.")] = False
    only_profiles: Annotated[bool, Flag("--profiles", "Only the names of the profiles.")] = False
    only_images: Annotated[bool, Flag("--images", "Only the names of the images.")] = False
    only_environment: Annotated[bool, Flag("--environment", "Only the variables that the files can use.")] = False
    variables: Annotated[bool, Flag("--variables", "Only the variables that the files name, with their defaults.")] = (
        False
    )
    hash: Annotated[
        str, Flag("--hash", "Only the hashes by which 'up' sees a change: of a,b or of '*'.", "SERVICES")
    ] = ""
    no_interpolate: Annotated[bool, Flag("--no-interpolate", "Leave the variables as they are written.")] = False
    no_consistency: Annotated[
        bool, Flag("--no-consistency", "Do not check that the services are complete and fit together.")
    ] = False
    no_env_resolution: Annotated[bool, Flag("--no-env-resolution", "Do not read the services' env_file.")] = False
    resolve_image_digests: Annotated[
        bool, Flag("--resolve-image-digests", "Pin each image to the digest that its registry has.")
    ] = False
    lock_image_digests: Annotated[bool, Flag("--lock-image-digests", "Only those pins, as an override file.")] = False
    output: OutputFile = None
    services: Services = ()


def config(settings: Settings, options: ConfigOptions) -> None:
    reading = Reading(
        interpolates=not (options.no_interpolate or options.variables),
        checks_consistency=not options.no_consistency,
        reads_env_files=not options.no_env_resolution,
        keeps_extensions=not options.hash,
    )
    services = options.hash.split(",") if options.hash not in ("", "*") else options.services
    definition = load_definition(choice_of(settings), services, reading)
    if definition is None:
        raise RefusalError(f"{NO_FILE}\n'sextant dev --print' shows a project that has no Compose file")
    for warning in definition.model.warnings:
        Output(settings).warn(warning.text)
    if not reading.interpolates:
        text = _as_written(definition.model.document, options, Output(settings))
    elif options.hash:
        text = _hashes(definition, sorted(services or definition.services), settings)
    else:
        text = _as_loaded(definition, options)
    if options.output and not options.quiet:
        options.output.write_text(text)
    elif not options.quiet:
        show_exactly(text)


def _as_loaded(definition: Definition, options: ConfigOptions) -> str:
    chosen = sorted(definition.with_dependencies(options.services or definition.services))
    document = definition.model.document | {"services": {name: definition.services[name] for name in chosen}}
    if options.services and not definition.has_all_resources:
        document = without_unused_resources(document)
    if not (options.only_services or options.only_volumes or options.only_networks):
        for group in ([name] for name in chosen) if options.no_consistency else [chosen]:
            definition.require_complete(group)
    for part, names in _names(definition, document).items():
        if getattr(options, f"only_{part}"):
            return _lines(names)
    if options.resolve_image_digests or options.lock_image_digests:
        document = _with_digests(document, only_images=options.lock_image_digests)
    return _dump(document if options.format == "json" else _for_yaml(document), options.format).replace("$", "$$")


def _as_written(document: JSONObject, options: ConfigOptions, output: Output) -> str:
    flag = "--variables" if options.variables else "--no-interpolate"
    if options.services:
        output.warn(f"service filtering is not applied when {flag} is set")
    for name, value in vars(options).items():
        if value and name in ("only_services", "only_volumes", "only_networks"):
            return _lines(sorted(document.get(name.removeprefix("only_")) or ()))
        if value and name.startswith(("only_", "hash", "resolve_", "lock_")):
            raise RefusalError(f"{flag} and --{name.removeprefix('only_').replace('_', '-')} are incompatible")
    return (
        _variables(document, options.format)
        if options.variables
        else _dump(dict(sorted(document.items())), options.format)
    )


def _variables(document: JSONObject, form: str | None) -> str:
    found: dict[str, JSONObject] = {}
    for name, operator, word in sorted(one for text in _strings(document) for one in references_in(text)):
        entry = found.setdefault(name, {"Name": name, "DefaultValue": "", "PresenceValue": "", "Required": False})
        if operator == "?":
            entry["Required"] = True
        elif operator:
            entry["DefaultValue" if operator == "-" else "PresenceValue"] = word
    if form == "json":
        return json.dumps(found, indent=4, ensure_ascii=False) + "\n"
    if form == "yaml":
        return "".join(
            f"{name}:\n" + "".join(f"    {yamlio.dump({key.lower(): value})}" for key, value in entry.items())
            for name, entry in found.items()
        )
    rows = [
        (name, str(one["Required"]).lower(), one["DefaultValue"], one["PresenceValue"]) for name, one in found.items()
    ]
    return _lines(table([("NAME", "REQUIRED", "DEFAULT VALUE", "ALTERNATE VALUE"), *rows], min_width=20))


def _strings(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, dict | list):
        for entry in value.values() if isinstance(value, dict) else value:
            yield from _strings(entry)


def _hashes(definition: Definition, services: list[str], settings: Settings) -> str:
    """Return what ``up`` labels the containers with. That also depends on where the project runs, if it does."""
    from sextant._shared.kube.kinds.projects import resource_name
    from sextant._tools.compose.configs.planning import plan_project
    from sextant._tools.compose.configs.plans import Place
    from sextant._tools.compose.engine.project import find_place, project_containers

    for service in services:
        definition.require_complete([service])
    layout = Layout(settings.data_dir)
    name, namespace = find_place(project_containers(layout), definition) or (resource_name(definition.name), "default")
    place = Place(
        name,
        namespace,
        layout.root,
        is_rootless=not is_root(),
        is_strict=settings.is_strict,
        any_port=settings.any_port,
    )
    plans = plan_project(definition, place, services, is_to_run=False).services
    return _lines(f"{key} {plan.hash}" for key, plan in plans.items())


def _with_digests(document: JSONObject, *, only_images: bool) -> JSONObject:
    import asyncio

    from sextant._shared.images.oci.reference import parse_reference
    from sextant._shared.images.remote.access import user_access

    async def pin(image: str) -> str:
        if "@" in image:
            return image
        reference = parse_reference(image)
        async with user_access().open(reference) as repository:
            return f"{reference}@{(await repository.resolve()).digest}"

    services = {}
    for key, service in document["services"].items():
        pinned = {"image": asyncio.run(pin(service["image"]))} if "image" in service else {}
        services[key] = pinned if only_images else service | pinned
    return ({} if only_images else document) | {"services": services}


def _dump(document: JSONObject, form: str | None) -> str:
    if form == "json":
        return json.dumps(document, indent=2, ensure_ascii=False) + "\n"
    return "".join(_yaml({key: part}) for key, part in document.items())


def _yaml(value: JSONObject | list[Any], first_keys: tuple[str, ...] = ()) -> str:
    """Write YAML with indented sequences, as Compose does."""

    def nested(entry: object, first: tuple[str, ...]) -> str:
        text = _yaml(entry, first) if entry and isinstance(entry, dict | list) else ""
        return textwrap.indent(text, "  ", lambda line: line != "\n")

    pieces = []
    if isinstance(value, list):
        for entry in value:
            text = nested(entry, first_keys)
            pieces.append(f"-{text[1:]}" if text else yamlio.dump([entry]))
    else:
        for key in filter(value.__contains__, dict.fromkeys([*first_keys, *sorted(value)])):
            text = nested(value[key], _FIRST_KEYS.get(key, ()))
            heading = yamlio.dump({key: None}).removesuffix(" null\n")
            pieces.append(f"{heading}\n{text}" if text else yamlio.dump({key: value[key]}))
    return "".join(pieces)


def _lines(lines: Iterable[str]) -> str:
    return "".join(f"{line}\n" for line in lines)


def _for_yaml(document: JSONObject) -> JSONObject:
    """Leave out the empty keys that only Compose's JSON has."""
    empty: list[tuple[str, object]] = [("command", None), ("entrypoint", None), ("ipam", {})]
    return document | {
        kind: {
            name: dict(item for item in entry.items() if item not in empty) for name, entry in document[kind].items()
        }
        for kind in document.keys() & {"services", "networks"}
    }


def _names(definition: Definition, document: JSONObject) -> dict[str, list[str]]:
    model = definition.model
    profiles = [*model.inactive_services.values(), *(one.get("profiles", ()) for one in definition.services.values())]
    return {
        **{part: sorted(document.get(part, ())) for part in ("services", "volumes", "networks")},
        "models": list(model.ai_models),
        "profiles": sorted({name for names in profiles for name in names}),
        "images": [definition.image(name) for name in document["services"]],
        "environment": sorted(f"{name}={value}" for name, value in model.variables.items()),
    }


CONFIG = Command(ConfigOptions, config)
VERSION_COMMAND = Command(VersionOptions, version)
