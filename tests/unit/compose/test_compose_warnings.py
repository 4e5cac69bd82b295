"""Code chooses among warnings by their fields, whatever words the names in a project happen to contain."""

import pytest

from sextant._tools.compose.configs.planning import plan_project
from sextant._tools.compose.configs.plans import Place
from sextant._tools.compose.definition import Choice, load_definition
from sextant._tools.compose.options import ServiceOptions
from sextant._tools.project.errors import DevError


@pytest.fixture
def define(tmp_path):
    def define(services):
        (tmp_path / "Dockerfile").write_text("FROM scratch")
        (tmp_path / "compose.yaml").write_text(f"services: {{{services}}}")
        return load_definition(Choice(directory=str(tmp_path)))

    return define


def warnings_of(definition, *services):
    options = ServiceOptions(directory=definition.directory, name="shop", define=lambda: definition, services=services)
    return options.contents().compose.warnings


def test_a_warning_names_its_service_and_keys(define):
    definition = define(
        "builder: {image: 'x${NOBODY}', command: a | b, cpu_count: 1}, a: {build: {context: ., isolation: x}}"
    )
    warnings = warnings_of(definition, "builder", "a")
    assert [(one.service, one.keys, one.variable) for one in warnings] == [
        ("builder", ("command",), ""),
        ("", (), "NOBODY"),
        ("a", ("build.isolation",), ""),
        ("builder", ("cpu_count",), ""),
    ]
    assert [one.text for one in warnings if one.is_about("build")] == [
        "compose.yaml: service a: ignoring build.isolation"
    ]
    plan = plan_project(definition, Place("shop", "dev-shop", definition.directory / "data"), ["builder"])
    assert [(one.service, one.keys) for one in plan.warnings[2:]] == [(one.service, one.keys) for one in warnings[3:]]


def test_only_the_chosen_services_are_warned_of_whatever_their_values_say(define):
    definition = define(
        "a: {image: x, deploy: {endpoint_mode: ': service b: '}}, b: {image: x, cpu_count: 1, command: a | b}"
    )
    assert [(one.service, one.keys) for one in warnings_of(definition, "a")] == [
        ("b", ("command",)),
        ("a", ("deploy.endpoint_mode",)),
    ]


@pytest.mark.parametrize(("keys", "suggests_sample"), [("image: '${NOBODY?}'", True), ("image: x, variable: 1", False)])
def test_only_an_error_of_variables_suggests_the_sample(define, tmp_path, keys, suggests_sample):
    (tmp_path / ".env.example").write_text("NOBODY=x")
    with pytest.raises(DevError) as raised:
        define(f"a: {{{keys}}}")
    assert (".env.example" in str(raised.value)) == suggests_sample


def test_a_build_context_outside_the_project_is_a_warning_of_the_build(define, tmp_path):
    definition = define(f"a: {{build: {{context: ., additional_contexts: [b={tmp_path.parent}]}}}}")
    assert [one.keys for one in warnings_of(definition, "a")] == [("build.additional_contexts",)] * 2
