"""Translates a service's volumes, bind mounts, tmpfs mounts, secrets and configs."""

import base64
import copy
import os
import posixpath
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from sextant._project.compose_file.loading import Model
from sextant._project.compose_file.syntax import byte_size
from sextant._project.containers import mount_rules as rules
from sextant._project.containers.mount_rules import MAX_FILE_BYTES
from sextant._project.errors import DevError
from sextant._project.sources.boundary import Boundary, OutsideProjectError
from sextant._project.workloads import docker_view, volumes
from sextant._project.workloads.service import Service, fill_from_image, list_in_annotation, take, unread_keys
from sextant.api import docker_annotations
from sextant.api._projects import VOLUME_ANNOTATION
from sextant.foundation.jsonio import JSONObject

_SHARED_MEMORY = "/dev/shm"  # noqa: S108 - in the container


@dataclass(frozen=True, slots=True)
class MissingMount:
    """A writable mount that the service with the key ``service`` does not get. ``target`` is empty if it is unknown."""

    service: str
    target: str
    problem: str


class Mounter:
    """Mounts what the services of one project ask for, and collects the ``objects`` that this takes.

    ``files`` are those that were copied into objects. ``bind_mounts`` has, by service key, each mounted path of this
    machine with its path in the container, and ``written`` those of the paths that containers can write.
    ``external_claims`` are the names of the claims of ``external`` volumes. A service with a mount in ``missing`` must
    not be started; that list stays empty for other clusters than the local one.
    """

    def __init__(self, model: Model, boundary: Boundary, warnings: list[str], *, is_local: bool) -> None:
        self._model, self._boundary, self._warnings, self._is_local = model, boundary, warnings, is_local
        self._owners: dict[tuple[str, str], object] = {}
        self.objects: list[JSONObject] = []
        self.files: list[Path] = []
        self.bind_mounts: dict[str, list[tuple[Path, str]]] = {}
        self.written: list[Path] = []
        self.external_claims: set[str] = set()
        self.missing: list[MissingMount] = []

    def mount_all(self, service: Service, replicas: int) -> None:
        self.bind_mounts[service.key] = []
        service.take("volumes")
        entries = {entry["target"]: (lender, entry) for lender, entry in self._entries(service, service.key)}
        service.take("volumes_from")
        sourced = [target for target, (lender, entry) in entries.items() if lender == service.key and "source" in entry]
        for target, (lender, entry) in entries.items():
            kind, read_only = entry.pop("type"), entry.pop("read_only", False)
            if not target.startswith("/") or target == "/":
                problem = f"the mount at {target!r}, which must be an absolute path other than /"
                self._leave_out(service, target, problem, read_only=read_only)
                continue
            del entry["target"]
            entry.pop("consistency", None)  # it concerns Docker for Mac alone
            if kind == "volume":
                self._volume(service, entry, target, lender, replicas, read_only=read_only)
            elif kind == "bind":
                self._bind(service, Path(entry.pop("source")), entry, target, read_only=read_only)
            elif kind == "tmpfs":
                _tmpfs(service, target, take(entry, "tmpfs.size"), read_only=read_only)
            else:
                problem = f"the mount at {target}, which has the type {kind}"
                self._leave_out(service, target, problem, read_only=read_only or kind == "image")
                continue
            service.warn_of_unread(entry, "volumes.")
        lasting = [mount for mount in _mounts(service) if mount["mountPath"] in sourced]
        self._mount_others(service)
        for mount in (mount for mount in lasting if mount not in _mounts(service)):
            problem = f"the mount at {mount['mountPath']}, where a secret or config is mounted too"
            self._leave_out(service, mount["mountPath"], problem, read_only="readOnly" in mount)

    def _mount_others(self, service: Service) -> None:
        """Mount what other keys than ``volumes`` ask for."""
        for text in service.take("tmpfs", ()):
            _short_tmpfs(service, text)
        if not _is_mounted(service, _SHARED_MEMORY) and (size := service.take("shm_size")):
            _tmpfs(service, _SHARED_MEMORY, size, read_only=False)
        for kind in ("secrets", "configs"):
            for entry in service.take(kind, ()):
                self._file(service, kind, entry)

    def _leave_out(self, service: Service, target: str, problem: str, *, read_only: bool) -> None:
        service.warn(f"ignoring {problem}")
        if not read_only:
            self._note_missing(service, target, problem)

    def _note_missing(self, service: Service, target: str, problem: str) -> None:
        if self._is_local:
            self.missing.append(MissingMount(service.key, target, problem))

    def _entries(self, service: Service, key: str) -> Iterator[tuple[str, JSONObject]]:
        """Yield the mounts of the service ``key``, each with the service that declares it. Borrowed ones come first."""
        declared = self._model.document["services"]
        for text in declared[key].get("volumes_from", ()):
            if text.partition(":")[0] not in declared:
                problem = f"volumes_from {text}, which is not a service of the project"
                self._leave_out(service, "", problem, read_only=text.endswith(":ro"))
        for lender, read_only in [*reversed(volumes.lenders_of(key, declared).items()), (key, False)]:
            for entry in declared[lender].get("volumes", ()):
                yield lender, copy.deepcopy(entry) | ({"read_only": True} if read_only else {})

    def _volume(
        self, service: Service, entry: JSONObject, target: str, lender: str, replicas: int, *, read_only: bool
    ) -> None:
        is_built, key = bool(service.source), entry.pop("source", "")
        sub_path, is_filled = take(entry, "volume.subpath") or "", not take(entry, "volume.nocopy")
        if key:
            definition = dict(self._model.document["volumes"][key])
            options = definition.get("driver_opts", {})
            if "bind" in (flags := options.get("o", "").split(",")) and options.get("device"):
                source = self._boundary.root / options["device"] / sub_path
                self._bind(service, source, entry, target, read_only=read_only or "ro" in flags)
                return
            if rules.is_stored_elsewhere(definition) and not (read_only or "ro" in flags):
                self._note_missing(service, target, rules.STORED_ELSEWHERE.format(key=key))
            full_name = definition.pop("name")
            volume = volumes.claimed_volume(volumes.object_name(full_name))
            if definition.get("external"):
                self.external_claims.add(volume["name"])
                if service.is_exact:  # a missing one is refused, so there is nothing to warn of
                    del definition["external"]
            claim = volumes.claim(volume["name"])
            if self._is_local:
                claim["metadata"]["annotations"] = {VOLUME_ANNOTATION: full_name}
            if self._add(claim, full_name):
                self._warn_of_definition(f"volume {key}", definition)
        elif is_built and not self._is_local and volumes.holds_dependencies(target):
            return  # it keeps the image's files from being hidden by a bind mount, and there is none
        else:
            prefix = f"{self._model.document['name']}-{lender}"
            volume = volumes.anonymous_volume(prefix, target, is_built=is_built, replicas=replicas)
            if "persistentVolumeClaim" in volume:
                self._add(volumes.claim(volume["name"]), (lender, target))
        volumes.add_mount(service.template, volume, target, sub_path=sub_path, read_only=read_only)
        if is_filled and self._is_local:
            fill_from_image(service.template, volume)
        elif is_filled:
            self._warnings.append("only the local cluster fills a new volume with the image's files")

    def _warn_of_definition(self, subject: str, definition: JSONObject) -> None:
        if definition.pop("external", False):
            self._warnings.append(f"{subject}: external: unless its claim exists, it starts empty")
        if definition.get("driver") == "local":
            del definition["driver"]
        if keys := list(unread_keys(definition)):
            self._warnings.append(f"{subject}: ignoring {', '.join(keys)}")

    def _add(self, obj: JSONObject, owner: object) -> bool:
        """Add an object unless it is there, and return whether it is new. ``owner`` is what it stands for."""
        key = obj["kind"], obj["metadata"]["name"]
        is_new = key not in self._owners
        if self._owners.setdefault(key, owner) != owner:
            raise DevError(f"{self._owners[key]} and {owner} would both be called {key[1]}: rename one")
        self.objects += [obj] if is_new else []
        return is_new

    def _bind(self, service: Service, source: Path, entry: JSONObject, target: str, *, read_only: bool) -> None:
        take(entry, "bind.selinux")  # the specification has it ignored where SELinux is not in use
        may_create = take(entry, "bind.create_host_path") is not False
        if self._is_local and rules.is_replaced_socket(source, self._boundary):
            if engine_socket := rules.allowed_engine_socket(self._boundary):
                source = engine_socket
            elif "," not in target:  # which separates the paths in the annotation
                docker_view.mount(service, target)
                return
        try:
            self._boundary.check(source, "the path")
        except OutsideProjectError as error:
            subject, holds_data = rules.describe_outside(source, target)
            self._leave_out(service, target, f"{subject}: {error}", read_only=read_only or not holds_data)
            return
        source = source.resolve()
        if not may_create and not os.path.lexists(source):
            raise DevError(f"service {service.key}: the source {source} of the bind mount at {target} does not exist")
        if self._is_local:
            self._share(service, source, target, read_only=read_only)
        elif source.is_file() and source.stat().st_size <= MAX_FILE_BYTES:
            name = f"{self._model.document['name']}-file-{os.path.relpath(source, self._boundary.root)}"
            name = f"{volumes.object_name(name)}-{volumes.digest(name)}"
            self._mount_content(service, _secret(name, self._read(source)), source, target, rules.mode_of(source))
            service.warn(f"{target} is a read-only copy of {source}, as bind mounts need the local cluster")
        else:
            service.warn(f"ignoring the bind mount of {source} at {target}, as bind mounts need the local cluster")

    def _share(self, service: Service, source: Path, target: str, *, read_only: bool) -> None:
        """Mount a path as a subPath of the outermost folder that is allowed, which no container can swap for a link."""
        root = rules.mount_root(source, self._boundary)
        name = volumes.PROJECT_VOLUME if root == self._boundary.root else f"host-{volumes.digest(str(root))}"
        volume = {"name": name, "hostPath": {"path": str(root)}}
        sub_path = "" if source == root else str(source.relative_to(root))
        volumes.add_mount(service.template, volume, target, sub_path=sub_path, read_only=read_only)
        self.bind_mounts[service.key].append((source, target))
        if source.is_socket():
            return  # its owner and group decide who may use it
        list_in_annotation(service.template, docker_annotations.SHARED_FOLDERS, name)
        if read_only:
            return
        self.written.append(source)
        git_target = posixpath.join(target, ".git")
        if warning := rules.git_warning(source, target, self._boundary):
            volumes.add_mount(service.template, volume, target, sub_path=sub_path, read_only=True)
            service.warn(warning)
        elif rules.has_protected_git(source, self._boundary) and not _is_mounted(service, git_target):
            inner = posixpath.join(sub_path, ".git")
            volumes.add_mount(service.template, volume, git_target, sub_path=inner, read_only=True)

    def _is_allowed(self, service: Service, path: Path, subject: str) -> bool:
        try:
            self._boundary.check(path, "the path")
        except OutsideProjectError as error:
            service.warn(f"ignoring {subject}: {error}")
            return False
        return True

    def _file(self, service: Service, kind: str, entry: JSONObject) -> None:
        """Mount one of a service's ``secrets`` or ``configs``."""
        key = entry.pop("source")
        subject, definition = f"the {kind[:-1]} {key}", dict(self._model.document[kind][key])
        target = posixpath.join("/run/secrets" if kind == "secrets" else "/", entry.pop("target", key))
        mode, full_name = rules.READABLE, definition.pop("name")
        if definition.get("external"):
            service.warn(f"ignoring {subject}, which is external")
            return
        if "file" in definition:
            path = Path(definition.pop("file"))
            if not self._is_allowed(service, path, subject):
                return
            if path.is_dir():
                self._bind(service, path, {}, target, read_only=True)
                return
            content, mode = self._read(path), rules.mode_of(path)
        elif "environment" in definition:
            if (variable := definition.pop("environment")) not in self._model.variables:
                raise DevError(f"{subject} needs the variable {variable}, which is not set")
            content = os.fsencode(self._model.variables[variable])
        else:
            content = definition.pop("content").encode()
        name = volumes.object_name(f"{full_name}-{kind[:-1]}")
        target = posixpath.normpath(target)
        if entry.keys() & {"uid", "gid"} and self._is_local:
            _take_owner(service, entry, target)
        if entry.keys() & {"uid", "gid"}:  # with the mode alone, the user for whom it is meant could not read it
            keys = [f"{kind}.{key}" for key in ("uid", "gid", "mode") if entry.pop(key, None) is not None]
            service.warn(f"ignoring {', '.join(keys)}: root owns {target}, and every user of the container can read it")
        elif "mode" in entry:
            mode = int(entry.pop("mode"), 8) & (rules.READABLE | rules.EXECUTABLE)
        obj = _secret(name, content) if kind == "secrets" else _config_map(name, content)
        self._mount_content(service, obj, full_name, target, mode)
        service.warn_of_unread(entry, f"{kind}.")
        self._warn_of_definition(subject.removeprefix("the "), definition)

    def _read(self, path: Path) -> bytes:
        self.files.append(path)
        return rules.read_mounted_file(path, self._boundary)

    def _mount_content(self, service: Service, obj: JSONObject, owner: object, target: str, mode: int) -> None:
        self._add(obj, owner)
        name = obj["metadata"]["name"]
        kind, reference = ("secret", "secretName") if obj["kind"] == "Secret" else ("configMap", "name")
        volume = {"name": _file_volume(target), kind: {reference: name, "defaultMode": mode}}
        volumes.add_mount(service.template, volume, target, sub_path="content", read_only=True)


def _file_volume(target: str) -> str:
    return f"file-{volumes.digest(target)}"


def _take_owner(service: Service, entry: JSONObject, target: str) -> None:
    """Ask the node to give a secret or config its ``uid`` and ``gid``. Unless both are numbers, they are left."""
    ids = [entry.get(key, "0") for key in ("uid", "gid")]
    if all(text.isascii() and text.isdecimal() and len(text) < 10 for text in ids):
        owner = f"{_file_volume(target)}={entry.pop('uid', '0')}:{entry.pop('gid', '0')}"
        list_in_annotation(service.template, docker_annotations.FILE_OWNERS, owner)


def _mounts(service: Service) -> list[JSONObject]:
    return list(service.container.get("volumeMounts", ()))


def _is_mounted(service: Service, target: str) -> bool:
    return any(mount["mountPath"] == target for mount in _mounts(service))


def _secret(name: str, content: bytes) -> JSONObject:
    data = {"content": base64.b64encode(content).decode()}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "data": data}


def _config_map(name: str, content: bytes) -> JSONObject:
    obj: JSONObject = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}}
    try:
        return obj | {"data": {"content": content.decode()}}
    except UnicodeDecodeError:
        return obj | {"binaryData": {"content": base64.b64encode(content).decode()}}


def _short_tmpfs(service: Service, text: str) -> None:
    target, _, rest = text.partition(":")
    options = dict(option.partition("=")[::2] for option in rest.split(",") if option)
    try:
        size = byte_size(options.pop("size", "0"))
    except ValueError as error:
        raise DevError(f"service {service.key}: tmpfs {text}: {error}") from error
    _tmpfs(service, posixpath.normpath(target), size, read_only="ro" in options)
    if others := sorted(options.keys() - {"ro", "rw", "exec"}):
        service.warn(f"ignoring the options {', '.join(others)} of the tmpfs {target}")


def _tmpfs(service: Service, target: str, size: str | None, *, read_only: bool) -> None:
    source = {"medium": "Memory"} | ({"sizeLimit": size} if int(size or 0) > 0 else {})
    volume = {"name": f"tmpfs-{volumes.digest(target)}", "emptyDir": source}
    volumes.add_mount(service.template, volume, target, read_only=read_only)
