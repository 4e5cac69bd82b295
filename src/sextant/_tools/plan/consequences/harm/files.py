"""Mounted files that a container cannot use, and scripts that it newly starts with or that erase a claim."""

import re
from collections.abc import Iterator
from posixpath import basename, dirname, normpath

from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.pods import Container, volume_files, volume_source
from sextant._tools.diagnosis.rules.line_ends import mounted_keys
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.consequences.harm.comparison import Comparison, Harm, harm, security_of
from sextant._tools.plan.consequences.harm.settings import arguments_of, scripts_of, settings_of, variables_of
from sextant._tools.plan.consequences.harm.storage import is_within, mounts_of

_TLS_FILE = re.compile(r".*\.(crt|key|pem)")
_AUTHORITY = re.compile(r"(?i)(?<![a-z])ca(?![a-z])|cacert|bundle")
_NOT_FROM_VOLUMES = re.compile(r"/(etc/(ssl|pki)|usr|tmp|run|var/run)/|.*/secrets/")
"""Where images have certificates, where programs generate them, and where injectors put them."""
_REMOVAL = re.compile(r"(?m)^[^#\n]*?\brm((?: +-[\w-]++)++) ([^\n;&|]++)")
_VARIABLE = re.compile(r"\$[{(]?(\w++)(?::\?)?[})]?")
_ASSIGNMENT = re.compile(r"(?m)^[ \t]*+(?:export )?(\w++)=([^\s;]++)")
_DATA_VARIABLE = re.compile(r"(?i)(?<!meta)data_?(dir(ectory)?|path|folder)?$")
_LONGEST_PATH = 4096
_DEFAULT_MODE = 0o644


def check(comparison: Comparison) -> Iterator[Harm]:
    for find in (_empty_tls_files, _unmounted_files, _unreadable_files, _nested_files):
        yield from (harm("setting", *fault) for fault in comparison.new_faults(find))
    for revision in (one for one in comparison.revisions if one.old):
        for old, new in revision.pairs():
            erased = _erased_claims(comparison.after, new)
            if old:
                erased -= _erased_claims(comparison.before, old)
                yield from _new_scripts(comparison, revision.ref, old, new)
            for claim in sorted(erased):
                message = f"{new.title} gets a command that can erase the data of claim {claim}"
                yield harm("data", revision.ref, message, is_certain=True)


def _mounted_files(state: State, container: Container) -> Iterator[tuple[str, ObjectRef, str]]:
    """Yield the path, the ConfigMap or Secret, and the key of each mounted file."""
    for mount in container.mounts:
        kind, name, _ = volume_source(container.pod, mount["name"])
        ref = ObjectRef(kind, meta.namespace(container.pod), name)
        for file, key in volume_files(state, container.pod, mount["name"]).items():
            if not mount.get("subPath"):
                yield normpath(f"{mount['mountPath']}/{file}"), ref, key
            elif normpath(mount["subPath"]) == file:
                yield normpath(mount["mountPath"]), ref, key


def _empty_tls_files(state: State, container: Container) -> Iterator[str]:
    """Describe each empty TLS file that a container mounts.

    An empty file of certificate authorities is usual, and matters only if a setting names it.
    """
    named = settings_of(state, container).values()
    for path, ref, key in _mounted_files(state, container):
        is_empty = ((state.find(ref) or {}).get("data") or {}).get(key) == ""
        if is_empty and _TLS_FILE.fullmatch(path) and (path in named or not _AUTHORITY.search(key)):
            yield f"the TLS file {path}, from {ref}, is empty"


def _unmounted_files(state: State, container: Container) -> Iterator[str]:
    """Find flags and variables that name a file on no volume, if it is a TLS file or is mounted somewhere else."""
    elsewhere = {basename(path): path for path, _, _ in _mounted_files(state, container)}
    folders = mounts_of(container)
    for setting, path in settings_of(state, container).items():
        is_file = setting.kind in ("flag", "variable") and re.fullmatch(r"/[\w./-]+\.\w+", path)
        if not is_file or _NOT_FROM_VOLUMES.match(path) or any(is_within(normpath(path), one) for one in folders):
            continue
        mounted = elsewhere.get(basename(path))
        if mounted and not any(dirname(mounted) in text for text in scripts_of(state, container).values()):
            yield f"{setting} names {path}, but that file is mounted at {mounted}"
        elif _TLS_FILE.fullmatch(path):
            yield f"{setting} names the TLS file {path}, which is on no volume"


def _unreadable_files(_state: State, container: Container) -> Iterator[str]:
    """Describe each mounted volume whose files the container's user may not read.

    The files belong to root, unless the pod has an fsGroup. A user without a known group may be in root's.
    """
    security = security_of(container)
    if "fsGroup" in security or not (security.get("runAsUser") or security.get("runAsNonRoot")):
        return
    may_be_in_group = not security.get("runAsGroup") or 0 in (security.get("supplementalGroups") or ())
    readable = 0o044 if may_be_in_group else 0o004
    for mount in container.mounts:
        kind, name, source = volume_source(container.pod, mount["name"])
        default = source.get("defaultMode", _DEFAULT_MODE)
        modes = [item.get("mode", default) for item in source.get("items") or ()] or [default]
        if not any(mode & readable for mode in modes):
            yield f"it is not root and has no fsGroup, so it cannot read {kind} {name} (mode {modes[0]:#o})"


def _nested_files(state: State, container: Container) -> Iterator[str]:
    """Describe each file that is mounted inside a ConfigMap's or a Secret's volume.

    The kubelet makes a directory for each mount inside such a volume, and no file can be mounted on that.
    """
    mounts = mounts_of(container)
    folders = [path for path, one in mounts.items() if one.kind in ("configMap", "secret") and one.sub_path == "."]
    for path, _, _ in _mounted_files(state, container):
        if path in mounts and (outer := [folder for folder in folders if is_within(path, folder)]):
            yield f"the file {path} is mounted inside the read-only volume at {outer[0]}, which the runtime refuses"


def _started_scripts(state: State, container: Container) -> dict[str, ObjectRef]:
    words = re.findall(r"[\w./-]+", " ".join(arguments_of(container)))
    return {
        path: ref
        for ref, key, path, text in mounted_keys(state, container)
        if path in words and (text.startswith("#!") or key.endswith((".sh", ".bash", ".py")))
    }


def _new_scripts(comparison: Comparison, ref: ObjectRef, old: Container, new: Container) -> Iterator[Harm]:
    """Report a script that becomes the command. One that only moves or is renamed is not new."""
    if _started_scripts(comparison.before, old):
        return
    claims = sorted({mount.claim for mount in mounts_of(new).values() if mount.claim and not mount.is_read_only})
    reach = f"It can write to claim {listing(claims)}." if claims else ""
    for path, source in _started_scripts(comparison.after, new).items():
        message = f"{new.title} now starts with the script {path} of {source}"
        yield harm("data" if claims else "setting", ref, message, "The script was not run; review it.", reach)


def _erased_claims(state: State, container: Container) -> set[str]:
    """Return the claims whose whole folder, or data folder, a recursive ``rm`` names, also through a variable."""
    claims = {path: one.claim for path, one in mounts_of(container).items() if one.claim and not one.is_read_only}
    if not claims:
        return set()
    environment = variables_of(state, container)
    erased = set()
    for script in scripts_of(state, container).values():
        variables = dict(environment)
        for name, value in _ASSIGNMENT.findall(script):
            variables[name] = _expanded(value, variables)
        folders = claims | _data_folders(variables, claims)
        for options, targets in _REMOVAL.findall(script):
            removed = {normpath(word.removesuffix("*")) for word in _expanded(targets, variables).split()}
            if re.search(r" -\w*[rR]| --recursive", options):
                erased |= {folders[path] for path in removed & folders.keys()}
    return erased


def _expanded(words: str, variables: dict[str, str]) -> str:
    unquoted = re.sub("[\"']", "", words)
    return _VARIABLE.sub(lambda use: variables.get(use[1], use[0])[:_LONGEST_PATH], unquoted)


def _data_folders(variables: dict[str, str], claims: dict[str, str]) -> dict[str, str]:
    """Return the claims of the folders that variables such as DATA_DIR name."""
    paths = [normpath(value) for name, value in variables.items() if _DATA_VARIABLE.search(name)]
    return {path: claims[mount] for path in paths for mount in sorted(claims) if is_within(path, mount)}
