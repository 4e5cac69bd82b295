"""Foreign text stays text in every format, and the command's errors never look like a verdict."""

import base64
import tempfile

import orjson
import pytest

from sextant._shared.kube.apimachinery.status import bad_request
from sextant._shared.kube.kinds.changes import FieldChange
from sextant._systems.etcd.errors import LogFailedError
from sextant._tools.cli import planrun
from sextant._tools.cli.main import main
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.plan.changes.refusals import refusal_of
from sextant._tools.plan.formats import FORMATS, as_json, as_markdown, as_text, scrubbed
from sextant._tools.plan.model import Snapshot
from sextant._tools.plan.redaction import Redactor
from sextant._tools.plan.report import Entry, Report, Unchecked, Write


def report_with(text, count=1):
    entry = Entry("refused", ObjectRef("Role", "shop", "web"), text, (text,))
    return Report(context="test", taken_at="", problems=[entry] * count, warnings=[text] * count)


@pytest.mark.parametrize("name", FORMATS)
def test_control_characters_and_line_breaks_are_not_passed_on(name):
    output = FORMATS[name](report_with("\x1b[2J\x9b\u202e\r\nPlan: no problems."))
    assert not {"\x1b", "\x9b", "\u202e", "\r"} & set(output)
    assert "\nPlan: no" not in output


def test_markdown_keeps_foreign_text_inside_its_fences():
    parts = as_markdown(report_with("\n```\n@team <b>")).split("\n````")
    assert ["@team" in part for part in parts] == [False, True, False, True, False]


@pytest.mark.slow
def test_a_long_report_fits_a_comment_and_is_complete_in_json():
    report = report_with("é" * 2000, 50)
    assert len(as_markdown(report)) < 65_536
    assert [entry["message"] for entry in orjson.loads(as_json(report))["problems"]] == ["é" * 2000] * 50


def test_neither_a_secret_value_nor_its_placeholder_is_printed():
    redactor = Redactor()
    secret = redactor.secret({"kind": "Secret", "metadata": {"name": "db"}, "stringData": {"key": "correct-horse"}})
    placeholder = secret["stringData"]["key"]
    for value in ("correct-horse", placeholder, base64.b64encode(placeholder.encode()).decode()):
        assert value not in as_json(scrubbed(report_with(f"denied: {value}"), redactor))


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("-f a --drain b", "-f and --drain cannot be combined"),
        ("-f a --values b", "--values needs --chart"),
        ("--chart a", "--chart needs --release"),
        ("--kustomize=", "-k is empty"),
        ("--drain a --prune", "--prune needs -f or -k"),
        ("--context a", "have no effect"),
        ("--save a", "--save and --from cannot be combined"),
        ("--drain a -n b", "-n only names"),
        ("", "absent"),
    ],
)
def test_errors_exit_with_2(arguments, message, tmp_path, capsys):
    with pytest.raises(SystemExit, match=r"^2$"):
        main(["plan", "--from", str(tmp_path / "absent"), *arguments.split()])
    output = capsys.readouterr()
    assert message in output.err
    assert output.out == ""


@pytest.mark.parametrize(("error", "code"), [(KeyError, 2), (BrokenPipeError, 2), (KeyboardInterrupt, 130)])
def test_an_unexpected_end_is_no_verdict(error, code, monkeypatch):
    def fail(_path):
        raise error

    monkeypatch.setattr(planrun, "load", fail)
    with pytest.raises(SystemExit, match=f"^{code}$"):
        main(["plan", "--from", "file"])


def test_markdown_names_the_cluster_and_the_time():
    assert "a copy of prod from noon" in as_markdown(Report(context="prod", taken_at="noon"))


def test_a_refusal_quotes_only_short_values():
    short = 'spec.a: Invalid value: ["x"]: too few'
    error = bad_request(f'{short}, spec.b: Invalid value: [{{"name":"{"x" * 400}"}}]: field is immutable')
    assert refusal_of(ObjectRef("Job", "a", "b"), error).message == f"{short}, spec.b: field is immutable"


def test_a_full_temporary_directory_is_named(monkeypatch, capsys):
    def fail(*_arguments, **_options):
        raise LogFailedError("No space left on device")

    monkeypatch.setattr(planrun, "load", lambda _path: Snapshot("test", {}, 0))
    monkeypatch.setattr(planrun, "make_plan", fail)
    with pytest.raises(SystemExit, match=r"^2$"):
        main(["plan", "--from", "file"])
    assert f"no space for the copy in {tempfile.gettempdir()}" in capsys.readouterr().err


def workload(number):
    return ObjectRef("Deployment", f"team-{number}", f"web-{number}", "apps")


@pytest.mark.parametrize("name", FORMATS)
def test_the_change_stands_before_notes_and_caveats(name):
    report = report_with("a problem")
    report.warnings = []
    report.changes = [Write(workload(0), "changed", (FieldChange("spec.a", "add", new="a change"),))]
    report.notes = [Entry("setting", workload(0), "a note")]
    report.not_checked = [Unchecked("scheduling", "a gap")]
    output = FORMATS[name](report)
    places = [output.index(text) for text in ("a problem", "a change", "a note", "a gap")]
    assert places == sorted(places)


@pytest.mark.parametrize("show", [as_text, as_markdown])
def test_findings_are_grouped_by_cause_before_any_is_cut(show):
    report = Report(context="", taken_at="")
    for ref in map(workload, range(31)):
        detail = f'Deployment.apps "{ref.name}" is invalid: spec.selector: field is immutable'
        report.problems.append(Entry("refused", ref, "refused (immutable field)", (detail,)))
        report.not_checked.append(Unchecked("plug-ins", "it uses a plug-in", ref))
        report.changes.append(Write(ref, "changed", (FieldChange("spec.paused", "add", new=True),)))
    report.problems += (Entry("pods", workload(0), f"Secret s{number} does not exist") for number in range(45))
    report.problems.append(Entry("deleted", workload(0), "the claim is deleted"))
    output = " ".join(show(report).split())
    said = ("spec.selector", "it uses a plug-in", "spec.paused", "the claim is deleted", "… and 17 more")
    assert [output.count(text) for text in said] == [1] * 5
    assert output.count("Likewise 30 more: deployment/web-1 in team-1") == 3
    assert f"web-30 in team-30 (ID: {orjson.loads(as_json(report))['problems'][30]['id']})" in output


def test_markdown_folds_long_changes_away_but_no_note():
    changes = [Write(workload(number), "created", (FieldChange("a", "add", new=number),)) for number in range(25)]
    report = Report(context="", taken_at="", changes=changes, notes=[Entry("setting", workload(99), "a note")])
    report.notes += (Entry("setting", workload(number), f"remark {number}") for number in range(10, 25))
    shown, _, rest = as_markdown(report).partition("<details>")
    hidden, _, after = rest.partition("</details>")
    assert ("remark 24" in shown, "web-9" in hidden, "a note" in after) == (True, True, True)


def test_all_about_one_object_stands_below_its_name():
    ref = workload(0)
    report = Report(context="", taken_at="", changes=[Write(ref, "deleted")], notes=[Entry("deleted", ref, "a note")])
    report.not_checked = [Unchecked("operators", "a gap", ref)]
    report.not_run = report.standing = [f"the operator of {ref}"]
    assert [as_text(report).count(text) for text in ("web-0", "a note", "a gap", "Standing limits")] == [1] * 4


WEB = ObjectRef("Deployment", "shop", "web", "apps")


def text_of(*fields):
    return as_text(Report(context="test", taken_at="", changes=[Write(WEB, "changed", fields)]))


def test_an_object_with_problems_appears_once_with_all_that_is_said_of_it():
    claim = ObjectRef("PersistentVolumeClaim", "shop", "data")
    report = Report(
        context="test",
        taken_at="",
        problems=[Entry("pods", WEB, "cannot start"), Entry("deleted", claim, "is lost"), Entry("scale", WEB, "flaps")],
        changes=[Write(WEB, "changed", (FieldChange("spec.replicas", "replace", 1, 2),)), Write(claim, "deleted")],
        notes=[Entry("scale", WEB, "scales")],
        not_checked=[Unchecked("disks", "its disk", WEB)],
    )
    lines = [line for line in as_text(report).splitlines()[:-2] if "ID: " not in line]
    assert lines == [
        "Problems:",
        "  ! deployment/web in shop: cannot start",
        "      ! flaps",
        "      ~ spec.replicas: 1 -> 2",
        "      * scales",
        "      ? not checked: its disk",
        "  ! persistentvolumeclaim/data in shop: is lost",
        "      - is deleted",
    ]


def test_the_changes_of_failing_objects_crowd_no_problem_out_of_a_comment():
    refs = [ObjectRef("ConfigMap", "shop", f"web-{number}") for number in range(30)]
    fields = tuple(FieldChange(f"data.key{number}", "add", new="x" * 500) for number in range(20))
    problems = [Entry("setting", ref, f"fault {number}.") for number, ref in enumerate(refs)]
    changes = [Write(ref, "changed", fields) for ref in refs]
    comment = as_markdown(Report(context="test", taken_at="", problems=problems, changes=changes))
    assert len(comment) < 65_536
    assert all(problem.message in comment for problem in problems)


def test_a_new_digest_is_shown_by_its_first_digits_if_those_differ():
    def bump(digest):
        return text_of(FieldChange("spec.image", "replace", f"web@sha256:{'a' * 64}", f"web@sha256:{digest}"))

    assert "spec.image: web@sha256:aaaaaaaaaaaa… -> @sha256:bbbbbbbbbbbb…\n" in bump("b" * 64)
    assert "a" * 63 + "b" in bump("a" * 63 + "b")


def test_a_script_in_a_command_is_compared_by_its_lines():
    text = text_of(FieldChange("command", "replace", ["sh", "-c", "a\nb\nc"], ["sh", "-c", "a\nb\nnew\nc"]))
    assert [line.split() for line in text.splitlines()[3:6]] == [["b"], ["+", "new"], ["c"]]
