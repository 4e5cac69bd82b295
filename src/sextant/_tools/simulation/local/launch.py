"""Turning a container into a command line and an environment, with namespaces or without."""

import os
import re
import socket
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from sextant._shared.foundation.formats.jsonio import JSONMapping
from sextant._shared.kube.client.kubeconfig import Kubeconfig, write
from sextant._systems.kubernetes.node.logs.termination import message_file
from sextant._systems.kubernetes.node.volumes.nested import make_nested_mount_points
from sextant._systems.kubernetes.node.volumes.sources import VolumeSourceError
from sextant._tools.simulation.local import policy
from sextant._tools.simulation.local.namespaces import Plan
from sextant._tools.simulation.local.network import LOOPBACK, PodNetwork
from sextant._tools.simulation.local.probes import probed_ports
from sextant._tools.simulation.local.programs import LocalProgram
from sextant._tools.simulation.local.volumes import Mount, container_mounts

_TERMINATION_LOG = Path("/dev/termination-log")
_TMP = Path("/tmp")  # noqa: S108 - the container's
_SERVICE_ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")


@dataclass(frozen=True, slots=True)
class Launch:
    """One start of a container. ``directory`` is new, and lies in the pod's."""

    program: LocalProgram
    pod: JSONMapping
    container: JSONMapping
    directory: Path
    warn: policy.Warn

    @property
    def _hostname(self) -> str:
        return str(self.pod["spec"].get("hostname") or self.pod["metadata"]["name"])[:63]

    def prepare(self, config: JSONMapping, network: PodNetwork, api_port: int, ca_file: Path) -> Plan:
        """Write the files for the CRI ContainerConfig ``config``, and return what to run.

        Raises:
            VolumeSourceError: a mount is not allowed.
            OSError: without namespaces, one of its ports is taken.

        """
        for name in ("home", "root"):
            (self.directory / name).mkdir(parents=True)
        wanted = {entry["key"]: entry["value"] for entry in config["envs"]}
        mounts = list(container_mounts(self.pod, self.container, wanted, self.directory, self.warn))
        command, args = config["command"], config["args"]
        if not command and args and policy.names_executable(args[0], self.container, self.program):
            self.warn(f"the first of its args, {args[0]!r}, is taken for its executable and is not passed")
            command, args = args[:1], args[1:]
        args = policy.arguments(command, args, self.warn)
        env = {"HOSTNAME": self._hostname, **policy.variables(wanted, self.warn)}
        home = {"HOME": str(self.directory / "home")}
        if network.holder is not None:
            mounts += self._termination_log(config["metadata"]["attempt"])
            return self._in_namespaces(network.holder, mounts, args, env | home)
        self.warn(
            f"user namespaces are not available ({network.obstacle}). It listens on this machine's ports, gets its "
            "identity from $KUBECONFIG, and finds these paths only through its arguments, its variables and $TMPDIR: "
            + (", ".join(str(mount.target) for mount in mounts) or "none")
        )
        self._check_ports(network)
        moved = {name: self._moved(value, mounts) for name, value in env.items() if wanted.get(name) == value}
        env = {name: value for name, value in (env | moved).items() if not name.startswith("KUBERNETES_SERVICE_")}
        files = {"KUBECONFIG": self._kubeconfig(mounts, api_port, ca_file), "TMPDIR": self._temporary_directory(mounts)}
        argv = [*self.program.argv, *(self._moved(word, mounts) for word in args)]
        return Plan(argv, env | files | home, self._working_directory({mount.target: mount.source for mount in mounts}))

    def _in_namespaces(self, holder: int, mounts: Sequence[Mount], args: list[str], env: dict[str, str]) -> Plan:
        table = [self._checked(mount) for mount in mounts]
        make_nested_mount_points(
            [{"containerPath": target, "hostPath": source} for target, source, _ in table if source],
            {mount.source for mount in mounts if mount.is_from_objects},
        )
        table.append((str(_TMP.resolve()), "", False))  # so that its temporary files go with it
        bound = {Path(target): Path(target) for target, source, _ in table if source}
        made = {path for target, _, _ in table for path in (Path(target), *Path(target).parents)}
        directory, root = self._working_directory(bound, made), (self.directory / "root").resolve()
        return Plan([*self.program.argv, *args], env, directory, holder, self._hostname, str(root), table)

    def _termination_log(self, attempt: int) -> list[Mount]:
        """Return the mount of the file from which the node reads the termination message, if it is allowed."""
        target = Path("/", self.container.get("terminationMessagePath") or _TERMINATION_LOG).resolve()
        if refusal := self._mount_refusal(target, is_from_objects=False):
            self.warn(f"its terminationMessagePath is not read: {refusal}")
            return []
        file = message_file(self.directory.parent, self.container["name"], attempt)
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch()
        return [Mount(target, file, is_read_only=False, is_from_objects=False)]

    def _mount_refusal(self, target: Path, *, is_from_objects: bool) -> str:
        return "" if target == _TERMINATION_LOG and not is_from_objects else policy.mount_refusal(target, self.program)

    def _working_directory(self, volumes: Mapping[Path, Path], made: Collection[Path] = ()) -> str:
        """Return where the process starts. ``volumes`` has their places by mount path; ``made`` leads to them."""
        if not self.container.get("workingDir"):
            return str(Path.cwd())
        wanted = Path("/", self.container["workingDir"]).resolve()
        if not all(map(policy.may_change_directory, (self.program.argv, *self.program.commands.values()))):
            reason = "a script, or a program with operands, could load code from there"
        elif volume := max(filter(wanted.is_relative_to, volumes), default=None):
            return str(volumes[volume] / wanted.relative_to(volume))
        elif wanted in made:
            return str(wanted)
        else:
            reason = "that is a directory of the image"
        self.warn(f"it runs in your working directory, not in its workingDir {wanted}: {reason}")
        return str(Path.cwd())

    def _checked(self, mount: Mount) -> tuple[str, str, bool]:
        """Return a mount for ``namespaces``. Without a source, it keeps the machine's entries and takes new ones."""
        target = mount.target.resolve()
        if not (refusal := self._mount_refusal(target, is_from_objects=mount.is_from_objects)):
            return str(target), str(mount.source), mount.is_read_only
        if mount.is_from_objects or not target.is_dir():
            raise VolumeSourceError(f"no volume is mounted at {mount.target}: {refusal}")
        self.warn(f"its volume at {mount.target} also shows this machine's files, and lasts as long as the process")
        return str(target), "", False

    def _check_ports(self, network: PodNetwork) -> None:
        """Fail if probes and webhook calls would reach another process."""
        declared = {port["containerPort"] for port in self.container.get("ports") or ()}
        for port in sorted(declared | probed_ports(self.container)):
            try:
                socket.create_server((LOOPBACK, port)).close()
            except OSError as error:
                raise OSError(f"port {port} of this machine: {os.strerror(error.errno or 0)}") from error
            network.declared_ports.add(port)

    @staticmethod
    def _moved(text: str, mounts: Sequence[Mount]) -> str:
        """Replace the paths of volumes, at the start of a value, with the places where they are."""
        sources = {str(mount.target): str(mount.source) for mount in mounts}
        targets = "|".join(map(re.escape, sorted(sources, key=len, reverse=True)))
        return re.sub(rf"(?<![^=,])({targets})(?![^/,])", lambda found: sources[found[0]], text) if sources else text

    def _temporary_directory(self, mounts: Sequence[Mount]) -> str:
        """Return a stand-in for /tmp with links to the volumes there. controller-runtime seeks certificates in it."""
        root = (self.directory / "root").resolve()
        for mount in sorted(mounts):
            parts = mount.target.parts
            link = root.joinpath(*parts[2:])
            if parts[1:2] == ("tmp",) and link != root and link.resolve() == link:
                link.parent.mkdir(parents=True, exist_ok=True)
                link.symlink_to(mount.source)
        return str(root)

    def _kubeconfig(self, mounts: Sequence[Mount], api_port: int, ca_file: Path) -> str:
        account = next((mount.source for mount in mounts if mount.target == _SERVICE_ACCOUNT), None)
        user = {"tokenFile": str(account / "token")} if account else {}
        config = Kubeconfig(
            clusters={"pod": {"server": f"https://{LOOPBACK}:{api_port}", "certificate-authority": str(ca_file)}},
            users={"pod": user},
            contexts={"pod": {"cluster": "pod", "user": "pod", "namespace": self.pod["metadata"]["namespace"]}},
            current_context="pod",
        )
        write(self.directory / "kubeconfig", config)
        return str(self.directory / "kubeconfig")
