"""Lists for the developer's reference pages: Compose, pipelines, inference and operators."""

import ast
import inspect
import re
from collections.abc import Callable, Iterator
from dataclasses import fields
from itertools import pairwise
from pathlib import Path

import click
import msgspec
import yaml

from doc_blocks import names, table
from sextant._cluster.addons.inference.config import Source, Stage
from sextant._shared.kube.apimachinery.admission import Review, admission_rule
from sextant._shared.kube.client.controller.custom import crd
from sextant._shared.kube.client.controller.operator import Operator
from sextant._shared.kube.client.controller.reconciliation import Context
from sextant._tools.cli.compose.link import docker
from sextant._tools.cli.main import cli
from sextant._tools.project.compose_file.schema import SERVICE_KEYS

SOURCE = Path(__file__).resolve().parents[3] / "src/sextant"


def compose_keys() -> str:
    by_outcome: dict[tuple[str, str], list[str]] = {}
    for key, row in SERVICE_KEYS.items():
        if row.ignored or row.refused:
            outcome = "refused" if row.refused else "ignored with a warning"
            by_outcome.setdefault((outcome, row.ignored or row.refused), []).append(key)
    rows = [(names(sorted(keys)), *outcome) for outcome, keys in sorted(by_outcome.items())]
    return table(["Key", "Is", "Because"], rows)


def docker_commands() -> str:
    rows = [
        (f"`{name}`", _flags(command))
        for name, command in _subcommands(docker)
        if not name.startswith(("compose", "container"))  # in cli.md, and synonyms
    ]
    return table(["Command", "Flags"], rows)


def _command(name: str) -> click.Command | None:
    return cli.get_command(click.Context(cli), name)


def _subcommands(group: click.Command | None, prefix: str = "") -> Iterator[tuple[str, click.Command]]:
    assert isinstance(group, click.Group), "it has subcommands"
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        if isinstance(command, click.Group):
            yield from _subcommands(command, f"{prefix}{name} ")
        elif command and not command.hidden:
            yield prefix + name, command


def _flags(command: click.Command) -> str:
    return names(max(one.opts, key=len) for one in command.params if isinstance(one, click.Option) and not one.hidden)


def pipeline_tasks() -> str:
    tasks = yaml.safe_load_all((SOURCE / "_cluster/addons/pipelines/catalogue.yaml").read_text())
    return names(task["metadata"]["name"] for task in tasks)


def instrumentation_packages() -> str:
    assets = SOURCE / "_cluster/addons/instrumentation/assets"
    python, nodejs, java = ((assets / f"{name}.lock").read_text() for name in ("python", "nodejs", "java"))
    python_sdks = re.findall(r"(\S+) opentelemetry-sdk==(\S+)", python)
    (nodejs_sdk,) = re.findall(r"sdk-trace-node (\S+)", nodejs)
    (agent,) = re.findall(r"javaagent-(\S+)\.jar", java)
    rows = [
        ("Python", ", ".join(f"{sdk} from Python {oldest}" for oldest, sdk in python_sdks), _instrumented(python)),
        ("Node.js", nodejs_sdk, _instrumented(nodejs)),
        ("Java", agent, "all of the agent's"),
    ]
    return table(["Language", "SDK or agent", "Instrumentations"], rows)


def _instrumented(lock: str) -> str:
    return ", ".join(sorted(set(re.findall(r"opentelemetry[-/]instrumentation-([\w-]+)", lock))))


def frame_source_keys() -> str:
    return _keys(Source)


def camera_stage_keys() -> str:
    return _keys(Stage)


def _keys(struct: type[msgspec.Struct]) -> str:
    """Return a table of a configuration's fields, each with the docstring below it."""
    (definition,) = ast.parse(inspect.getsource(struct)).body
    assert isinstance(definition, ast.ClassDef), "a struct is a class"
    meanings = {
        ast.unparse(field.target): ast.literal_eval(below.value).replace("``", "`")
        for field, below in pairwise(definition.body)
        if isinstance(field, ast.AnnAssign) and isinstance(below, ast.Expr)
    }
    rows = [
        (f"`{field.name}`", "required" if field.required else f"`{_json(field.default)}`", meanings[field.name])
        for field in msgspec.structs.fields(struct)
    ]
    return table(["Key", "Default", "Meaning"], rows)


def operator_kinds() -> str:
    return _function("@", crd)


def operator_decorators() -> str:
    members = (
        "reconciler", "timer", "daemon", "on_delete", "on_startup", "on_shutdown", "health_check", "validator",
        "mutator", "converter",
    )  # fmt: skip
    return "\n\n".join(_function("@app.", getattr(Operator, name)) for name in members)


def operator_context() -> str:
    methods = [
        _function(
            "await ctx." if inspect.iscoroutinefunction(getattr(Context, name)) else "ctx.", getattr(Context, name)
        )
        for name in ("apply", "create_once", "get", "patch", "delete", "event", "now")
    ]
    properties = [f"**`ctx.{name}`**<br>\n{_docstring(getattr(Context, name))}" for name in ("client", "logger")]
    return "\n\n".join(methods + properties)


def admission_rules() -> str:
    return f"{_function('@', admission_rule)}\n\n`review` has {names(field.name for field in fields(Review))}."


def _function(prefix: str, function: Callable[..., object]) -> str:
    """Return how a function is called, without types, and its docstring."""
    parameters = [one for one in inspect.signature(function).parameters.values() if one.name != "self"]
    signature = str(inspect.Signature([one.replace(annotation=one.empty) for one in parameters]))
    signature = re.sub(r"<(?:class '|function )(\w+)[^>]*>", r"\1", signature)
    if signature == "(function)":  # a decorator without arguments
        signature = ""
    return f"**`{prefix}{function.__name__}{signature}`**<br>\n{_docstring(function)}"


def _docstring(member: object) -> str:
    text = inspect.getdoc(member)
    assert text, f"{member} has a docstring"
    return text.replace("``", "`")


def _json(value: object) -> str:
    return msgspec.json.encode(value).decode()
