"""The three outcomes, what fails a check, acceptances, and the list of changes."""

import orjson
import pytest

from sextant._tools.cli import planrun
from sextant._tools.cli.main import main
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.formats import FORMATS, as_markdown, as_text, scrubbed
from sextant._tools.plan.model import Snapshot
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.report import Entry, Report, Restart, Unchecked, Write
from sextant._tools.plan.verdict import identify

WEB = ObjectRef("Deployment", "shop", "web", "apps")
PROBLEM = Entry("refused", WEB, "refused (validation)", ("spec.replicas: must not be negative",))
OTHER_PROBLEM = Entry("refused", WEB, "refused (validation)", ("spec.selector: Required value",))
OPTIONAL = {
    "incomplete": ("not_checked", "notChecked", Unchecked("scheduling", "nodes could not be read")),
    "downtime": ("restarts", "restarts", Restart(WEB, 1, (), 1, 0, 1)),
    "notes": ("notes", "notes", Entry("scale", WEB, "scales from 1 to 2")),
}


def report_of(**parts):
    return Report(context="test", taken_at="", **parts)


@pytest.fixture
def run(monkeypatch, capsys):
    def command(report, *arguments):
        async def make_plan(*_arguments, **_options):
            return report

        monkeypatch.setattr(planrun, "load", lambda _path: Snapshot("test", {}, 0))
        monkeypatch.setattr(planrun, "make_plan", make_plan)
        with pytest.raises(SystemExit) as end:
            main(["plan", "--from", "file", *arguments])
        return end.value.code, capsys.readouterr().out

    return command


def test_an_incomplete_plan_says_so_and_keeps_its_exit_code_and_verdict(run):
    report = report_of(not_checked=[OPTIONAL["incomplete"][2]])
    assert run(report)[1].endswith("Plan: not fully checked. Not checked: scheduling.\n")
    code, output = run(report, "-o=json")
    document = orjson.loads(output)
    assert (code, document["outcome"], document["failures"]) == (0, "incomplete", [])


@pytest.mark.parametrize("kind", OPTIONAL)
def test_a_finding_fails_only_on_request_and_until_it_is_accepted(run, kind):
    part, key, finding = OPTIONAL[kind]
    report = report_of(**{part: [finding]})
    code, output = run(report, "--fail-on", ",".join(OPTIONAL.keys() - {kind}), "-o=json")
    assert code == 0
    its_id = orjson.loads(output)[key][0]["id"]
    code, output = run(report, "--fail-on", kind)
    assert (code, f"ID: {its_id}" in output, f"Fails on: {kind}." in output) == (1, True, True)
    assert run(report, "--fail-on", kind, "--accept", f"{its_id.upper()}=known")[0] == 0


def test_an_acceptance_covers_one_problem_and_is_reported_if_it_covers_none(run):
    accept = f"--accept={identify(PROBLEM)}=fixed by hand, with password=hunter2"
    code, output = run(report_of(problems=[PROBLEM]), accept)
    assert (code, "is accepted: fixed by hand" in output, "hunter2" in output) == (0, True, False)
    code, output = run(report_of(problems=[PROBLEM, OTHER_PROBLEM]), accept)
    assert (code, "Plan: 1 problem (1 accepted)." in output) == (1, True)
    code, output = run(report_of(problems=[OTHER_PROBLEM]), accept)
    assert (code, "1 acceptance matched nothing" in output) == (1, True)


@pytest.mark.parametrize(
    "arguments",
    [
        ["--accept=0123456789ab"],
        ["--accept=0123456789ab= "],
        ["--accept=web=known"],
        ["--fail-on=all"],
        ["--fail-on="],
        ["--lose-zone=a", "--lose-zone=b"],
        ["-k", "a", "-k", ""],
    ],
    ids=" ".join,
)
def test_flags_that_would_be_ignored_are_errors(run, arguments):
    assert run(report_of(), *arguments) == (2, "")


def test_an_id_ignores_only_what_differs_between_runs():
    def of(message, *details):
        return identify(Entry("pods", WEB, message, details))

    assert of('pods "web-5d4f8c7b9-x2k4q" is forbidden', "1 of 2") == of('pods "web-7c9b6d-bq7zt" is forbidden')
    assert of("requested: cpu=1, used: cpu=2, limited: cpu=2") == of("requested: cpu=1, used: cpu=3, limited: cpu=2")
    assert of("Secret db-https does not exist") != of("Secret db-grpcs does not exist")
    assert of("no port 80") != of("no port 81")
    assert identify(PROBLEM) == "0e2ba54e9fdf"  # users keep IDs in their repositories


@pytest.mark.parametrize("count", [2, 2000])
@pytest.mark.parametrize("show", [as_text, as_markdown])
def test_deletions_come_first_and_are_never_cut(show, count):
    changes = [Write(ObjectRef("ConfigMap", "shop", f"kept-{number}"), "changed") for number in range(31)]
    changes += [Write(ObjectRef("Service", "shop", f"gone-{number}"), "deleted") for number in range(count)]
    output = show(report_of(changes=changes))
    assert output.partition("kept-")[0].count("gone-") == count
    assert len(output) < 65_536


@pytest.mark.parametrize("name", FORMATS)
def test_what_was_not_checked_stays_text(name):
    text = "@team <b>\n\x1b[2J password=hunter2"
    output = FORMATS[name](scrubbed(report_of(not_checked=[Unchecked(text, text)]), Redactor()))
    assert [part for part in ("hunter2", "\x1b") if part in output] == []
    assert not set("@<[") & set(output.partition("\n")[0])


def test_one_id_accepts_the_gaps_of_one_cause_in_one_change(run):
    def gaps(*digests):
        alerts = (ObjectRef("Alert", f"team-{number}", "all", "a.test") for number in range(len(digests)))
        return [Unchecked("Alert objects", "not run", *pair) for pair in zip(alerts, digests, strict=True)]

    report, strict = report_of(not_checked=gaps(*"abcd")), "--fail-on=incomplete"
    listed = orjson.loads(run(report, "-o=json")[1])["notChecked"]
    (common,) = {gap["groupId"] for gap in listed}
    assert f"ID of all 4: {common}" in run(report, strict)[1]
    code, output = run(report, strict, f"--accept={common}=known")
    assert (code, "(1 accepted)" in output, "matched nothing" in output) == (0, True, False)
    assert run(report, strict, *(f"--accept={gap['id']}=known" for gap in listed))[0] == 0
    assert run(report, strict, f"--accept={listed[0]['id']}=known")[0] == 1
    for others in (gaps(*"abcx"), gaps(*"abcde"), [*gaps(*"abcd"), OPTIONAL["incomplete"][2]]):
        assert run(report_of(not_checked=others), strict, f"--accept={common}=known")[0] == 1
