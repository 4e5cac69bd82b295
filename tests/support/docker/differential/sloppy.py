"""Draws the same steps as ``generator``, each with one thing written as a careless or an old client would.

The fields of a body and their types come from the engine's own declarations of the API's schema. After a body has been
sent, the next step inspects what it has made.
"""

import base64
import copy
import json
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from msgspec import inspect

from sextant._systems.containers.docker.api.volumes import _CreateOptions
from sextant._systems.containers.docker.model import fields
from sextant._systems.containers.docker.networks.endpoints import EndpointRequest
from sextant._systems.containers.docker.networks.network import NetworkRequest
from sextant._systems.containers.docker.streams.execs import ExecConfig
from tests.support.docker.differential import spellings
from tests.support.docker.differential.generator import OWN, Generator, State, Step

Place = tuple[str | int, ...]
"""The keys and indexes that lead to a value in a body."""


def places_in(kind: inspect.Type, place: Place = ()) -> Iterator[tuple[Place, inspect.Type]]:
    """Yield each field of a type, and of the structures in it."""
    if isinstance(kind, inspect.Metadata):
        yield from places_in(kind.type, place)
    elif isinstance(kind, inspect.UnionType):
        yield from places_in(next(one for one in kind.types if not isinstance(one, inspect.NoneType)), place)
    else:
        if place:
            yield place, kind
        for field in kind.fields if isinstance(kind, inspect.StructType) else ():
            if field.encode_name != "Sextant":
                yield from places_in(field.type, (*place, field.encode_name))


def schema_of(kind: type, *place: str) -> list[tuple[Place, inspect.Type]]:
    return list(places_in(inspect.type_info(kind), place))


SCHEMAS = {
    "container_create": schema_of(fields._Config) + schema_of(fields._HostConfig, "HostConfig"),
    "container_update": [one for one in schema_of(fields._HostConfig) if one[0][0] in spellings.UPDATABLE],
    "exec_create": schema_of(ExecConfig),
    "image_commit": schema_of(fields._Config),
    "network_connect": schema_of(EndpointRequest, "EndpointConfig"),
    "network_create": schema_of(NetworkRequest),
    "volume_create": schema_of(_CreateOptions),
}
NEEDED = {"Cmd", "Name", "Entrypoint", "StopTimeout"}
"""Without these fields, and the parameters below, the session could not find an object or tell when it has settled."""
NEEDED_PARAMETERS = {"name", "filters", "repo", "t", "labels", "condition", "signal", "until", "stream", "nocache"}
NEWER = {"container_create": ("StartInterval", "AutoRemove"), "container_update": ("PidsLimit",)}
"""In old versions Docker drops these fields, and Sextant honours them. All later steps would differ."""
USERS_MAPS = {"Labels", "Options", "DriverOpts", "Sysctls", "Tmpfs", "Volumes", "ExposedPorts", "PortBindings"}
USERS_MAPS |= {"EndpointsConfig"}


def values_in(value: Any, place: Place = ()) -> Iterator[tuple[Place, Any]]:
    if place:
        yield place, value
    if isinstance(value, dict | list):
        for key, inner in value.items() if isinstance(value, dict) else enumerate(value):
            yield from values_in(inner, (*place, key))


def with_value(body: dict, place: Place, value: Any) -> dict:
    changed = holder = copy.deepcopy(body)
    for key in place[:-1]:
        if isinstance(holder, dict) and holder.get(key) is None:
            holder[key] = {}
        holder = holder[key]
    holder[place[-1]] = value
    return changed


def with_keys(value: Any, convert, *, is_users: bool = False) -> Any:
    """Return a body whose fields' names are converted. The keys of labels and the like stay."""
    if isinstance(value, list):
        return [with_keys(item, convert) for item in value]
    if not isinstance(value, dict):
        return value
    return {
        key if is_users else convert(key): with_keys(inner, convert, is_users=key in USERS_MAPS)
        for key, inner in value.items()
    }


def name_of(place: Place) -> str:
    return ".".join(key for key in place if isinstance(key, str) and key.isalpha())


class SloppyGenerator(Generator):
    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        self.inspection: Step | None = None
        self.known_execs = 0

    def draw(self, state: State) -> Step:
        self.state = state
        if len(state["execs"]) > self.known_execs:
            self.known_execs = len(state["execs"])
            return Step("GET", f"/exec/{list(state['execs'])[-1]}/json", operation="exec_inspect")
        if step := self.inspection:
            self.inspection = None
            return step
        operation = self.one(*EXTRA_OPERATIONS) if state["containers"] and self.chance(0.1) else self.operation()
        tidy = replace(operation(self), operation=operation.__name__)
        if tidy.method == "LOOK":
            return tidy
        step = self.one(*self.variations_of(tidy))(tidy)
        if step.path.startswith("/v1.") and any(name in str(step.body) for name in NEWER.get(step.operation, ())):
            step = replace(step, path=tidy.path)
        if inspection := inspection_of(tidy):
            self.inspection = replace(inspection, variant=f"after {step.variant}")
        return step

    def variations_of(self, step: Step) -> list:
        variations = [self.older_version, self.older_version, self.other_path, self.other_headers]
        if isinstance(step.body, dict):
            variations += [self.other_case, self.other_framing, *[self.other_value] * 4, self.repeated_key]
        elif step.body is None and step.method != "HEAD":
            variations += [self.needless_body]
        if step.operation in SCHEMAS:
            variations += [self.field_of_schema] * 5 + [self.all_fields] * 2
        if step.operation in spellings.DEPRECATED:
            variations += [self.deprecated_field] * 3
        if step.operation in spellings.PARAMETERS:
            variations += [self.other_parameter] * 4
        if step.query.keys() - NEEDED_PARAMETERS:
            variations += [self.parameter_case]
        if "filters" in step.query:
            variations += [self.other_filters] * 4
        if step.operation == "image_pull":
            variations += [self.other_login] * 8
        if step.method == "POST" and step.query and step.body is None:
            variations += [self.parameters_as_form]
        return variations

    # --- operations whose parameters are times ------------------------------------------------------------------------

    def event_list(self) -> Step:
        filters = {"type": ["volume"], "event": ["create"], "volume": ["@@-absent"]}
        return Step("GET", "/events", query={"since": "1", "until": "2", "filters": filters})

    def prune_until(self) -> Step:
        kind = self.one("containers", "networks")
        return Step("POST", f"/{kind}/prune", query={"filters": OWN | {"until": [self.one(*spellings.UNTIL)]}})

    # --- variations of the path and the headers -----------------------------------------------------------------------

    def older_version(self, step: Step) -> Step:
        version = self.one(*spellings.VERSIONS)
        if step.operation == "container_wait" and step.query:  # old versions know no condition, and would wait
            version = "1.30"
        return replace(step, path=f"/v{version}{step.path}", variant="version")

    def other_path(self, step: Step) -> Step:
        _, kind, *rest = step.path.split("/")
        name = rest[0] if rest else ""
        titled = step.path.title().replace("<Id ", "<id ")  # the session replaces that symbol
        paths = {"double slash": f"/{step.path}", "last slash": f"{step.path}/", "path case": titled}
        if name.startswith("@@"):
            paths |= {
                "empty name": step.path.replace(name, ""),
                "name with slash": step.path.replace(name, f"/{name}"),
                "escaped slash": step.path.replace(name, f"%2F{name}"),
                "null name": step.path.replace(name, "null"),
                "escaped name": step.path.replace("-", "%2d"),
            }
        variant, path = self.entry(paths)
        if variant == "empty name" and step.method == "GET" and kind in ("networks", "volumes"):  # that lists all
            return replace(step, path=path, query={"filters": OWN}, variant=variant, operation=f"{kind[:-1]}_list")
        return replace(step, path=path, variant=variant)

    def other_headers(self, step: Step) -> Step:
        variant, headers = self.entry(spellings.HEADERS)
        if step.operation in ("archive_put", "image_build") and "form" in variant:
            return step  # Docker would read the archive as parameters, and lose its files
        return replace(step, query=step.query | {"headers": headers}, variant=variant)

    def other_login(self, step: Step) -> Step:
        variant, login = self.entry(spellings.LOGINS)
        encoded = base64.urlsafe_b64encode(login.encode()).decode()
        header = self.one(encoded, encoded.rstrip("="), login)
        return replace(step, query=step.query | {"headers": {"x-registry-auth": header}}, variant=f"login {variant}")

    # --- variations of the body ---------------------------------------------------------------------------------------

    def other_case(self, step: Step) -> Step:
        convert = self.one(str.lower, str.upper, str.swapcase, lambda key: key[0].lower() + key[1:])
        return replace(step, body=with_keys(step.body, convert), variant="key case")

    def other_framing(self, step: Step) -> Step:
        framing = self.one(*spellings.FRAMINGS)
        return replace(step, framing=framing, variant=framing)

    def needless_body(self, step: Step) -> Step:
        framing = self.one("null body", "blank body", "chunked", "chunked empty body", "final newline")
        return replace(step, body={}, framing=framing, variant=f"needless body, {framing}")

    def other_value(self, step: Step) -> Step:
        """Write a value that the body has as another type."""
        values = [(place, value) for place, value in values_in(step.body) if place[0] not in NEEDED]
        if not values:
            return self.other_case(step)
        place, value = self.one(*values)
        variant, other = self.entry(spellings.others_of(value))
        return replace(step, body=with_value(step.body, place, other), variant=f"{name_of(place)} {variant}")

    def field_of_schema(self, step: Step) -> Step:
        """Set any field to null, to its zero value, or to an empty value of another type."""
        place, kind = self.one(*(one for one in SCHEMAS[step.operation] if one[0][0] not in NEEDED))
        variant, value = self.entry(spellings.empty_values(kind))
        return replace(step, body=with_value(step.body, place, value), variant=f"{name_of(place)} {variant}")

    def all_fields(self, step: Step) -> Step:
        """Send every field that has no value, as generated clients do."""
        variant, body = self.one("null", "zero"), step.body
        for place, kind in SCHEMAS[step.operation]:
            present = dict(values_in(body))
            is_top = len(place) == 1 or (len(place) == 2 and isinstance(present.get(place[:1]), dict))
            if is_top and place not in present and place[0] not in NEEDED and not isinstance(kind, inspect.StructType):
                body = with_value(body, place, spellings.empty_values(kind)[variant])
        return replace(step, body=body, variant=f"all fields {variant}")

    def repeated_key(self, step: Step) -> Step:
        key = self.one(*sorted(step.body.keys() - NEEDED) or ["Unknown"])
        value = step.body.get(key)
        second = self.one(None, {} if isinstance(value, dict) else value)
        return replace(step, body=step.body | {key.lower(): second}, variant=f"{key} twice, {json.dumps(second)[:4]}")

    def deprecated_field(self, step: Step) -> Step:
        variant, more = self.entry(spellings.DEPRECATED[step.operation])
        body = step.body
        for key, value in more.items():
            body = body | {key: (body.get(key) or {}) | value if isinstance(value, dict) else value}
        path = self.one("", "/v1.24", "/v1.39", "/v1.41", "/v1.43") + step.path
        return replace(step, path=path, body=body, variant=variant)

    # --- variations of the parameters ---------------------------------------------------------------------------------

    def other_parameter(self, step: Step) -> Step:
        name, values = self.entry(spellings.PARAMETERS[step.operation])
        value = self.one(*values)
        return replace(step, query=step.query | {name: value}, variant=f"{name}={value}")

    def parameter_case(self, step: Step) -> Step:
        name = self.one(*sorted(step.query.keys() - NEEDED_PARAMETERS))
        query = {key.title() if key == name else key: value for key, value in step.query.items()}
        return replace(step, query=query, variant=f"case of {name}")

    def parameters_as_form(self, step: Step) -> Step:
        return replace(step, body=step.query, query={}, framing="form", variant="form")

    def other_filters(self, step: Step) -> Step:
        filters = step.query["filters"]
        name = self.one(*spellings.FILTERS.get(step.operation, {"label": ()}))
        if name != "label" and self.chance(0.7):
            value = self.one(*spellings.FILTERS[step.operation][name])
            return replace(step, query=step.query | {"filters": filters | {name: [value]}}, variant=f"{name}:{value}")
        as_sets = {key: dict.fromkeys(values, True) for key, values in filters.items()}
        forms = {
            "filters as sets": as_sets,
            "filters as texts": {key: values[0] for key, values in filters.items()},
            "filters in title case": filters | {name.title(): ["x"]},
            "filters with quotes": json.dumps(filters).replace('"', "'"),
        }
        if name != "label":
            forms |= {
                "filters of both forms": as_sets | {name: ["x"]},
                f"filter {name} null": filters | {name: None},
                f"filter {name} empty": filters | {name: []},
                f"filter {name} empty set": as_sets | {name: {}},
                f"filter {name} of null": filters | {name: [None]},
                f"filter {name} false": as_sets | {name: {spellings.FILTERS[step.operation][name][0]: False}},
                "filter of a number": filters | {name: [1]},
            }
        variant, form = self.entry(forms)
        return replace(step, query=step.query | {"filters": form}, variant=variant)


EXTRA_OPERATIONS = (SloppyGenerator.event_list, SloppyGenerator.prune_until)


def inspection_of(step: Step) -> Step | None:
    """Return the step that reads what the body of a tidy ``step`` is stored in."""
    if step.operation in ("network_create", "volume_create") and step.body["Name"].startswith("@@-"):
        kind = step.operation.removesuffix("_create")
        return Step("GET", f"/{kind}s/{step.body['Name']}", operation=f"{kind}_inspect")
    if step.operation == "image_commit":
        return Step("GET", f"/images/{step.query['repo']}/json", operation="image_inspect")
    containers = {
        "container_create": step.query.get("name", "").replace(" ", "-"),
        "container_update": step.path.split("/")[-2],
        "network_connect": isinstance(step.body, dict) and step.body.get("Container"),
    }
    name = containers.get(step.operation)
    return Step("GET", f"/containers/{name}/json", operation="container_inspect") if name else None
