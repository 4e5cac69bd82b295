"""Holds every command to docs/reference/command-conventions.md. A new command fails until it is listed."""

import re
import shlex
from pathlib import Path

import click
import pytest

from sextant._tools.cli.conventions.formats import FormatOption
from sextant._tools.cli.conventions.groups import SYNONYMS, Group
from sextant._tools.cli.conventions.spellings import RespelledOption, UnlistedOption
from sextant._tools.cli.main import GROUPS, KUBECTL_VERBS, cli
from sextant._tools.cli.registered import ProgramCommand

PAGE = (Path(__file__).parents[3] / "docs/reference/command-conventions.md").read_text()


def paths(text):
    """Expand 'a, b {c d}' to a, b c and b d."""
    found = []
    for entry in text.split(","):
        group, _, names = entry.strip().removesuffix("}").partition("{")
        found += [f"{group}{name}" for name in names.split()] if names else [group]
    return found


REPORTS = paths("""
    status, doctor, why, flows, changes, explain pod, whatif {add-nodes apply}, plan, alerts test, version,
    components, get, apply, api-resources, image {ls verify}, registry {audit garbage-collect}, snapshot list,
    token list, member list, certs check-expiration, ctr plugins ls,
    mesh {analyze envoy-stats explain plan proxy-config proxy-status validate},
    store {get watch history version}, store lease {list timetolive}, store auth status, store user {get list},
    store role {get list}, store endpoint {hashkv health status}, store member list, store alarm list,
    store snapshot status""")
"""They report or list, so they have -o json."""

ASK = paths("forget, dev, changes, snapshot {restore delete}, image prune, node remove, member {remove reset}")
"""They can delete data, so they ask. test_cli_consent.py runs them at a terminal."""

DELETE_UNASKED = {
    "kubectl does not ask": paths("delete"),
    "docker rmi does not ask": paths("image rm"),
    "kubeadm does not ask": paths("token delete"),
    "the registry's own garbage-collect does not ask": paths("registry garbage-collect"),
    "etcdctl does not ask": paths("""
        store {del txn compaction}, store lease revoke, store user delete, store role delete, store member remove"""),
}

OTHERS = {
    "it prints one value, for $(...)": paths(
        "kubeconfig, docker-host, token create, pipeline start, image {attest build push sign}"
    ),
    "it prints a file in that file's format": paths("""
        crds, completion, image {policy-crd sbom}, mesh {gateway inject}, pipeline catalogue, member set-aside"""),
    "it prints text for people, as the original does": paths("help, describe, store check perf"),
    "it passes a stream on": paths("logs, exec, port-forward, pipeline logs, store {lock elect make-mirror}"),
    "it acts, and its exit code is the result": paths("""
        init, up, down, console, join, upgrade, backup, restore, start-afresh, reclaim, wait, telemetry new,
        test {advance lose-node restore-node settle}, node {start stop}, service {install uninstall},
        certs {import rotate-ca}, snapshot {export finish import save}, image {generate-key-pair load pull},
        pipeline {dependencies init report}, mesh image, store {put move-leader defrag migrate},
        store lease {grant keep-alive}, store auth {disable enable}, store user {add grant-role passwd revoke-role},
        store role {add grant-permission revoke-permission}, store member {add promote update}, store alarm disarm,
        store snapshot {restore save}"""),
    "it runs a server": paths("""
        run {api-balancer apiserver bundled-objects console control-plane controllers etcd-member image-policy
        inference managed-alertmanager mesh node node-listeners pipelines policies registry runtime scheduler}"""),
}

PROGRAMS = paths("""
    promtool, run {containerd etcd etcdctl kube-apiserver kube-controller-manager kube-scheduler otelcol
    pilot-discovery prometheus promtool}""")
"""They parse their own arguments, and have the flags and the help of the program that they replace."""

COMPOSE_REPORTS = paths("compose {ps ls images volumes stats events top port version}")
COMPOSE_OTHERS = paths("""
    compose {attach build commit config cp create down exec export kill logs pause pull push restart rm run scale start
    stop unpause up wait watch}""")
"""They ask what Docker Compose asks. For config and export, -o is Docker Compose's output file."""

INTERNAL = paths("snapshot finish, run managed-alertmanager")


def walk(context):
    yield context
    if isinstance(group := context.command, click.Group):
        for name in group.list_commands(context):
            yield from walk(click.Context(group.get_command(context, name), context, name))


def path_of(context):
    return context.command_path.removeprefix("sextant").strip()


@pytest.fixture(scope="module")
def everything():
    return {path_of(context): context for context in walk(click.Context(cli, info_name="sextant"))}


@pytest.fixture(scope="module")
def own(everything):
    """All but Compose's commands. Those have Docker Compose's flags and questions, and tests of their own."""
    return {path: context for path, context in everything.items() if not path.startswith("compose")}


@pytest.fixture(scope="module")
def groups(own):
    return {path: context for path, context in own.items() if isinstance(context.command, click.Group)}


def options_of(context):
    return [option for option in context.command.params if isinstance(option, click.Option)]


def flags_of(context):
    return {flag for option in options_of(context) for flag in (*option.opts, *option.secondary_opts)}


def parsed(context, words):
    """Return a command's values and other arguments. Nothing is converted or called, so no file has to exist."""
    values, rest, _ = context.command.make_parser(context).parse_args(list(words))
    return values, rest


def test_every_command_is_classified(own, groups):
    classified = {*REPORTS, *ASK, *PROGRAMS}.union(*DELETE_UNASKED.values(), *OTHERS.values())
    assert own.keys() - groups.keys() == classified
    assert {path for path, context in own.items() if isinstance(context.command, ProgramCommand)} == set(PROGRAMS)


def test_every_command_of_compose_is_classified_and_has_an_example(everything):
    verbs = {path: context for path, context in everything.items() if path.startswith("compose ")}
    verbs = {path: context for path, context in verbs.items() if not context.command.hidden}
    assert verbs.keys() == {*COMPOSE_REPORTS, *COMPOSE_OTHERS}
    assert [path for path in COMPOSE_REPORTS if "-o" not in flags_of(verbs[path])] == []
    assert [
        path for path, context in verbs.items() if f"sextant {path}" not in context.get_help().partition("Example")[2]
    ] == []


@pytest.mark.parametrize(
    "spelling", ["-o json", "-ojson", "-o=json", "--output json", "--output=json", "--format json", "--json"]
)
def test_every_report_takes_json_in_each_usual_spelling(own, spelling):
    for path in REPORTS:
        (option,) = (one for one in options_of(own[path]) if isinstance(one, FormatOption))
        values, _ = parsed(own[path], spelling.split())
        assert option.type_cast_value(own[path], values[option.name]) == "json", path


def test_the_json_of_every_report_is_documented():
    forms = PAGE.partition("## Output for programs")[2].partition("\n## ")[0]
    named = set(re.findall(r"`([a-z -]+)`", "".join(re.findall(r"(?m)^\|[^|]*", forms))))
    missing = [path for path in REPORTS if not {path, path.split()[0]} & named and path != "ctr plugins list"]
    assert missing == []


def test_o_means_a_format_except_where_the_original_has_a_file(own):
    others = [
        path
        for path, context in own.items()
        for option in options_of(context)
        if "-o" in option.opts and not isinstance(option, FormatOption)
    ]
    assert others == ["delete", "image build"]  # kubectl delete has only -o name


def test_a_command_that_asks_can_be_told_yes_and_is_documented(own):
    section = PAGE.partition("## Questions")[2].partition("\n## ")[0]
    assert [path for path in ASK if "--yes" not in flags_of(own[path])] == []
    unasked = [path for found in DELETE_UNASKED.values() for path in found if not path.startswith("store")]
    assert [path for path in (*ASK, *unasked) if f"`{path}" not in section] == []


@pytest.mark.parametrize(("long", "short"), [("--yes", "-y"), ("--detach", "-d"), ("--output", "-o")])
def test_a_long_flag_has_its_usual_letter(own, long, short):
    options = [(path, option) for path, context in own.items() for option in options_of(context)]
    assert [path for path, option in options if long in option.opts and short not in option.opts] == []


def test_composes_yes_has_its_usual_letter(everything):
    assert [path for path, context in everything.items() if flags_of(context) & {"-y", "--yes"} == {"--yes"}] == []
    assert parsed(everything["compose"], ["-y", "up"]) == ({"approves_all": True}, ["up"])


@pytest.mark.parametrize(("command", "said"), [("compose", "stays on them"), ("compose watch", "moves the project")])
def test_composes_help_says_when_a_project_runs_as_workloads(cli, command, said):
    assert said in " ".join(cli(*command.split(), "--help").out.split())


def test_cert_is_certs(cli):
    asked = cli("cert", "list", "--help")
    assert (asked.code, asked.out) == (0, cli("certs", "check-expiration", "--help").out)


@pytest.mark.parametrize("words", ["a.tar", "-i a.tar", "--input=a.tar"])
def test_image_load_takes_dockers_flag(cli, tmp_path, monkeypatch, words):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "a.tar").touch()
    requests = []
    monkeypatch.setattr("sextant._tools.cli.commands.image._call", lambda _, *request: requests.append(request) or {})
    assert cli("image", "load", *words.split()).code == 0
    assert requests == [("ImportImage", {"path": str(tmp_path / "a.tar")})]


@pytest.mark.parametrize(("words", "said"), [("", "Missing argument 'ARCHIVE'"), ("- -i -", "not both")])
def test_image_load_takes_one_archive(cli, words, said):
    refused = cli("image", "load", *words.split())
    assert refused.code == 2
    assert said in refused.err


def test_every_spelling_of_a_verb_works_where_one_does(groups):
    for path, context in groups.items():
        group = context.command
        assert isinstance(group, Group), path
        for spellings in SYNONYMS:
            for name in set(spellings) & set(group.list_commands(context)):
                meant = group.get_command(context, name).callback
                for word in spellings:
                    assert group.resolve_command(context, [word])[1].callback is meant, f"{path} {word}"


def test_every_alias_leads_to_a_command(own, groups):
    for path, context in groups.items():
        for words in context.command.aliases.values():
            assert f"{path} {words}".strip() in own


def test_every_summary_is_a_whole_sentence(groups, cli):
    for path, context in groups.items():
        printed = "".join(cli(*path.split(), "--help").out.split())
        for name, summary in context.command.summaries(context).items():
            assert re.fullmatch(r"[A-Z].*[^.]\.", summary), f"{path} {name}: {summary}"
            assert not path or "".join(summary.split()) in printed, f"{path} {name}"


def test_help_shows_what_the_flag_shows(everything, cli):
    for path in everything.keys() - {*PROGRAMS}:
        asked = cli("help", *path.split())
        assert (asked.code, asked.err) == (0, ""), path
        assert asked.out == cli(*path.split(), "--help").out, path


def example_lines(context):
    """Return the arguments of each ``sextant`` command in a command's examples."""
    block = (context.command.help or "").partition("\b\n")[2].replace("\\\n", " ")
    found = []
    for line in block.splitlines():
        without_comment = re.split(r"\s{2,}", line.strip())[0]
        without_comment = re.sub(r"\$\((?!sextant)[^)]*\)", "OUTPUT", without_comment)
        commands = re.findall(r"(?:^|[|&(] ?|until )sextant(?= |$)([^|&;)<>]*)", without_comment)
        found += map(shlex.split, commands)
    return found


def resolved(root, words):
    """Parse a command line down to its command, refuse what that would refuse, and return the commands' paths."""
    context, passed = root, []
    while True:
        passed.append(path_of(context))
        command = context.command
        if isinstance(command, ProgramCommand) or passed[-1].startswith("compose"):
            return passed
        values, rest = parsed(context, [re.sub(r"^(--[\w-]+)=(true|false)$", r"\1", word) for word in words])
        check_values(context, values)
        if not isinstance(command, click.Group):
            assert rest == []
            return passed
        if not rest or "--" in words[: len(words) - len(rest)] or (rest[0] in KUBECTL_VERBS and context is root):
            return passed
        name, inner, words = command.resolve_command(context, rest)
        context = click.Context(inner, context, name)


def check_values(context, values):
    for parameter in context.command.params:
        value = values.get(parameter.name)
        is_given = isinstance(value, str | bool) or (isinstance(value, list | tuple) and len(value) > 0)
        assert is_given or not parameter.required, f"{parameter.name} is missing"
        if isinstance(value, str) and isinstance(parameter.type, click.Choice):
            parameter.type_cast_value(context, value)


def test_every_command_has_an_example_and_all_examples_parse(own):
    faults = []
    for path in own.keys() - {*PROGRAMS, *INTERNAL}:
        shown = set()
        for words in example_lines(own[path]):
            try:
                shown.update(resolved(own[""], words))
            except (click.ClickException, AssertionError) as error:
                faults.append(f"{path}: sextant {shlex.join(words)}: {error}")
        if path not in shown and not any(own[other].command.callback is own[path].command.callback for other in shown):
            faults.append(f"{path} has no example")
    assert faults == []


@pytest.mark.parametrize("line", ["status --wide", "status -o table", "snapshot save", "down now", "image lz"])
def test_a_wrong_example_would_be_noticed(own, line):
    with pytest.raises((click.ClickException, AssertionError)):
        resolved(own[""], line.split())


def unlisted_spellings(own, groups):
    found = set()
    for path, context in groups.items():
        group = context.command
        names = set(group.list_commands(context)) - group.summaries(context).keys()
        found |= {f"{path} {name}" for name in names}
    for path, context in own.items():
        for option in options_of(context):
            if isinstance(option, UnlistedOption):
                found |= {f"{path} {flag}" for flag in (*option.opts, *option.secondary_opts)}
            elif isinstance(option, RespelledOption) and not isinstance(option, FormatOption):
                found |= {f"{path} {flag}" for flag in option.unlisted}
    return found - {*INTERNAL}


def test_the_page_has_every_spelling_that_the_help_leaves_out(own, groups):
    assert {words for words in unlisted_spellings(own, groups) if f"`{words}`" not in PAGE} == set()


@pytest.mark.parametrize(
    ("command", "shown", "unlisted"),
    [
        ("run", "etcd", "etcdctl"),
        ("run", "prometheus", "promtool"),
        ("ctr plugins", "ls", "list"),
    ],
)
def test_the_help_shows_one_of_two_forms(cli, command, shown, unlisted):
    listed = re.findall(r"(?m)^  (?:-\w, )?([\w-]+)", cli(*command.split(), "--help").out)
    assert (shown in listed, unlisted in listed) == (True, False)


@pytest.mark.parametrize(
    "words",
    [
        "up --no-node",
        "join --node",
        "dev --local",
        "why --traces=URL",
        "test --controllers=x",
        "whatif drain a",
        "store status",
        "run store",
        "run metrics",
        "run telemetry",
    ],
)
def test_a_former_spelling_is_refused(cli, words):
    refused = cli(*words.split(), "--help")
    assert (refused.code != 0, refused.out) == (True, "")


def test_only_kubectls_commands_are_listed_as_kubectls():
    kubectls = {"get", "describe", "apply", "delete", "logs", "exec", "port-forward", "wait", "api-resources"}
    assert GROUPS["Resources (as in kubectl)"].keys() == kubectls
    assert GROUPS["Images"].keys() == {"image", "registry"}
