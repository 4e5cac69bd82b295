"""Reading Compose files. tests/conformance/test_compose_config.py checks the expected values against Compose."""

import codecs
import contextlib
import json
import os
import random

import pytest

from sextant._tools.project.compose_file import shapes
from sextant._tools.project.compose_file.loading import find_compose_files, load_model
from sextant._tools.project.compose_file.schema import PROJECT, SERVICE
from sextant._tools.project.errors import DevError
from sextant._tools.project.sources.boundary import Boundary, OutsideProjectError
from tests.support.compose_generator import ATTRIBUTES
from tests.support.compose_projects import (
    INVALID,
    RECORDED,
    VALID,
    invalid_project,
    our_model,
    portable,
    write_project,
)

ENCODINGS = {
    "UTF-8": str.encode,
    "BOM and CRLF": lambda text: codecs.BOM_UTF8 + text.replace("\n", "\r\n").encode(),
    "UTF-16": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
}


@pytest.mark.parametrize("encoding", ENCODINGS)
@pytest.mark.parametrize("title", VALID)
def test_a_project_is_read_as_compose_reads_it(tmp_path, title, encoding):
    directory = write_project(tmp_path, VALID[title], ENCODINGS[encoding])
    for file in tmp_path.rglob("*"):
        if encoding == "UTF-16" and file.is_file() and file.suffix not in (".yaml", ".yml"):
            file.write_text(file.read_text("utf-16"))
    assert portable(our_model(directory).document, directory) == json.loads(RECORDED.read_text())[title]


@pytest.mark.parametrize(("text", "message"), INVALID)
def test_an_error_names_the_file_and_the_attribute(tmp_path, text, message):
    directory = write_project(tmp_path, invalid_project(text))
    with pytest.raises(DevError) as raised:
        our_model(directory)
    assert portable(str(raised.value), directory).startswith(f"/project/compose.yaml: {message}")


@pytest.mark.parametrize(
    ("attribute", "message"),
    [("tty: 5", "tty: must be true"), ("dns: ", "dns: has no value"), ("depends_on: [b]", "")],
)
def test_an_error_in_an_override_names_that_file(tmp_path, attribute, message):
    files = {"compose.yaml": "services: {a: {image: a}}", "compose.override.yaml": f"services: {{a: {{{attribute}}}}}"}
    with pytest.raises(DevError, match=f"compose.override.yaml: services.a.{message}"):
        our_model(write_project(tmp_path, files))


def test_the_model_lists_its_inputs_and_what_it_leaves_out(tmp_path):
    directory = write_project(tmp_path, VALID["variables"])
    model = our_model(directory)
    assert {file.name for file in model.files} == {*VALID["variables"], "absent.env"}
    assert [one.text for one in model.warnings] == ["compose.yaml: the variable NOBODY is not set and counts as empty"]
    assert model.inactive_services == {"debug": ["debug"]}
    assert (model.variables["TAG"], model.variables["FROM_SHELL"]) == ("15", "shell")


def test_deprecated_extensions_are_reported(tmp_path):
    watch = "{watch: [{path: ., action: sync, target: /app, x-initialSync: true}]}"
    text = f"x-develop: 1\nservices: {{a: {{image: a, x-develop: {{}}}}, b: {{build: ., develop: {watch}}}}}"
    assert [one.text for one in our_model(write_project(tmp_path, {"compose.yaml": text})).warnings] == [
        "compose.yaml: services.a: ignoring the deprecated key 'x-develop'; write 'develop'",
        "compose.yaml: services.b.develop.watch[0]: ignoring the deprecated key 'x-initialSync'; write 'initial_sync'",
    ]


def test_a_shell_operator_in_a_command_is_reported(tmp_path):
    (warning,) = (one.text for one in our_model(write_project(tmp_path, VALID["short syntax"])).warnings)
    assert warning.startswith("compose.yaml: services.job.command: as in Compose, no shell runs it, so '&& make test'")


@pytest.mark.parametrize(("profiles", "active"), [((), "ab"), (["two"], "ac"), (["*"], "abc")])
def test_chosen_profiles_replace_those_of_the_environment(tmp_path, profiles, active):
    text = "services: {a: {image: a}, b: {image: a, profiles: [one]}, c: {image: a, profiles: [two]}}"
    file = write_project(tmp_path, {"compose.yaml": text}) / "compose.yaml"
    assert "".join(load_model([file], {"COMPOSE_PROFILES": "one"}, profiles=profiles).document["services"]) == active


def test_the_project_name_of_the_environment_comes_first(tmp_path):
    file = write_project(tmp_path, {"compose.yaml": "name: own\nservices: {a: {image: a}}"}) / "compose.yaml"
    assert load_model([file], {"COMPOSE_PROJECT_NAME": "other"}).document["name"] == "other"
    with pytest.raises(DevError, match="COMPOSE_PROJECT_NAME is 'A b'"):
        load_model([file], {"COMPOSE_PROJECT_NAME": "A b"})


def test_the_env_file_of_a_project_without_compose_is_not_parsed(tmp_path):
    assert find_compose_files(write_project(tmp_path, {".env": "source ./other; A=$(b"}), {}) == []


@pytest.mark.parametrize(
    "text",
    [
        "include: [../private/compose.yaml]",
        "include: [link/compose.yaml]",
        "include: [{path: other.yaml, env_file: ../private/.env}]",
        "include: [{path: other.yaml, project_directory: ../private}]",
        "services: {a: {extends: {file: ../private/compose.yaml, service: a}}}",
        "services: {a: {image: a, env_file: [{path: link/.env, required: false}]}}",
        "services: {a: {image: a, env_file: ../private/absent}}",
        "services: {a: {image: a, label_file: ~/.env}}",
    ],
)
def test_no_file_outside_the_boundary_is_read(tmp_path, text):
    files = {"../private/.env": "A=1", "../private/compose.yaml": "services: {a: {image: a}}"}
    directory = write_project(tmp_path, {"compose.yaml": text, "other.yaml": "services: {b: {image: b}}", **files})
    (directory / "link").symlink_to(tmp_path / "private")
    arguments = [directory / "compose.yaml"], {"HOME": str(tmp_path / "private")}
    with pytest.raises(OutsideProjectError, match="--allow-path"):
        load_model(*arguments, Boundary.of(directory))
    if "absent" not in text:
        load_model(*arguments, Boundary.of(directory, [tmp_path / "private"]))


def test_a_named_pipe_is_not_opened(tmp_path):
    directory = write_project(tmp_path, {"compose.yaml": "include: [pipe]"})
    os.mkfifo(directory / "pipe")
    with pytest.raises(DevError, match="pipe is not a file"):
        our_model(directory)


ALIASES = "x-0: &0 [a, a]\n" + "".join(f"x-{n + 1}: &{n + 1} [*{n}, *{n}]\n" for n in range(40))
EXTENDS = "services:\n" + "".join(f"  s{n}: {{extends: s{n + 1}}}\n" for n in range(40))
INCLUDES = {f"{n}.yaml": f"include: [{n + 1}.yaml, {n + 1}.yaml]" for n in range(30)} | {"30.yaml": "services: {}"}


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({"compose.yaml": ALIASES}, "excessive aliasing"),
        ({"compose.yaml": "x-a: " + "[" * 900 + "]" * 900}, "nested more than 50 deep"),
        ({"compose.yaml": EXTENDS}, "nested more than 32 deep"),
        ({"compose.yaml": "include: [0.yaml]", **INCLUDES}, "expands to more than"),
        ({"compose.yaml": "services: {a: {ports: [1-9000, 1-9000]}}"}, "expands to more than"),
        ({"compose.yaml": "#" * 2**20 + "\n"}, "larger than 1 MiB"),
        ({"compose.yaml": "", ".env": "A=aa\n" + "A=$A$A\n" * 60}, r"\.env:\d+: .* longer than"),
    ],
)
def test_a_project_past_a_limit_is_refused(tmp_path, monkeypatch, files, message):
    monkeypatch.setattr(shapes, "MAX_VALUES", 30_000)
    with pytest.raises(DevError, match=message):
        our_model(write_project(tmp_path, files))


@pytest.mark.slow
def test_any_value_of_any_attribute_is_read_or_refused(tmp_path):
    generator = random.Random(1)
    values = [value for choices in ATTRIBUTES.values() for value in choices]
    odd = [
        "null",
        "[null]",
        "{a: null}",
        "''",
        "['']",
        "[[]]",
        "[{}]",
        "1.5",
        '"\\0"',
        "!reset",
        "{a: {}}",
        "{file: ''}",
    ]
    directory = write_project(tmp_path, {"a.env": "", "b.env": ""})
    for key in [*SERVICE.fields, *PROJECT.fields]:
        for value in [*generator.sample(odd, 3), generator.choice(values)]:
            layers = (f"{key}: {text}" for text in (generator.choice(ATTRIBUTES.get(key, [value])), value))
            prefix = "services:\n a:\n  provider: {type: a}\n  " if key in SERVICE.fields else ""
            (directory / "compose.yaml").write_text("\n---\n".join(prefix + layer for layer in layers))
            with contextlib.suppress(DevError):
                assert json.dumps(our_model(directory).document)
