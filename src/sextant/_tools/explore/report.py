"""Reports of an exploration, as text and as JUnit XML."""

import re
from collections import Counter
from collections.abc import Sequence
from textwrap import indent
from xml.etree import ElementTree as ET

from sextant._shared.foundation.formats import yamlio
from sextant._shared.foundation.platform.launchers import shell_line
from sextant._shared.foundation.terminal import without_sequences
from sextant._tools.explore.blame import describe_write
from sextant._tools.explore.rbac import smallest_role
from sextant._tools.explore.records import Record
from sextant._tools.explore.results import Exploration, Result, Verdict

_OUTPUT_LINES = 8
_NOT_XML = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ud800-\udfff\ufffe\uffff]")


def text_report(exploration: Exploration, command: Sequence[str]) -> str:
    """Return the report for a terminal. ``command`` is the ``sextant test`` command line, without ``--replay``."""
    sections = [f"The smallest role that these runs needed:\n{indent(_role(exploration), '  ')}"]
    sections.append("\n".join(f"warning: {warning}" for warning in sorted(exploration.warnings)))
    if exploration.masked:
        sections.append("\n  ".join(["Not compared, since it differs between clean runs:", *exploration.masked]))
    for number, finding in enumerate(exploration.findings, 1):
        alike = [f"  Same symptoms: {other.name}" for other in exploration.results if other.duplicate_of is finding]
        sections.append("\n".join([f"Finding {number}: {_finding(finding, command)}", *alike]))
    remarks = [
        one for one in exploration.results if one.reason and one.verdict not in {Verdict.FAILED, Verdict.NOT_RUN}
    ]
    sections.append("\n".join(f"{result.verdict}: {result.name}: {result.reason}" for result in remarks))
    counts = Counter(result.verdict for result in exploration.results)
    summary = ", ".join(f"{counts[verdict]} {verdict}" for verdict in Verdict if counts[verdict])
    cause = "The budget ran out" if exploration.is_out_of_budget else "A signal arrived" if exploration.signal else ""
    incomplete = f" {cause}, so the exploration is incomplete." if cause else ""
    sections.append(f"Findings: {len(exploration.findings)}. Faults: {summary}.{incomplete}")
    return "\n\n".join(filter(None, sections))


def junit_report(exploration: Exploration, command: Sequence[str]) -> bytes:
    """Return a test case for each fault. One that neither passed nor failed is skipped, with the reason."""
    root = ET.Element("testsuites")
    suite = ET.SubElement(root, "testsuite", name="sextant test --explore", errors="0")
    for result in exploration.results:
        case = ET.SubElement(suite, "testcase", classname="explore", name=result.name)
        if result.verdict is Verdict.FAILED:
            ET.SubElement(case, "failure", message=result.description).text = _finding(result, command)
        elif result.verdict is not Verdict.PASSED:
            ET.SubElement(case, "skipped", message=f"{result.verdict}: {result.reason}")
    for attribute, path in (("tests", "testcase"), ("failures", "*/failure"), ("skipped", "*/skipped")):
        suite.set(attribute, str(len(suite.findall(path))))
    ET.SubElement(suite, "system-out").text = _role(exploration)
    return _serialized(root)


def junit_error(message: str) -> bytes:
    """Return the report of an exploration that could not be carried out."""
    root = ET.Element("testsuites")
    suite = ET.SubElement(root, "testsuite", name="sextant test --explore", tests="1", errors="1", failures="0")
    case = ET.SubElement(suite, "testcase", classname="explore", name="clean")
    ET.SubElement(case, "error", message=message.partition("\n")[0]).text = message
    return _serialized(root)


def _serialized(root: ET.Element) -> bytes:
    ET.indent(root)
    return _NOT_XML.sub("\ufffd", ET.tostring(root, encoding="unicode")).encode()


def outputs(record: Record, about: Sequence[str] = ()) -> str:
    """Return the last output of the controller and of a failed scenario, and the run's warnings.

    If lines of the controller have one of the object names ``about``, only those are shown.
    """
    lines = []
    scenario_output = record.scenario_output if record.scenario_failure else ""
    for name, output in (("controller", record.controller_output), ("scenario", scenario_output)):
        every = without_sequences(output).strip().splitlines()
        related = [line for line in every if name == "controller" and set(re.findall(r"[\w.-]*\w", line)) & set(about)]
        topic = f" about {', '.join(about)}" if related else ""
        if last := (related or every)[-_OUTPUT_LINES:]:
            lines += [f"The {name}'s last output{topic}:", *(f"  {line[:300]}" for line in last)]
    return "\n".join([*lines, *(f"warning: {warning}" for warning in record.warnings)])


def _finding(result: Result, command: Sequence[str]) -> str:
    if original := result.duplicate_of:
        return f"Not repeated, since it had the same symptoms as {original.name}:\n{_finding(original, command)}"
    lines = []
    for difference in result.differences:
        lines += [f"{difference.symptom}: {difference.subject}", *(f"  {line}" for line in difference.details)]
        lines += [f"  {describe_write(write)}" for write in result.causes.get(difference, ())]
    if record := result.record:
        harmed = {record.lifetimes[write.uid].id.name for writes in result.causes.values() for write in writes}
        lines += outputs(record, sorted(harmed)).splitlines()
    replay = [*command[:2], *(["--replay", result.name] if result.fault else []), *command[2:]]
    return "\n  ".join([result.description, *lines, f"Replay: {shell_line(replay)}"])


def _role(exploration: Exploration) -> str:
    return yamlio.dump(smallest_role(exploration.accesses), sort_keys=False).rstrip()
