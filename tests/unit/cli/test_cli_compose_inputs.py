"""Which of a project's inputs each verb of ``sextant compose`` needs, and when it gives up."""

import json
import os
from itertools import count
from unittest.mock import AsyncMock, Mock

import pytest

from sextant._shared.kube.kinds.projects import CONTAINER_NAME_ANNOTATION, SERVICE_ANNOTATION
from sextant._tools.cli.main import cli
from sextant._tools.compose.cluster.session import REMOVED_BY, Session
from sextant._tools.compose.commands import pull
from sextant._tools.compose.definition import Choice, load_definition
from sextant._tools.compose.errors import RefusalError
from sextant._tools.compose.options import ServiceOptions
from sextant._tools.compose.workloads import run
from sextant._tools.project.errors import DevError
from tests.support.cli_runner import CliRunner
from tests.unit.cli.test_cli_compose_command import compose, folder  # noqa: F401 - a fixture


def define(text):
    (load_definition(Choice()).directory / "compose.yaml").write_text(text)
    return load_definition(Choice())


@pytest.mark.parametrize(
    ("keys", "message"), [("env_file: gone", "gone not found"), ("container_name: x", '"x" is already in use')]
)
def test_only_creating_a_service_needs_its_env_file_and_its_name(keys, message):
    define(f"services: {{db: {{image: x, container_name: x}}, web: {{image: x, {keys}}}}}")
    assert [compose(line).exit_code for line in ("down", "config db", "config --services")] == [0, 0, 0]
    assert [message in compose(line).stderr for line in ("up", "create", "config")] == [True] * 3


def test_a_service_starts_without_the_secrets_and_contexts_of_others():
    definition = define("services: {a: {image: x}, b: {build: gone, secrets: [s]}}\nsecrets: {s: {file: gone}}")

    def contents(name):
        return ServiceOptions(definition.directory, "shop", define=lambda: definition, services=[name]).contents()

    assert list(contents("a").compose.deferred) == ["a"]
    with pytest.raises(DevError, match="gone"):
        contents("b")


def test_config_of_a_service_has_only_its_resources():
    assert list(json.loads(compose("config --format json db").stdout)) == ["name", "services", "networks", "volumes"]


async def test_pull_renews_latest_and_fails_for_an_image_that_can_be_built(monkeypatch):
    definition = define("services: {a: {image: a, build: .}, b: {image: 'b:1'}}")
    session = AsyncMock(open=AsyncMock(return_value=definition), output=Mock(is_quiet=False))
    monkeypatch.setattr(pull, "try_pulls", AsyncMock(side_effect=lambda _, images: {one: one for one in images}))
    with pytest.raises(RefusalError, match=r"^a$"):
        await pull._pull(session, pull.PullOptions(policy="missing"))
    assert session.output.warn.call_args.args[0].endswith("sextant compose build a")


async def test_run_gives_up_on_a_container_that_never_starts():
    status = {"conditions": [{"type": "PodScheduled", "status": "False", "message": "no memory"}]}
    pod = {"kind": "Pod", "metadata": {"name": "a", "uid": "a"}, "spec": {"containers": [{"name": "web"}]}}
    session = AsyncMock()
    session.runtime.call.return_value = {}
    session.client.get.return_value = pod | {"status": status}
    session.client.clock.monotonic = count(step=400).__next__
    with pytest.raises(RefusalError, match="web has not started in time: not scheduled: no memory"):
        await run._wait_for_start(session, pod)


@pytest.mark.parametrize(("is_killed", "phase", "left"), [(True, "Failed", 0), (False, "Failed", 1), (True, "", 1)])
async def test_the_ended_container_of_a_killed_run_is_removed(is_killed, phase, left):
    pid = 1 << 30 if is_killed else os.getpid()
    marks = {CONTAINER_NAME_ANNOTATION: "a", SERVICE_ANNOTATION: "a", REMOVED_BY: str(pid)}
    pod = {"metadata": {"annotations": marks}, "spec": {"containers": [{"name": "a"}]}, "status": {"phase": phase}}
    session = AsyncMock()
    session.client.list.return_value = {"items": [pod]}
    assert (len(await Session.one_offs(session)), session.delete_pod.await_count) == (left, 1 - left)


def test_a_verb_that_only_compose_has_is_suggested():
    assert "\tcompose restart" in CliRunner().invoke(cli, ["restart", "web"]).stderr


def test_a_hash_needs_the_env_file_that_it_covers():
    define("services: {a: {image: x}, b: {image: x, env_file: gone}}")
    assert [compose(f"config {flags}").exit_code for flags in ("--hash a", "--no-env-resolution --hash b")] == [0, 0]
    assert "gone not found" in compose("config --hash b").stderr


def test_a_service_that_cannot_start_has_a_hash():
    define("{services: {a: {image: x, models: [llm]}}, models: {llm: {model: ai/example}}}")
    hashed = compose("config --hash a")
    assert (hashed.exit_code, hashed.stdout.split()[0]) == (0, "a")


@pytest.mark.parametrize(
    ("words", "answer"),
    [
        (["compose", "exec", ""], "db tool web :4"),
        (["-f", "sub/c.yaml", "logs", "-f", "db", "w"], "web :4"),
        (["up", "--no-rec"], "--no-recreate :4"),
        (["-f", "absent.yaml", "up", ""], ":0"),
    ],
)
def test_dockers_shell_completion_gets_services_and_flags(words, answer):
    assert CliRunner().invoke(cli, ["compose", "__complete", *words]).stdout.split() == answer.split()


def test_compatibility_names_an_image_as_compose_1_did(monkeypatch):
    assert compose("--compatibility config --images tool").stdout == "shop_tool\n"
    monkeypatch.setenv("COMPOSE_COMPATIBILITY", "true")
    assert compose("config --images tool").stdout == "shop_tool\n"


def test_all_resources_keeps_what_no_service_uses():
    define("services: {a: {image: x}}\nvolumes: {spare: }\nnetworks: {back: }")
    assert compose("config --networks").stdout.split() == ["default"]
    assert compose("--all-resources config --networks a").stdout.split() == ["back", "default"]
    assert (
        json.loads(compose("--all-resources config --format json").stdout)["volumes"]["spare"]["name"] == "shop_spare"
    )


def test_config_without_interpolation_has_what_is_implied():
    define("services: {a: {image: '${X:-a}', links: [b]}, b: {image: b}}\nvolumes: {data: }")
    document = json.loads(compose("config --no-interpolate --format json").stdout)
    service = document["services"]["a"]
    assert (service["image"], service["networks"], list(service["depends_on"])) == ("${X:-a}", {"default": None}, ["b"])
    assert document["networks"] == {"default": {"name": "shop_default"}}
    assert document["volumes"] == {"data": {"name": "shop_data"}}


def test_config_lists_the_models_that_services_use():
    define("services: {a: {image: a, models: [chat]}}\nmodels: {chat: {model: ai/small}, spare: {model: ai/large}}")
    assert compose("config --models").stdout == "ai/small\n"


def test_a_line_of_an_env_file_counts_before_that_of_an_earlier_file(folder):  # noqa: F811
    (folder / "local.env").write_text('DB=local\nURL="db://${DB}"\nNAME=shop\n')
    (folder / "staging.env").write_text('BEFORE=$DB\nDB=staging\nURL="db://${DB}/${NAME}"\n')
    (folder / "inner.yaml").write_text("services: {included: {image: i, environment: [BEFORE, URL]}}")
    files = "[local.env, staging.env]"
    own = define(
        f"{{include: [{{path: inner.yaml, env_file: {files}}}], services: {{own: {{image: i, env_file: {files}}}}}}}"
    )
    flagged = load_definition(Choice(files=("inner.yaml",), env_files=("local.env", "staging.env")))
    for service in (own.services["own"], own.services["included"], flagged.services["included"]):
        assert (service["environment"]["BEFORE"], service["environment"]["URL"]) == ("local", "db://staging/shop")
