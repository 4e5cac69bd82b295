"""Command lines that do not do what they seem to: overridden flags, dropped words, and local ports that have moved."""

import re
from collections.abc import Iterator
from itertools import pairwise
from posixpath import basename

from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.pods import Container, containers, declared_ports
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.consequences.harm.comparison import Comparison, Harm, Revision, harm, has_same_image
from sextant._tools.plan.consequences.harm.settings import UNKNOWN, arguments_of, flags_of, scripts_of
from sextant._tools.plan.consequences.harm.startup import LISTENING, LOCAL_PORT, ports_of

_SHELLS = ("sh", "bash", "ash", "dash")
_FLAG_WITH_VARIABLE = re.compile(r"(--[\w.-]++)=[^\s$]*+\$\{?([A-Z]\w*+)\S*+")
_QUOTED_OR_COMMENT = re.compile(r"""\\.|"(?:[^"\\]|\\.)*+"|'[^']*+'|(?<!\S)#[^\n]*+""", re.DOTALL)
_CUT_URL = re.compile(r"://[^\s?]{1,500}+\?[^\s&]{1,500}+&(\w++)=")
_LOCAL_URL = re.compile(r"://(?:localhost|127\.0\.0\.1):(\d++)")


def check(comparison: Comparison) -> Iterator[Harm]:
    for find in (_overridden_ports, _misplaced_words, _shell_variables, _unquoted_urls):
        yield from (harm("setting", *fault) for fault in comparison.new_faults(find))
    for ref, old, new in comparison.kept_containers():
        faults = (*_overridden_changes(old, new), *_lost_words(old, new))
        yield from (harm("setting", ref, f"{new.title}: {fault}") for fault in faults)
    for revision in comparison.revisions:
        yield from (harm("setting", revision.ref, fault) for fault in _stale_ports(comparison.after, revision))


def _listening_ports(container: Container) -> dict[str, list[str]]:
    """Return the ports that each flag such as ``--secure-port`` is given, in their order."""
    found = ((name, LOCAL_PORT.fullmatch(value)) for name, value in flags_of(container) if LISTENING.search(name))
    return group((name, port[1]) for name, port in found if port)


def _overridden_ports(_state: State, container: Container) -> Iterator[str]:
    used = ports_of(container)
    for name, (*earlier, last) in _listening_ports(container).items():
        if last not in used and (expected := [port for port in earlier if port in used]):
            yield (
                f"the flag {name} has two values, {expected[0]} and {last}; "
                f"the last one wins, but its ports or probes have {expected[0]}"
            )


def _overridden_changes(old: Container, new: Container) -> Iterator[str]:
    """Report a flag whose new value is overridden by a later use with the old one.

    That happens if the user has a copy of a chart's default.
    """
    before = group(flags_of(old))
    for name, values in group(flags_of(new)).items():
        former = before.get(name, [])
        is_overridden = len(former) > 1 and set(former) == {values[-1]} and len(set(values)) > 1
        if is_overridden and name not in _listening_ports(new):
            yield f"the flag {name} gets a new value, but is given again with the old one, and the last one wins"


def _misplaced_words(_state: State, container: Container) -> Iterator[str]:
    words = arguments_of(container)
    if container.spec.get("command") and re.match(r"[\w./-]+ +[-/\w]", words[0]):
        yield "the first word of its command has spaces, so all of it is taken for the program's name"
    elif container.spec.get("command") and words[0].startswith("-"):
        yield "its command begins with a flag, which is taken for the program's name"
    is_shell = len(words) > 3 and basename(words[0]) in _SHELLS and re.fullmatch(r"-[eux]*c", words[1])
    if is_shell and re.fullmatch(r"[\w./][\w./-]*", words[2]):
        yield f"its shell runs only the word after {words[1]}, and does not pass on the arguments that follow"
    for previous, word in pairwise(words):
        if not word and previous.startswith("-") and "=" in previous:
            yield f"it has an empty argument after the flag {previous.partition('=')[0]}"


def _shell_variables(_state: State, container: Container) -> Iterator[str]:
    words = arguments_of(container)
    if any(basename(word) in _SHELLS or word.endswith(".sh") for word in words):
        return
    defined = {variable["name"] for variable in container.spec.get("env") or ()}
    for use in filter(None, map(_FLAG_WITH_VARIABLE.fullmatch, words)):
        if use[2] in defined:
            yield f"no shell expands ${use[2]} in the flag {use[1]}; Kubernetes expands only $({use[2]})"


def _unquoted_urls(state: State, container: Container) -> Iterator[str]:
    """Find the URLs whose & a shell takes for its own. The text of a here-document is not interpreted."""
    for place, text in scripts_of(state, container).items():
        is_for_shell = place.endswith(".sh") or basename(text.partition(" ")[0]) in _SHELLS
        unquoted = _QUOTED_OR_COMMENT.sub("_", text.partition("<<")[0]) if is_for_shell else ""
        if cut := _CUT_URL.search(unquoted):
            yield (
                f"{place} has a URL with an unquoted & before {cut[1]}, "
                "so the shell runs the command in the background and ignores its result"
            )


def _lost_words(old: Container, new: Container) -> Iterator[str]:
    before = dict(flags_of(old))
    after = dict(flags_of(new))
    for name, value in after.items():
        if value == UNKNOWN and before.get(name, "") not in ("", "true", UNKNOWN):
            yield f"the flag {name} loses its value"
    had = old.spec.get("args") or []
    has = new.spec.get("args") or []
    is_same_program = has_same_image(old, new) and old.spec.get("command") == new.spec.get("command")
    if is_same_program and had and has and re.fullmatch(r"[a-z]+", had[0] or "") and had[1:2] == has[:1]:
        yield "it loses its first argument, which may be a subcommand"


def _stale_ports(state: State, revision: Revision) -> Iterator[str]:
    """Report what still calls a port that the pod has replaced by another, and that no other setting has."""
    if not revision.old:
        return
    had, has = ({str(port["containerPort"]) for port in declared_ports(pod)} for pod in (revision.old, revision.new))
    if not (had - has and has - had):
        return
    texts = {
        f"{container.title}: {place}": text
        for container in containers(revision.new)
        for place, text in scripts_of(state, container).items()
    }
    configured = re.findall(r"\d+", _LOCAL_URL.sub("", " ".join(texts.values())))
    called = {place: _LOCAL_URL.findall(text) for place, text in texts.items()}
    called["its pods' annotation prometheus.io/port"] = [meta.annotations(revision.new).get("prometheus.io/port", "")]
    for place, ports in called.items():
        if stale := sorted((had - has).intersection(ports).difference(configured)):
            yield f"{place} still has port {listing(stale)}, but the pod moves to {listing(sorted(has - had))}"
