"""Files that a container no longer finds, and data that it can no longer open: by path, owner, version or password."""

import re
from collections.abc import Collection, Iterator
from posixpath import join, normpath, relpath
from typing import NamedTuple

from sextant._shared.foundation.secrets import is_secret_name
from sextant._shared.kube.apimachinery import meta
from sextant._tools.diagnosis.findings import ObjectRef
from sextant._tools.diagnosis.known_images import POSTGRES, known_image
from sextant._tools.diagnosis.pods import Container, containers, references, volume_source
from sextant._tools.diagnosis.snapshot import Snapshot as State
from sextant._tools.diagnosis.snapshot import group
from sextant._tools.diagnosis.wording import listing
from sextant._tools.plan.consequences.harm.comparison import Comparison, Harm, harm, has_same_image, security_of
from sextant._tools.plan.consequences.harm.settings import PROBES, arguments_of, scripts_of, settings_of
from sextant._tools.plan.consequences.harm.startup import image_of, version_of

_DATA_SETTING = re.compile(r"(?i)data$|(data|storage|db|tsdb|volume|log)[._-]?(dirs?|directory|path|folder)$")
_MAIN_DATA_SETTING = re.compile(r"(?i)PGDATA|(?<!meta)(data|storage|tsdb)[._-]?(dirs?|directory|path|folder)$")
_INITIAL_SETTING = re.compile(r"(POSTGRES|MYSQL|MARIADB|MONGO)\w*_(USER|USERNAME|DB|DATABASE|PASSWORD)$|.*CLUSTER_ID$")
_POSTGRES_WITH_VERSIONED_FOLDER = 18
_READ_ONLY_KINDS = ("configMap", "secret", "projected")
_SYSTEM_FOLDERS = ("/etc", "/bin", "/sbin", "/lib", "/usr", "/usr/bin", "/usr/lib", "/usr/local/bin", "/etc/ssl/certs")


class Mount(NamedTuple):
    kind: str
    claim: str
    sub_path: str
    is_read_only: bool


class _Change(NamedTuple):
    """What happens to a container's data. It is a loss if the container no longer finds, opens or keeps that data."""

    text: str
    is_loss: bool = False


class _Place(NamedTuple):
    """A folder in a claim."""

    claim: str
    path: str


def check(comparison: Comparison) -> Iterator[Harm]:
    for ref, old, new in comparison.kept_containers():
        yield from _data_changes(comparison, ref, old, new)
        yield from _lost_mounts(comparison, ref, old, new)
        yield from (harm("setting", ref, f"{new.title} {change}") for change in _changed_mounts(old, new))
        yield from _other_credentials(comparison, ref, old, new)
    for find in (_absent_files, _unusable_mounts):
        yield from (harm("setting", *fault) for fault in comparison.new_faults(find))
    yield from (harm("data", *fault) for fault in comparison.new_faults(_unstored_data))
    yield from _new_credentials(comparison)


def mounts_of(container: Container) -> dict[str, Mount]:
    volumes = {volume["name"]: volume for volume in container.pod["spec"]["volumes"]}
    found = {}
    for mount in container.spec.get("volumeMounts") or ():
        volume = volumes.get(mount["name"], {})
        kind = min(volume.keys() - {"name"}, default="emptyDir")
        claim = (volume.get("persistentVolumeClaim") or {}).get("claimName", "")
        sub_path = normpath(mount.get("subPath") or mount.get("subPathExpr") or ".")
        found[normpath(mount["mountPath"])] = Mount(kind, claim, sub_path, bool(mount.get("readOnly")))
    return found


def _claims(container: Container) -> set[str]:
    return {mount.claim for mount in mounts_of(container).values() if mount.claim}


def is_within(path: str, folder: str) -> bool:
    return f"{path}/".startswith(f"{folder.rstrip('/')}/")


def _data_changes(comparison: Comparison, ref: ObjectRef, old: Container, new: Container) -> Iterator[Harm]:
    had = _data_places(comparison.before, old)
    has = _data_places(comparison.after, new)
    stored = set(filter(None, had))
    # None if either data folder is unknown. A mount may move together with the setting that names it.
    keeps_place = stored <= has if stored and has else None
    changes = list(_claim_changes(old, new, keeps_place=keeps_place))
    if claims := sorted(_claims(old) & _claims(new)):
        found = (
            *_program_changes(old, new, holds_data=bool(stored), keeps_place=keeps_place),
            *_setting_changes(comparison, old, new, is_moved=keeps_place is False),
        )
        changes += (
            _Change(f"{text}, on the existing data of claim {listing(claims)}", is_loss) for text, is_loss in found
        )
    yield from (harm("data", ref, f"{new.title} {text}", is_certain=is_loss) for text, is_loss in changes)


def _data_places(state: State, container: Container) -> set[_Place | None]:
    """Return where the container's data folders lie, as far as they are known. None stands for one on no claim."""
    mounts = mounts_of(container)
    places: set[_Place | None] = set()
    for folder in _data_folders(state, container):
        outer = max((path for path in mounts if is_within(folder, path)), key=len, default="")
        if outer and (mount := mounts[outer]).claim:
            places.add(_Place(mount.claim, normpath(join(mount.sub_path, relpath(folder, outer)))))
        else:
            places.add(None)
    return places


def _data_folders(state: State, container: Container) -> list[str]:
    """Return the data folders that the container's settings name, or else the default of a known image."""
    settings = settings_of(state, container).items()
    named = [value for one, value in settings if _MAIN_DATA_SETTING.search(one.name) and value.startswith("/")]
    known = known_image(container.image_name)
    image = image_of(container)
    if named or not known.format_digits:
        return list(map(normpath, named))
    if image and "bitnami" in image.path:
        return [f"{path}/data" for path in mounts_of(container) if is_within(path, "/bitnami")]
    if known is POSTGRES:
        version = version_of(container)
        is_versioned = version >= (_POSTGRES_WITH_VERSIONED_FOLDER,)
        return [f"{known.data_folder}/{version[0]}/docker" if is_versioned else f"{known.data_folder}/data"]
    return [known.data_folder] if known.data_folder else []


def _claim_changes(old: Container, new: Container, *, keeps_place: bool | None) -> Iterator[_Change]:
    mounts = mounts_of(new)
    in_use = {claim for one in containers(new.pod) if not one.is_init for claim in _claims(one)}
    for path, had in ((path, mount) for path, mount in mounts_of(old).items() if mount.claim and not old.is_init):
        has = mounts.get(path)
        may_lose = not had.is_read_only and not keeps_place
        is_dropped = may_lose and (had.claim not in in_use or keeps_place is False)
        if has and has.claim == had.claim and has.sub_path != had.sub_path:
            text = f"mounts subPath {has.sub_path} of claim {had.claim} at {path}, but its data is in {had.sub_path}"
            yield _Change(text, may_lose)
        elif has and has.claim == had.claim and has.is_read_only and not had.is_read_only:
            yield _Change(f"can no longer write to claim {had.claim} at {path}")
        elif has and not has.claim:  # a volume of another type, such as nfs, may hold the same files
            text = f"has a volume of type {has.kind} at {path}, where it had claim {had.claim}"
            yield _Change(text, is_dropped and has.kind in ("emptyDir", "ephemeral"))
        elif not has and (places := [place for place, mount in mounts.items() if mount.claim == had.claim]):
            text = f"mounts claim {had.claim} at {listing(places)} instead of {path}, and may not find its data"
            yield _Change(text, keeps_place is False)
        elif not has:
            yield _Change(f"no longer mounts claim {had.claim} at {path}", is_dropped)


def _cannot_open(old: Container, new: Container) -> bool:
    """Whether a database refuses the files of another major version. Most upgrade them, but only forwards."""
    had = version_of(old)
    has = version_of(new)
    skips_a_version = new.image_name.startswith("mongo") and has[0] > had[0] + 1
    return known_image(new.image_name) is POSTGRES or has < had or skips_a_version


def _program_changes(
    old: Container, new: Container, *, holds_data: bool, keeps_place: bool | None
) -> Iterator[_Change]:
    """Yield the changes of a container's image and user that may keep it from using its stored data.

    ``holds_data`` is false where the image may be a mere client, as in a backup.
    """
    if new.is_init:
        return
    digits = known_image(new.image_name).format_digits
    images = (image_of(old), image_of(new))
    if images[0] and images[1] and digits:
        if any(had != has for had, has in zip(version_of(old)[:digits], version_of(new), strict=False)):
            text = f"changes the major version of {new.image_name} from {images[0].tag} to {images[1].tag}"
            yield _Change(text, holds_data and _cannot_open(old, new))
        elif ("bitnami" in images[0].path) != ("bitnami" in images[1].path):
            text = f"changes from {images[0].path} to {images[1].path}, which has another layout"
            yield _Change(text, holds_data and not keeps_place)
    had = security_of(old)
    has = security_of(new)
    is_handed_over = has.get("fsGroup") is not None and not digits  # a database insists on owning its files
    if had.get("runAsUser") != has.get("runAsUser") != 0 and not is_handed_over:
        yield _Change(f"changes runAsUser from {had.get('runAsUser', 'unset')} to {has.get('runAsUser', 'unset')}")
    elif "fsGroup" in had and "fsGroup" not in has:
        yield _Change("loses its fsGroup")


def _setting_changes(comparison: Comparison, old: Container, new: Container, *, is_moved: bool) -> Iterator[_Change]:
    before = settings_of(comparison.before, old)
    folders = [path for path, mount in mounts_of(old).items() if mount.claim]
    for setting, value in settings_of(comparison.after, new).items():
        former = before.get(setting, "")
        if normpath(former) == normpath(value):
            continue
        was_stored = any(is_within(former, folder) for folder in folders)
        if is_secret_name(setting.name) and not (was_stored and value.startswith("/")):
            continue
        is_first = setting.name == "PGDATA" and not former and normpath(value) != f"{POSTGRES.data_folder}/data"
        if is_first or (was_stored and _DATA_SETTING.search(setting.name)):
            text = f"moves its data folder ({setting}) from {former or 'the default'} to {value or 'the default'}"
            yield _Change(text, is_moved and bool(_MAIN_DATA_SETTING.search(setting.name)))
        elif former and known_image(new.image_name).format_digits and _INITIAL_SETTING.match(setting.name):
            yield _Change(f"changes {setting}, which only sets up an empty database")


def _unstored_data(state: State, container: Container) -> Iterator[str]:
    """Find data folders that are on no volume, although the container has a claim."""
    claims = sorted(_claims(container))
    mounts = mounts_of(container)
    if not claims or container.is_init:
        return
    for setting, value in settings_of(state, container).items():
        is_folder = _MAIN_DATA_SETTING.search(setting.name) and re.fullmatch(r"/[\w./-]+", value)
        if is_folder and not any(is_within(value, path) or is_within(path, value) for path in mounts):
            yield f"its data folder {value} ({setting}) is on no volume, though it mounts claim {listing(claims)}"


def _lost_mounts(comparison: Comparison, ref: ObjectRef, old: Container, new: Container) -> Iterator[Harm]:
    mounts = mounts_of(new)
    former = mounts_of(old)
    added = mounts.keys() - former.keys()
    for path, had in former.items():
        is_replaced = path in mounts or any(is_within(path, one) or is_within(one, path) for one in added)
        if had.claim or is_replaced:
            continue
        mention = re.compile(rf"(?<![\w/.]){re.escape(path)}(?![\w.-])")
        users = [place for place, text in scripts_of(comparison.after, new).items() if mention.search(text)]
        was_named = any(map(mention.search, scripts_of(comparison.before, old).values()))
        is_needed = had.kind != "emptyDir" or security_of(new).get("readOnlyRootFilesystem")
        if is_needed and (users or (not was_named and (has_same_image(old, new) or not added))):
            evidence = f"That path is still in {listing(users)}." if users else ""
            yield harm("setting", ref, f"{new.title} loses the {had.kind} volume at {path}", evidence)


def _changed_mounts(old: Container, new: Container) -> Iterator[str]:
    former = mounts_of(old)
    for path, has in mounts_of(new).items():
        had = former.get(path)
        files = [one for one, mount in former.items() if mount.sub_path != "." and one.rpartition("/")[0] == path]
        if not had and files and has.kind in _READ_ONLY_KINDS and has.sub_path == ".":
            yield f"mounts all of {path} instead of {listing(files)}, which hides the image's other files there"
        elif had and had.kind in _READ_ONLY_KINDS and had.sub_path != has.sub_path == ".":
            yield f"loses the subPath of {path}, so that file becomes a directory"
        elif had and had.kind in ("emptyDir", "hostPath") and not had.is_read_only and has.is_read_only:
            yield f"can no longer write to {path}"
        elif had and had.kind == "hostPath" and has.kind != "hostPath":
            yield f"has a volume of type {has.kind} at {path}, where it had the node's files"


def _unusable_mounts(_state: State, container: Container) -> Iterator[str]:
    program = next(iter(container.spec.get("command") or ()), "")
    for mount in container.spec.get("volumeMounts") or ():
        kind, _, source = volume_source(container.pod, mount["name"])
        path = normpath(mount["mountPath"])
        modes = [source.get("defaultMode", 0), *(item.get("mode", 0) for item in source.get("items") or ())]
        if kind and path in _SYSTEM_FOLDERS:
            yield f"the {kind} mounted at {path} hides the image's files there"
        elif kind and path in (program, program.rpartition("/")[0]) and not any(mode & 0o111 for mode in modes):
            yield f"its command {program} is not executable with the defaultMode of its volume"


def _absent_files(state: State, container: Container) -> Iterator[str]:
    """Find the settings that name a file in a mounted ConfigMap or Secret which has no such key."""
    namespace = meta.namespace(container.pod)
    mounts = mounts_of(container)
    paths = {value: str(setting) for setting, value in settings_of(state, container).items()}
    for probe in PROBES:
        command = ((container.spec.get(probe) or {}).get("exec") or {}).get("command") or ()
        paths |= {_first_word(text): f"its {probe}" for text in command}
    paths = {_first_word(text): "its command" for text in arguments_of(container)} | paths
    by_folder = group((path.rpartition("/")[0], path) for path in paths if re.fullmatch(r"/[\w./-]+\w", path or ""))
    for mount in container.spec.get("volumeMounts") or ():
        kind, name, source = volume_source(container.pod, mount["name"])
        obj = state.get(kind, namespace, name) if state.has_read(kind, namespace) and not mount.get("subPath") else None
        keys = [key for part in ("data", "binaryData") for key in (obj or {}).get(part) or ()]
        files = [item["path"].partition("/")[0] for item in source.get("items") or ()] or keys
        if not keys:
            continue
        for path in by_folder.get(normpath(mount["mountPath"]), ()):
            if path.rpartition("/")[2] not in files and not any(is_within(other, path) for other in mounts):
                yield f"{paths[path]} names {path}, but the {kind} mounted there has no such file"


def _first_word(text: str | None) -> str:
    return (text or "").strip().partition(" ")[0]


def _new_credentials(comparison: Comparison) -> Iterator[Harm]:
    """Report changed passwords and keys. Placeholders show that they differ."""
    users = group((used.target, (used.key, one.ref)) for one in comparison.revisions for used in references(one.new))
    for ref, old, new in comparison.edits("Secret"):
        had = old.get("data") or {}
        has = new.get("data") or {}
        changed = [key for key in sorted(had) if had[key] and has.get(key) and had[key] != has[key]]
        keys = [key for key in changed if _is_credential(key, has)]
        readers = [user for key, user in users.get(ref, ()) if not key or key in keys]
        if keys and readers and comparison.before.has_read("Secret", ref.namespace):
            message = f"its {listing(keys)} gets a new value; it is used by {listing(readers)}"
            reason = "If a template has generated it anew, existing data and other clients still expect the old one."
            yield harm("data", ref, message, reason)


def _other_credentials(comparison: Comparison, ref: ObjectRef, old: Container, new: Container) -> Iterator[Harm]:
    """Report a variable that is switched to a Secret or a key with another value."""
    former = dict(_secret_variables(comparison.before, old))
    for name, (origin, value) in _secret_variables(comparison.after, new):
        if name in former and former[name][0] != origin and former[name][1] != value:
            message = f"{new.title} takes {name} from {origin} instead of {former[name][0]}, and may get another value"
            yield harm("data", ref, message)


def _secret_variables(state: State, container: Container) -> Iterator[tuple[str, tuple[str, str]]]:
    for variable in container.spec.get("env") or ():
        if source := (variable.get("valueFrom") or {}).get("secretKeyRef"):
            secret = state.get("Secret", meta.namespace(container.pod), source.get("name", "")) or {}
            if value := (secret.get("data") or {}).get(source["key"]):
                yield variable["name"], (f"key {source['key']} of secret/{meta.name(secret)}", value)


def _is_credential(key: str, keys: Collection[str]) -> bool:
    """Whether a Secret's key holds a value that stored data may depend on.

    A key beside a certificate may be renewed freely. One without, such as ``master.key``, may encrypt data.
    """
    has_certificate = any(other.endswith((".pem", ".crt")) and "key" not in other for other in keys)
    is_pem = key == "tls.key" or (has_certificate and key.endswith((".key", ".pem", ".crt")))
    return not is_pem and (is_secret_name(key) or bool(re.search(r"(?i)salt|cluster.?id", key)))
