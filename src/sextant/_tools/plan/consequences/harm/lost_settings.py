"""Settings that a remaining container loses, that become empty, or that it will not read again. No value is quoted."""

import re
from collections.abc import Iterator

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.pods import Container, containers, references
from sextant._tools.diagnosis.rules.line_ends import mounted_keys
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import closest, listing
from sextant._tools.plan.consequences.harm.comparison import Comparison, Harm, Revision, harm, has_same_image
from sextant._tools.plan.consequences.harm.settings import (
    UNKNOWN,
    Setting,
    arguments_of,
    has_unseen_variables,
    scripts_of,
    settings_of,
    variables_of,
)

_USE = re.compile(r"\$(?:\((\w++)\)|\{(?:env:)?(\w++)\}|(\w++))")
_INCIDENTAL = re.compile(r"(?i)log[._-]?(level|format)|debug|verbos|^--?v$|GOMAXPROCS|GOMEMLIMIT|chart|checksum")
_RELOADER = re.compile(r"(?i)(?<!p)reload|inotify|k8s-sidecar|[-.]watch(?:[-.]?config)?(?:=true)?(?!\S)|config-?watch")
_RELOAD_DIRECTIVE = re.compile(r"(?m)^[ \t]*+reload\b(?!.*false)")
_PLAIN_VALUES = (UNKNOWN, "true", "false", "True", "False", "0", "1")


def check(comparison: Comparison) -> Iterator[Harm]:
    for ref, old, new in comparison.kept_containers():
        yield from _lost(comparison, ref, old, new)
        yield from _still_used(comparison, ref, old, new)
    for revision in comparison.revisions:
        yield from _lost_keys(comparison, revision)
        yield from _not_restarted(comparison, revision)
        yield from _not_reloaded(comparison, revision)


def _spelling(name: str) -> str:
    return re.sub(r"[\W_]", "", name).lower()


def _lost(comparison: Comparison, ref: ObjectRef, old: Container, new: Container) -> Iterator[Harm]:
    """Yield the harm from settings and arguments that a container had before the change, and loses.

    A new image may take a setting under a new name, and its files may have another layout.
    """
    before = settings_of(comparison.before, old)
    after = settings_of(comparison.after, new)
    is_deferred = _keeps_running(comparison, Revision(ref, old.pod, new.pod)) and not _has_reloader(new.pod)
    gets, loses = ("will next start with", "will next start without") if is_deferred else ("now gets", "loses")
    had = [one for one, value in before.items() if value and not _INCIDENTAL.search(one.name)]
    if emptied := [one for one in had if after.get(one) in ("", '""', "''") and after[one] != before[one]]:
        yield harm("setting", ref, f"{new.title} {gets} an empty {listing(emptied, 10)}")
    added = {one: value for one, value in after.items() if one not in before}
    kept_names = {_spelling(one.name) for one in added if one.kind != "variable"}
    lost = [one for one in had if one not in after and _spelling(one.name) not in kept_names]
    if has_unseen_variables(comparison.after, new):
        lost = [one for one in lost if one.kind != "variable"]
    if not has_same_image(old, new):
        moved = set(added.values()).difference(_PLAIN_VALUES)
        lost = [one for one in lost if before[one] not in moved and before[one].lower() != "false"]
    readable = {"variable", "flag", *(one.kind for one in after)}
    for kind, names in group(one for one in lost if one.kind in readable).items():
        evidence = "Its image stays the same." if has_same_image(old, new) else ""
        message = f"{new.title} {loses} the {kind} {listing(names, 10)}"
        yield harm("setting", ref, message, evidence, *_successors(names, list(added)))
    if arguments_of(old) and not arguments_of(new) and has_same_image(old, new) and not lost:
        yield harm("setting", ref, f"{new.title} loses its command and arguments", "Its image stays the same.")


def _successors(names: list[str], added: list[Setting]) -> Iterator[str]:
    for name in names[:3]:
        if similar := closest(name, (one.name for one in added)):
            yield f"It gets {similar} instead of {name}."


def _still_used(comparison: Comparison, ref: ObjectRef, old: Container, new: Container) -> Iterator[Harm]:
    removed = variables_of(comparison.before, old).keys() - variables_of(comparison.after, new).keys()
    if not removed or has_unseen_variables(comparison.after, new):
        return
    for place, text in scripts_of(comparison.after, new).items():
        used = set(map("".join, _USE.findall(text))) - set(re.findall(r"\b(\w++)=", text))
        if names := sorted(used & removed):
            yield harm("setting", ref, f"{new.title}: {place} still uses the removed variable {listing(names)}")


def _lost_keys(comparison: Comparison, revision: Revision) -> Iterator[Harm]:
    """Report the files that vanish from a mounted ConfigMap or Secret, or become empty. No kubelet minds that."""
    if not revision.old:
        return
    former = {used.volume: used.target for used in references(revision.old)}
    mounts = [mount for one in containers(revision.new) for mount in one.spec.get("volumeMounts") or ()]
    whole = {mount["name"] for mount in mounts if not mount.get("subPath")}
    current = group((used.volume, used) for used in references(revision.new) if used.volume)
    for volume, (used, *others) in current.items():
        old = comparison.before.find(former.get(volume, used.target)) if not others else None
        new = comparison.after.find(used.target)
        if not old or not (new or used.is_optional) or not comparison.before.has_read(old["kind"], meta.namespace(old)):
            continue
        had = [key for key, text in (old.get("data") or {}).items() if text.strip() not in ("", "{}")]
        has = {key: text for part in ("data", "binaryData") for key, text in ((new or {}).get(part) or {}).items()}
        if volume in whole and not used.key and (lost := [key for key in had if key not in has]):
            message = f"{used.target}, which it mounts, loses the key {listing(lost)}"
            yield harm("setting", revision.ref, message, f"Its keys now: {listing(has)}.")
        if emptied := [key for key in had if key in has and has[key].strip() in ("", "{}", "null")]:
            yield harm("setting", revision.ref, f"{used.target}, which it mounts, now has an empty {listing(emptied)}")


def _not_restarted(comparison: Comparison, revision: Revision) -> Iterator[Harm]:
    """Report changed variables and subPath files, which a container gets only when it starts."""
    if not _keeps_running(comparison, revision):
        return
    mounts = (mount for one in containers(revision.new) for mount in one.spec.get("volumeMounts") or ())
    files = group((mount["name"], mount["subPath"]) for mount in mounts if mount.get("subPath"))
    for used in references(revision.new):
        old, new = (
            (state.find(used.target) or {}).get("data") or {} for state in (comparison.before, comparison.after)
        )
        keys = files.get(used.volume, []) if used.volume else [used.key] if used.key else list(old)
        if changed := [key for key in keys if key in old and key in new and old[key] != new[key]]:
            message = f"its pods do not restart, so they keep the old {listing(changed)} of {used.target}"
            yield harm("setting", revision.ref, message)


def _not_reloaded(comparison: Comparison, revision: Revision) -> Iterator[Harm]:
    """Report the files of ConfigMaps that change under a running program. A script is read whenever it is run."""
    if not _keeps_running(comparison, revision) or _has_reloader(revision.new):
        return
    changed = []
    for container in containers(revision.new):
        frozen = {mount["mountPath"] for mount in container.spec.get("volumeMounts") or () if mount.get("subPath")}
        former = {path: text for _, _, path, text in mounted_keys(comparison.before, container)}
        for ref, key, path, text in mounted_keys(comparison.after, container):
            is_read_again = _RELOAD_DIRECTIVE.search(text) or (key.endswith(".sh") and not _starts_with(container, key))
            if former.get(path, text).strip() != text.strip() and path not in frozen and not is_read_again:
                changed.append((ref, key))
    for ref, keys in group(changed).items():
        message = f"its pods do not restart, so they may keep using the old {listing(keys)} of {ref}"
        advice = "No reloader is in sight. Restart them, unless the program watches its files."
        yield harm("setting", revision.ref, message, advice)


def _starts_with(container: Container, file: str) -> bool:
    return any(file in word for word in arguments_of(container))


def _keeps_running(comparison: Comparison, revision: Revision) -> bool:
    """Whether neither the change nor a controller such as Reloader or Wave replaces the pods."""
    annotations = meta.annotations(comparison.after.find(revision.ref) or {})
    is_watched = any("reloader" in key or "update-on-config-change" in key for key in annotations)
    return revision.old == revision.new and revision.ref.kind not in ("Job", "CronJob") and not is_watched


def _has_reloader(pod: JSONObject) -> bool:
    return any(
        _RELOADER.search(word) for one in containers(pod) for word in (one.name, one.image_name, *arguments_of(one))
    )
