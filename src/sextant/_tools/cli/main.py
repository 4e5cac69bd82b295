"""The ``sextant`` command: a group that loads a verb's module only when the verb is used."""

import atexit
import os
import sys
from pathlib import Path
from typing import Any, NoReturn

import click

from sextant import __version__
from sextant._shared.foundation import exit_codes
from sextant._tools.cli import pace_collector
from sextant._tools.cli.conventions.groups import did_you_mean
from sextant._tools.cli.lazy import LazyGroup
from sextant._tools.cli.linux_only import PORTABLE_VERBS, check_verb, is_linux, is_windows, require_linux, way_to_linux
from sextant._tools.cli.options import global_options
from sextant._tools.cli.output import show
from sextant._tools.cli.tools import OWN_NAMES, shorten_exit

_RESOURCES = "Resources (as in kubectl)"
GROUPS: dict[str, dict[str, tuple[str, str]]] = {
    "Develop": {
        "init": ("dev:init", "Write a small Python service with its manifests."),
        "dev": ("dev:dev", "Build a folder, run it in the cluster, and follow its changes."),
        "compose": ("compose:compose", "Run a project with Docker Compose's commands."),
        "docker-host": ("docker_host:docker_host", "Print the DOCKER_HOST for Docker's own clients."),
        "pipeline": ("supply.pipeline:pipeline", "Set a project's pipeline up, start it, and follow its logs."),
    },
    "Test and rehearse": {
        "test": ("test:test", "Run any test suite against a private, simulated cluster."),
        "plan": ("plan:plan", "Rehearse a change on a copy of any cluster."),
        "whatif": ("explain:whatif", "Show where the scheduler would place pods, with more nodes or new manifests."),
    },
    "Diagnose": {
        "status": ("status:status", "Show whether the cluster is ready, and if not, why."),
        "why": ("why:why", "Explain what is wrong, and what to do about it."),
        "doctor": ("doctor:doctor", "Check this machine's prerequisites."),
        "console": ("console:console", "Open the web console."),
        "flows": ("flows:flows", "Show who calls whom, and which calls fail."),
        "changes": ("changes:changes", "Show who changed which object, and how."),
        "explain": ("explain:explain", "Show how the scheduler filters and scores each node for a pod."),
        "alerts": ("alerts:alerts", "Check that alerts reach a person."),
    },
    "Cluster": {
        "up": ("up:up", "Start the cluster on this machine."),
        "down": ("down:down", "Stop the cluster and its containers on this machine."),
        "kubeconfig": ("kubeconfig:kubeconfig", "Print the path of the cluster's kubeconfig."),
        "upgrade": ("upgrade:upgrade", "Restart the cluster on a new version; pods keep running."),
        "service": ("service:service", "Start the cluster at boot, with systemd."),
        "certs": ("certs:certs", "Check certificate expiry and rotate the cluster CA."),
        "reclaim": ("reclaim:reclaim", "Take back the files that rootless containers own."),
        "forget": ("backup:forget", "Delete the stopped cluster and everything in it."),
    },
    "Several machines": {
        "token": ("token:token", "Manage the bootstrap tokens that let nodes join."),
        "join": ("join:join", "Join this machine to a cluster, as a node or a control plane."),
        "node": ("node:node", "Remove a joined machine; stop and start further nodes."),
        "member": ("member:member", "List and remove control planes; recover a lost quorum."),
    },
    "Backups": {
        "backup": ("backup:backup", "Back up the cluster to an archive."),
        "restore": ("backup:restore", "Restore a backup into a data directory that has no cluster."),
        "snapshot": ("snapshot:snapshot", "Save the cluster under a name, and return to it."),
        "start-afresh": ("start_afresh:start_afresh", "Go on without a store or volume that is missing."),
    },
    _RESOURCES: {
        "get": ("get:get", "Show one or many resources."),
        "describe": ("describe:describe", "Show resources in detail, with their events."),
        "apply": ("apply:apply", "Apply manifests with server-side apply."),
        "delete": ("delete:delete", "Delete resources."),
        "logs": ("logs:logs", "Print the logs of containers."),
        "exec": ("exec:exec_command", "Run a command in a container."),
        "port-forward": ("port_forward:port_forward", "Forward local ports to a pod."),
        "wait": ("wait:wait", "Wait for a condition on resources."),
        "api-resources": ("api_resources:api_resources", "List the API resources that the server supports."),
    },
    "Images": {
        "image": ("image:image", "Build, push, sign and verify images; manage the node's images."),
        "registry": ("supply.registry_maintenance:registry", "Verify a registry's audit log; collect garbage."),
    },
    "Single systems": {
        "run": ("run:run", "Run one system in the foreground."),
        "store": ("store:store", "Access Sextant's store or etcd, like etcdctl."),
        "promtool": ("promtool:promtool", "Check configurations and rules, and query metrics, like promtool."),
        "telemetry": ("telemetry:telemetry", "Scaffold components for the telemetry collector."),
        "ctr": ("ctr:ctr", "List the container runtime's plug-ins, like ctr."),
        "mesh": ("mesh:mesh", "Analyze and explain the service mesh, like istioctl."),
        "crds": ("crds:crds", "Print the CRDs of bundled systems."),
        "components": ("components:components", "List the installed components."),
    },
    "Other": {
        "version": ("version:version", "Print the client and server versions."),
        "help": ("help:help_command", "Show a command's description, examples and options."),
        "completion": ("completion:completion", "Print the shell's completion script."),
    },
}
_MAIN_VERBS = (
    "init", "dev", "compose", "test", "plan", "why", "console", "up", "down", "status", "doctor", "kubeconfig", "image",
)  # fmt: skip
"""The commands that ``--help`` describes. It only names the others."""
KUBECTL_VERBS = frozenset(
    {
        "annotate", "api-versions", "attach", "auth", "autoscale", "certificate", "cluster-info", "config", "cordon",
        "cp", "create", "debug", "diff", "drain", "edit", "events", "expose", "kustomize", "label", "patch", "proxy",
        "replace", "rollout", "scale", "set", "taint", "top", "uncordon",
    }
)  # fmt: skip
"""Verbs that are passed to the real kubectl."""
_ALIASES = {
    "images": "image ls",
    "rmi": "image rm",
    "pull": "image pull",
    "build": "image build",
    "info": "status",
    "cert": "certs",
}
"""Other words for the same commands. Most are Docker's."""
_MEANT = {
    "ps": ("compose ps", "get pods"),
    "restart": ("compose restart", "up --restart"),
    "kill": ("compose kill",),
    "start": ("up --detach", "compose start"),
    "stop": ("down", "compose stop"),
    "ls": ("get TYPE", "compose ls"),
    "list": ("get TYPE", "compose ls"),
    "inspect": ("describe TYPE NAME", "get TYPE NAME -o json"),
    "pods": ("get pods",),
    "nodes": ("get nodes",),
    "cluster": ("up --detach", "status", "down"),
    "load": ("image load ARCHIVE",),
    "push": ("image push SOURCE NAME",),
    "prune": ("image prune",),
}
"""The commands that come nearest to a word of another tool."""
_QUICK_VERBS = (*GROUPS[_RESOURCES], "why", "flows", "changes", "explain", "whatif", "compose")
"""The commands that leave no file open, and so can exit without Python's teardown."""
COMMANDS = {name: entry for group in GROUPS.values() for name, entry in group.items()}


class RootGroup(LazyGroup):
    """The root command group."""

    package = "sextant._tools.cli.commands"
    sections = GROUPS
    verb = ""
    """The subcommand that was last resolved."""

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if not is_linux() and cmd_name in COMMANDS:
            if ctx.resilient_parsing and cmd_name not in PORTABLE_VERBS:
                return None
            check_verb(cmd_name)
        return super().get_command(ctx, cmd_name)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args and args[0] in KUBECTL_VERBS and not ctx.resilient_parsing:
            from sextant._tools.cli.kubectl.passthrough import run_kubectl

            run_kubectl(ctx.params, args)
        self.verb = args[0] if args else ""
        name, command, rest = super().resolve_command(ctx, args)
        self.verb = name or ""
        return name, command, rest

    def advice(self, ctx: click.Context, word: str) -> str:
        return did_you_mean(_MEANT[word]) if word in _MEANT else super().advice(ctx, word)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Write the commands before the options."""
        self.format_commands(ctx, formatter)
        click.Command.format_options(self, ctx, formatter)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        del ctx
        with formatter.section("Commands"):
            formatter.write_dl([(name, COMMANDS[name][1]) for name in _MAIN_VERBS])
        with formatter.section("More commands (see 'sextant help COMMAND')"):
            for title, commands in GROUPS.items():
                if names := [name for name in commands if name not in _MAIN_VERBS]:
                    formatter.write(_row_of_names(title, names, formatter.width))


def _row_of_names(title: str, names: list[str], width: int) -> str:
    """Wrap a group's names beside its title. Click's own tables would break a name at its hyphen."""
    import textwrap

    label = f"  {title.ljust(max(map(len, GROUPS)))}  "
    lines = textwrap.wrap(
        " ".join(names), width, initial_indent=label, subsequent_indent=" " * len(label), break_on_hyphens=False
    )
    return "\n".join(lines) + "\n"


EPILOG = (
    "The options, except --version, may come before or after a resource command. Without --kubeconfig, "
    "$KUBECONFIG is read (a list of files, merged), else ~/.kube/config, else the kubeconfig of the cluster in the "
    "default data directory. Most of kubectl's other verbs, such as scale, rollout and top, are passed to kubectl with "
    "that kubeconfig."
)


@click.group(
    cls=RootGroup,
    aliases=_ALIASES,
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110},
    epilog=EPILOG,
)
@global_options
@click.version_option(__version__, prog_name="sextant")
def cli(**_options: Any) -> None:
    """The cloud-native stack in one command.

    \b
    Examples:
      sextant dev                    run this folder in the cluster, and follow its changes
      sextant up -d                  start the cluster and leave it running
      sextant get pods -A -o wide    list every pod with its node and address
      sextant apply -f app.yaml      apply a manifest
      sextant down                   stop everything, containers too
    """


def main(arguments: list[str] | None = None) -> None:
    """Run the command line and exit with a code from ``exit_codes``.

    When called through a symbolic link named after an upstream program, it runs that drop-in replacement: ``etcd`` is
    ``sextant run etcd``.
    """
    pace_collector()
    quick_exit: list[int] = []
    is_docker = arguments is None and Path(sys.argv[0]).name == "docker" and sys.argv[1:2] != ["compose"]
    if arguments is None:
        arguments = _command_line(Path(sys.argv[0]).name, sys.argv[1:])
        atexit.register(shorten_exit, quick_exit)  # first, so that it runs last
    try:
        if "SEXTANT_CONFINE_AS" in os.environ:  # set by the supervisor; other commands do not load the table of systems
            from sextant._cluster.confinement.process import confine_as_told

            confine_as_told()
        code: Any = _run(arguments, is_docker=is_docker)
    except click.UsageError as error:
        from sextant._tools.cli.conventions.usage import usage_message

        show(usage_message(error), err=True)
        sys.exit(exit_codes.USAGE)
    except click.ClickException as error:
        show(f"error: {error.format_message()}", err=True)
        sys.exit(error.exit_code)
    except click.Abort, KeyboardInterrupt:
        sys.exit(exit_codes.INTERRUPTED)
    except BrokenPipeError:
        sys.stderr.close()
        sys.exit(exit_codes.OK)
    except Exception as error:  # noqa: BLE001 - told to the user, with the traceback if asked for
        _end_with(error, arguments)
    code = code if isinstance(code, int) else exit_codes.OK
    if is_windows() and code >= 1 << 31:  # a crashed command's status, which Python takes only as a signed number
        code -= 1 << 32
    if cli.verb in _QUICK_VERBS:
        quick_exit.append(code)
    sys.exit(code)


def _run(arguments: list[str], *, is_docker: bool) -> Any:
    if is_docker:
        require_linux("Sextant's docker")
        from sextant._tools.cli.compose.link import docker

        return docker.main(arguments, "docker", standalone_mode=False, obj=arguments)
    return cli.main(args=arguments, prog_name="sextant", standalone_mode=False)


def _command_line(name: str, words: list[str]) -> list[str]:
    """Return the arguments of ``sextant`` for an executable ``name`` that was called with ``words``."""
    if name == "docker-compose":  # the Docker CLI gives a plug-in its own arguments, the verb included
        return words if words[:1] == ["compose"] else ["compose", *words]
    return words if name == "docker" else [*_program(name), *words]


def _program(name: str) -> list[str]:
    """Return ``["run", name]`` if the executable's name is that of a drop-in program such as ``etcd``, else ``[]``."""
    if name in OWN_NAMES:
        return []
    from sextant._cluster.installed import is_program

    return ["run", name] if is_program(name) else []


def _end_with(error: Exception, arguments: list[str]) -> NoReturn:
    """Print an error in kubectl's format and exit. An unexpected error is reported as a bug."""
    import traceback

    from sextant._shared.foundation.consent import exit_code_of
    from sextant._shared.foundation.platform.terminals import has_reader_left
    from sextant._tools.cli.errors import explain

    closed_pipe = OSError if is_windows() else BrokenPipeError  # Windows reports EINVAL
    if ExceptionGroup("", [error]).split(closed_pipe)[1] is None and has_reader_left():
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())  # or Python's last flush complains
        sys.exit(exit_codes.FAILURE)
    if wants_traceback(arguments):
        traceback.print_exception(error)
    text = explain(error)
    if not (text or is_linux()) and cli.verb in COMMANDS.keys() - PORTABLE_VERBS:
        text = f"error: {error}; 'sextant {cli.verb}' is supported only on Linux: run it in {way_to_linux()}"
    show(text or f"error: unexpected {type(error).__name__}: {error} (-v shows where)", err=True)
    sys.exit(exit_code_of(error))


def wants_traceback(arguments: list[str]) -> bool:
    """Whether -v or --verbose is given; what follows ``--`` belongs to another program."""
    own = arguments[: arguments.index("--")] if "--" in arguments else arguments
    return any(word == "--verbose" or (word.startswith("-v") and set(word[1:]) == {"v"}) for word in own)
