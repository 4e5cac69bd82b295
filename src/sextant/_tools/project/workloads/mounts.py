"""Expresses a service's mounts, secrets and configs as the volumes of its pod.

A named volume becomes a claim, and a tmpfs an emptyDir in memory. A bind mount is a subPath of a hostPath, which only
the local cluster has. A secret or config is copied into a Secret or ConfigMap. A later mount replaces an earlier one at
the same path, and the order is: the mounts of ``volumes_from``, the service's own, its tmpfs mounts, and its files.
"""

import base64
import os
import posixpath
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.kinds import docker_annotations
from sextant._shared.kube.kinds.projects import VOLUME_ANNOTATION
from sextant._tools.project.compose_file.loading import Model
from sextant._tools.project.compose_file.syntax import byte_size
from sextant._tools.project.containers import mount_rules as rules
from sextant._tools.project.containers.demands import FILE_DEMANDS, FILE_HINTS
from sextant._tools.project.containers.model import FILE_FIELDS, Fields, file_target, translate_service
from sextant._tools.project.containers.mount_rules import MAX_FILE_BYTES
from sextant._tools.project.errors import ComposeWarning, DevError
from sextant._tools.project.sources.boundary import Boundary, OutsideProjectError
from sextant._tools.project.workloads import docker_view, volumes
from sextant._tools.project.workloads.service import Part, Service, fill_from_image, list_in_annotation

_SHARED_MEMORY = "/dev/shm"  # noqa: S108 - in the container


class _Mount(Part):
    """One of a service's ``Mounts``. ``owner`` is the key of the service that declares it."""

    def __init__(self, model: Fields, owner: str, *, is_read_only: bool) -> None:
        super().__init__(model)
        self.owner = owner
        self.kind: str = self.take_field("Type")
        self.target: str = self.take_field("Target")
        self.is_read_only: bool = self.take_field("ReadOnly", default=False) or is_read_only
        self.take_field("Relabel")  # the specification has it ignored where SELinux is not in use


class Mounter:
    """Mounts what the services of one project ask for, and collects the ``objects`` that this takes.

    ``files`` are those that were copied into objects. ``bind_mounts`` has, by service key, each mounted path of this
    machine with its path in the container, and ``written`` those of the paths that containers can write.
    ``external_claims`` are the names of the claims of ``external`` volumes.
    """

    def __init__(self, model: Model, boundary: Boundary, warnings: list[ComposeWarning], *, is_local: bool) -> None:
        self._model = model
        self._boundary = boundary
        self._warnings = warnings
        self._is_local = is_local
        self._owners: dict[tuple[str, str], object] = {}
        self.objects: list[JSONObject] = []
        self.files: list[Path] = []
        self.bind_mounts: dict[str, list[tuple[Path, str]]] = {}
        self.written: list[Path] = []
        self.external_claims: set[str] = set()

    def mount_all(self, service: Service, replicas: int) -> None:
        self.bind_mounts[service.key] = []
        service.take_field("HostConfig.Mounts")
        service.take_field("HostConfig.VolumesFrom")
        mounts = {mount.target: mount for mount in self._mounts_of(service)}
        for mount in mounts.values():
            self._mount(service, mount, replicas)
        with_source = [one.target for one in mounts.values() if one.owner == service.key and one.model.get("Source")]
        lasting = [mount for mount in _mounts(service) if mount["mountPath"] in with_source]
        self._mount_others(service)
        for hidden in (mount for mount in lasting if mount not in _mounts(service)):
            problem = f"the mount at {hidden['mountPath']}, where a secret or config is mounted too"
            self._refuse(service, hidden["mountPath"], problem)

    def _mount(self, service: Service, mount: _Mount, replicas: int) -> None:
        target = mount.target
        read_only = mount.is_read_only
        if not target.startswith("/") or target == "/":
            problem = f"the mount at {target!r}, which must be an absolute path other than /"
            self._refuse(service, target, problem)
            return
        if mount.kind == "volume":
            self._volume(service, mount, replicas)
        elif mount.kind == "bind":
            source = Path(mount.take_field("Source"))
            self._bind(service, source, target, read_only=read_only, may_create=_take_bind_options(mount))
        elif mount.kind == "tmpfs":
            _tmpfs(service, target, mount.take_field("TmpfsOptions.SizeBytes", 0), read_only=read_only)
            if mode := mount.take_field("TmpfsOptions.Mode"):
                _own_tmpfs(service, "volumes", target, f"0:0:{mode:o}", is_local=self._is_local)
        else:
            problem = f"the mount at {target}, which has the type {mount.kind}"
            self._refuse(service, target, problem)
            return
        service.settle_unread(mount.unread, "volumes.", mount.model.table, f"the mount at {target}")

    def _mount_others(self, service: Service) -> None:
        """Mount what other fields than ``Mounts`` ask for."""
        for target, options in service.take_field("HostConfig.Tmpfs", {}).items():
            _tmpfs_with_options(service, posixpath.normpath(target), options, is_local=self._is_local)
        if (size := service.take_field("HostConfig.ShmSize")) and not _is_mounted(service, _SHARED_MEMORY):
            _tmpfs(service, _SHARED_MEMORY, size, read_only=False)
        for kind, field in FILE_FIELDS.items():
            for file in service.take_field(field, ()):
                self._file(service, kind, Part(file))

    def _refuse(self, service: Service, target: str, problem: str, outside: Path | None = None) -> None:
        service.refuse(problem, "volumes" if target else "volumes_from", outside)

    def _mounts_of(self, service: Service) -> list[_Mount]:
        """Return the mounts that a service gets from others, and then its own."""
        declared = self._model.document["services"]
        own = translate_service(declared[service.key])
        for text in own.get("HostConfig.VolumesFrom", ()):
            if text.partition(":")[0] not in declared:
                problem = f"volumes_from {text}, which is not a service of the project"
                self._refuse(service, "", problem)
        mounts = []
        for key, is_read_only in reversed(volumes.volumes_from(service.key, declared).items()):
            theirs = translate_service(declared[key]).get("HostConfig.Mounts", ())
            mounts += [_Mount(mount, key, is_read_only=is_read_only) for mount in theirs]
        mounts += [_Mount(mount, service.key, is_read_only=False) for mount in own.get("HostConfig.Mounts", ())]
        return mounts

    def _volume(self, service: Service, mount: _Mount, replicas: int) -> None:
        target = mount.target
        read_only = mount.is_read_only
        is_built = bool(service.source)
        sub_path = mount.take_field("VolumeOptions.Subpath", "")
        is_filled = not mount.take_field("VolumeOptions.NoCopy")
        if key := mount.take_field("Source"):
            definition = dict(self._model.document["volumes"][key])
            is_writable = not read_only and "ro" not in rules.mount_flags(definition)
            if folder := rules.bound_folder(definition, self._boundary):
                may_create = _take_bind_options(mount)
                self._bind(service, folder / sub_path, target, read_only=not is_writable, may_create=may_create)
                return
            if rules.is_stored_elsewhere(definition):
                self._refuse(service, target, rules.STORED_ELSEWHERE.format(key=key))
            elif definition.get("driver_opts"):
                service.refuse(f"the driver_opts of the volume {key} at {target}: a workload lacks them", "volumes")
            full_name = definition.pop("name")
            volume = volumes.claimed_volume(volumes.object_name(full_name))
            if definition.get("external"):
                self.external_claims.add(volume["name"])
            claim = volumes.claim(volume["name"])
            if self._is_local:
                claim["metadata"]["annotations"] = {VOLUME_ANNOTATION: full_name}
            if self._add(claim, full_name) and definition.get("labels"):
                self._warnings.append(ComposeWarning(f"volume {key}: ignoring labels"))
        elif is_built and not self._is_local and volumes.holds_dependencies(target):
            return  # it keeps the image's files from being hidden by a bind mount, and there is none
        else:
            prefix = f"{self._model.document['name']}-{mount.owner}"
            volume = volumes.anonymous_volume(prefix, target, is_built=is_built, replicas=replicas)
            if "persistentVolumeClaim" in volume:
                self._add(volumes.claim(volume["name"]), (mount.owner, target))
        volumes.add_mount(service.template, volume, target, sub_path=sub_path, read_only=read_only)
        if is_filled and self._is_local:
            fill_from_image(service.template, volume)
        elif is_filled:
            self._warnings.append(ComposeWarning("only the local cluster fills a new volume with the image's files"))

    def _add(self, obj: JSONObject, owner: object) -> bool:
        """Add an object unless it is there, and return whether it is new. ``owner`` is what it stands for."""
        key = obj["kind"], obj["metadata"]["name"]
        is_new = key not in self._owners
        if self._owners.setdefault(key, owner) != owner:
            raise DevError(f"{self._owners[key]} and {owner} would both be called {key[1]}: rename one")
        if is_new:
            self.objects.append(obj)
        return is_new

    def _bind(self, service: Service, source: Path, target: str, *, read_only: bool, may_create: bool = True) -> None:
        if self._is_local and rules.is_replaced_socket(source, self._boundary):
            if engine_socket := rules.allowed_engine_socket(self._boundary):
                source = engine_socket
            elif "," not in target:  # which separates the paths in the annotation
                docker_view.mount(service, target)
                return
        try:
            self._boundary.check(source, "the path")
        except OutsideProjectError as error:
            subject, is_required = rules.describe_outside(source, target)
            if is_required:
                self._refuse(service, target, f"{subject}: {error}", outside=source.resolve())
            else:
                service.warn(f"ignoring {subject}: {error}", "volumes")
            return
        source = source.resolve()
        if not may_create and not os.path.lexists(source):
            raise DevError(f"service {service.key}: the source {source} of the bind mount at {target} does not exist")
        if self._is_local:
            self._share(service, source, target, read_only=read_only)
        elif source.is_file() and source.stat().st_size <= MAX_FILE_BYTES:
            full_name = f"{self._model.document['name']}-file-{os.path.relpath(source, self._boundary.root)}"
            name = f"{volumes.object_name(full_name)}-{volumes.digest(full_name)}"
            self._mount_content(service, _secret(name, self._read(source)), source, target, rules.mode_of(source))
            service.warn(f"{target} is a read-only copy of {source}, as bind mounts need the local cluster", "volumes")
        else:
            service.refuse(f"the bind mount of {source} at {target}: bind mounts need the local cluster", "volumes")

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
            service.warn(warning, "volumes")
        elif rules.has_protected_git(source, self._boundary) and not _is_mounted(service, git_target):
            inner = posixpath.join(sub_path, ".git")
            volumes.add_mount(service.template, volume, git_target, sub_path=inner, read_only=True)

    def _is_allowed(self, service: Service, kind: str, path: Path, subject: str) -> bool:
        try:
            self._boundary.check(path, "the path")
        except OutsideProjectError as error:
            service.refuse(f"{subject}: {error}", kind)
            return False
        return True

    def _file(self, service: Service, kind: str, file: Part) -> None:
        """Mount one of a service's ``secrets`` or ``configs``."""
        key = file.take_field("Name")
        subject = f"the {kind[:-1]} {key}"
        definition = dict(self._model.document[kind][key])
        file.take_field("Target")
        target = file_target(kind, file.model)
        mode = rules.READABLE
        full_name = definition.pop("name")
        if definition.get("external"):
            service.refuse(f"{subject}: only Swarm has external ones, so give it a file", kind)
            return
        for name in filter(definition.get, FILE_DEMANDS):
            service.refuse(f"the {name} of {subject}: only Swarm has it", kind)
        if "file" in definition:
            path = Path(definition.pop("file"))
            if not self._is_allowed(service, kind, path, subject):
                return
            if path.is_dir():
                self._bind(service, path, target, read_only=True)
                return
            content = self._read(path)
            mode = rules.mode_of(path)
        elif "environment" in definition:
            if (variable := definition.pop("environment")) not in self._model.variables:
                raise DevError(f"{subject} needs the variable {variable}, which is not set")
            content = os.fsencode(self._model.variables[variable])
        else:
            content = definition.pop("content").encode()
        name = volumes.file_object_name(kind, full_name)
        target = posixpath.normpath(target)
        self._take_owner(service, kind, file, target)
        mode = file.take_field("Mode", mode) & (rules.READABLE | rules.EXECUTABLE)
        obj = _secret(name, content) if kind == "secrets" else _config_map(name, content)
        self._mount_content(service, obj, full_name, target, mode)
        service.settle_unread(file.unread, f"{kind}.", file.model.table)
        if hints := list(filter(definition.get, FILE_HINTS)):
            self._warnings.append(ComposeWarning(f"{kind[:-1]} {key}: ignoring {', '.join(hints)}"))

    def _take_owner(self, service: Service, kind: str, file: Part, target: str) -> None:
        """Annotate the pod with the owner of a secret or config, or refuse an owner that cannot be given."""
        if not (file.model.keys_of("UID") or file.model.keys_of("GID")):
            return
        ids = [file.take_field(field, "0") for field in ("UID", "GID")]
        if not all(text.isascii() and text.isdecimal() and len(text) < 10 for text in ids):
            service.refuse(f"the owner {':'.join(ids)} of {target}: give numbers", kind)
        elif self._is_local:
            owner = f"{_file_volume(target)}={':'.join(ids)}"
            list_in_annotation(service.template, docker_annotations.FILE_OWNERS, owner)
        elif ids != ["0", "0"]:
            service.refuse(f"the owner {':'.join(ids)} of {target}: only the local cluster gives files an owner", kind)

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


def _take_bind_options(mount: _Mount) -> bool:
    """Mark a bind mount's options as read, and return whether its source may be created."""
    return bool(mount.take_field("BindOptions.CreateMountpoint", default=True))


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


def _tmpfs_with_options(service: Service, target: str, text: str, *, is_local: bool) -> None:
    options = {}
    for option in filter(None, text.split(",")):
        name, _, value = option.partition("=")
        options[name] = value
    try:
        size = int(byte_size(options.pop("size", "0")))
    except ValueError as error:
        raise DevError(f"service {service.key}: tmpfs {target}:{text}: {error}") from error
    _tmpfs(service, target, size, read_only="ro" in options)
    owner = options.pop("uid", "0"), options.pop("gid", "0"), options.pop("mode", "1777")
    _own_tmpfs(service, "tmpfs", target, ":".join(owner), is_local=is_local)
    defaults = options.keys() & {"noexec", "nosuid", "nodev"}  # Docker's own, which a plain tmpfs lacks here too
    if defaults:
        service.warn(f"ignoring the options {', '.join(sorted(defaults))} of the tmpfs {target}", "tmpfs")
    if others := sorted(options.keys() - defaults - {"ro", "rw", "exec"}):
        service.refuse(f"the options {', '.join(others)} of the tmpfs {target}: a workload lacks them", "tmpfs")


def _own_tmpfs(service: Service, key: str, target: str, owner: str, *, is_local: bool) -> None:
    """Ask the node to give the tmpfs at ``target`` its ``UID:GID:MODE``, unless an emptyDir has that anyway."""
    if not (match := docker_annotations.TMPFS_OWNER.fullmatch(owner)):
        service.refuse(f"the uid, gid or mode of the tmpfs {target}: give numbers, and the mode in octal", key)
    elif match.groups() in (("0", "0", "777"), ("0", "0", "1777")):
        return
    elif is_local:
        entry = f"{_tmpfs_volume(target)}={':'.join(match.groups())}"
        list_in_annotation(service.template, docker_annotations.TMPFS_OWNERS, entry)
    else:
        service.refuse(f"the owner or mode of the tmpfs {target}: only the local cluster sets it", key)


def _tmpfs_volume(target: str) -> str:
    return f"tmpfs-{volumes.digest(target)}"


def _tmpfs(service: Service, target: str, size: int, *, read_only: bool) -> None:
    source = {"medium": "Memory"}
    if size > 0:
        source["sizeLimit"] = str(size)
    volume = {"name": _tmpfs_volume(target), "emptyDir": source}
    volumes.add_mount(service.template, volume, target, read_only=read_only)
