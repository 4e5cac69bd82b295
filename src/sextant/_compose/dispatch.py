"""Finds a command's project, and hands the command to the code for the form in which that project runs.

If the engine has containers from this folder under the project's name, that settles it, and nothing else is asked or
imported. Otherwise the API server tells which record is the project's, and whether it has workloads.
"""

import importlib
import inspect
import signal
from types import SimpleNamespace
from typing import Any, NamedTuple

from sextant._compose.both_forms import set_containers_aside, workloads_beside_containers
from sextant._compose.definition import load_definition
from sextant._compose.docker_host import require_this_machine
from sextant._compose.engine.project import Project, find_place, project_containers
from sextant._compose.engine.terminal import handling
from sextant._compose.errors import RefusalError
from sextant._compose.flags import check_flags
from sextant._compose.output import show
from sextant._project.errors import DevError
from sextant.foundation import exit_codes


class _Route(NamedTuple):
    """A verb's ``module:function`` in ``verbs``, and in ``workloads`` with the flags that it lacks there.

    A verb that ``creates`` containers starts the cluster. One that ``wakes`` does so only if there is a stopped one.
    Of a project that has both forms, a verb that ``ends`` services acts on both, and one that ``starts`` or creates
    any keeps only the workloads. While containers run, only ``up`` and ``watch`` do that.
    """

    containers: str = ""
    workloads: str = ""
    lacking_flags: tuple[str, ...] = ()
    creates: bool = False
    wakes: bool = False
    starts: bool = False
    ends: bool = False


_ROUTES = {
    "attach": _Route("exec:attach"),
    "build": _Route(workloads="deploying:build"),
    "commit": _Route("images:commit"),
    "cp": _Route("cp:cp", "copying:copy"),
    "create": _Route("up:up", "up:up", ("scale",), creates=True),
    "down": _Route("down:down", "removing:down", wakes=True, ends=True),
    "events": _Route("events:events"),
    "exec": _Route("exec:execute", "executing:execute", ("privileged",)),
    "export": _Route("cp:export"),
    "images": _Route("images:images"),
    "kill": _Route("signals:kill", "lifecycle:kill", ends=True),
    "logs": _Route("logs:logs", "logs:logs"),
    "ls": _Route(workloads="listing:ls"),
    "pause": _Route("signals:pause"),
    "port": _Route("listing:port", "listing:port"),
    "ps": _Route("listing:ps", "listing:ps"),
    "pull": _Route(workloads="pulling:pull"),
    "push": _Route("images:push", wakes=True),
    "restart": _Route("restart:restart", "lifecycle:restart", wakes=True, starts=True),
    "rm": _Route("rm:rm", "removing:remove", wakes=True, ends=True),
    "run": _Route("run:run", "run:run", ("label", "cap_add", "cap_drop"), creates=True),
    "scale": _Route("up:scale", creates=True),
    "start": _Route("start:start", "lifecycle:start", wakes=True, starts=True),
    "stats": _Route("stats:stats"),
    "stop": _Route("stop:stop", "lifecycle:stop", ends=True),
    "top": _Route("listing:top"),
    "unpause": _Route("signals:unpause"),
    "up": _Route("up:up", "up:up", creates=True),
    "volumes": _Route("listing:volumes"),
    "wait": _Route("events:wait"),
    "watch": _Route("watch:watch", "deploying:watch", ("no_up",), creates=True),
}


def run_command(verb: str, settings: SimpleNamespace, flags: SimpleNamespace) -> int:
    """Run a verb of ``compose``, and return its exit code."""
    require_this_machine()
    check_flags(flags)
    try:
        with handling((signal.SIGINT, signal.SIGTERM, signal.SIGHUP), _interrupt):
            code = _route(verb, Project(settings), flags)
            if verb == "build" and flags.push and not code:
                more = {"include_deps": flags.with_dependencies, "ignore_push_failures": False}
                return _route("push", Project(settings), SimpleNamespace(**vars(flags), **more))
            return code
    except KeyboardInterrupt:
        return exit_codes.INTERRUPTED


def run_handler(path: str, settings: SimpleNamespace, flags: SimpleNamespace) -> int:
    """Run a ``module:function`` of this package. A coroutine gets a ``Session``, and any other the ``settings``."""
    handler = _load(path)
    if not inspect.iscoroutinefunction(handler):
        return handler(settings, flags) or exit_codes.OK
    from sextant._compose.workloads.session import run_verb

    return run_verb(handler, settings, flags)


def _route(verb: str, project: Project, flags: SimpleNamespace) -> int:
    route = _ROUTES[verb]
    watches = getattr(flags, "watch", False)
    is_on_engine = bool(route.containers) and _runs_on_engine(project, route, flags)
    if route.ends and project.former_folder and getattr(flags, "volumes", False):
        raise RefusalError(
            "nothing is removed, as the volumes may be those of another project with this name\n"
            f"to delete them, name the project: sextant compose -p {project.name} {verb} -v"
        )
    if not is_on_engine:
        return _run_on_workloads(verb, project, flags)
    if workloads := workloads_beside_containers(project):
        return _run_on_both_forms(verb, project, flags, workloads)
    if watches and _hands_over(project, flags):
        return _run_on_workloads(verb, project, flags)
    if route.creates and project.asks_for_workloads():
        project.output.warn("this project has containers: 'down', then 'up', moves it to Kubernetes workloads")
    return _run_on_containers(verb, project, flags)


def _run_on_containers(verb: str, project: Project, flags: SimpleNamespace) -> int:
    handler = f"watch:{verb}" if getattr(flags, "watch", False) else _ROUTES[verb].containers
    return _load(f"verbs.{handler}")(project, flags) or exit_codes.OK


def _run_on_both_forms(verb: str, project: Project, flags: SimpleNamespace, workloads: list[str]) -> int:
    route = _ROUTES[verb]
    running = {one.service for one in project.containers()}
    has_active_containers = bool(project.containers(one_offs=True))
    is_up = verb in ("up", "watch") and not getattr(flags, "no_start", False)
    if (route.creates or route.starts) and (is_up or not has_active_containers):
        _require_support_of_workloads(verb, flags)
        if running and project.definition:  # whatever runs as a container goes on as a workload
            named = flags.services or project.definition.services
            if others := [name for name in sorted(running) if name not in named and project.definition.has(name)]:
                flags = SimpleNamespace(**vars(flags) | {"services": [*named, *others]})
        return _run_in_place_of_containers(verb, project, flags, are_running=bool(running))
    if route.ends:
        without_deletions = SimpleNamespace(**vars(flags) | {"volumes": False, "rmi": ""})  # containers still use those
        return _run_on_workloads(verb, project, without_deletions) or _run_on_containers(verb, project, flags)
    if has_active_containers or not route.workloads:
        project.output.warn(
            f"this project also has {', '.join(workloads)}, which this command leaves out: "
            "'up' keeps only those workloads, and 'down' removes both forms"
        )
        return _run_on_containers(verb, project, flags)
    return _run_on_workloads(verb, project, flags)


def _run_in_place_of_containers(verb: str, project: Project, flags: SimpleNamespace, *, are_running: bool) -> int:
    """Run a verb on the workloads, and remove the containers. Running ones stay until the builds have succeeded."""
    from sextant._compose.convergence.handover import hand_over

    project.output.warn("this project has both workloads and containers: the containers are removed, and volumes stay")
    if are_running:
        project.settings.hand_over = hand_over
    else:
        set_containers_aside(project)
    code = _run_on_workloads(verb, project, flags)
    if are_running and code == exit_codes.OK:  # workloads that were up to date have needed no deployment
        set_containers_aside(project)
    return code


def _run_on_workloads(verb: str, project: Project, flags: SimpleNamespace) -> int:
    _require_support_of_workloads(verb, flags)
    if getattr(flags, "watch", False):  # only this turns containers into workloads
        from sextant._compose.convergence.handover import hand_over

        project.settings.hand_over = hand_over
    if verb == "down" and project.place and project.definition:
        _prepare_move(project, flags)
    return run_handler(f"workloads.{_ROUTES[verb].workloads}", project.settings, flags)


def _prepare_move(project: Project, flags: SimpleNamespace) -> None:
    """Note what containers need to go on where the workloads end, in case the next ``up`` makes containers."""
    from sextant._compose.convergence.cluster.carrying import remember_workloads
    from sextant._compose.moves import forget_volumes

    try:
        remember_workloads(project)
        if flags.volumes:
            forget_volumes(project, list(flags.services))
    except (OSError, RefusalError) as error:  # `down` must work on a full disk, and with a damaged file
        project.output.warn(f"containers will not get the host names and anonymous volumes of the workloads: {error}")


def _require_support_of_workloads(verb: str, flags: SimpleNamespace) -> None:
    route = _ROUTES[verb]
    lacking = [f"the flag --{name.replace('_', '-')}" for name in route.lacking_flags if getattr(flags, name)]
    if not route.workloads:
        lacking = [f"the command {verb}"]
    if getattr(flags, "is_dev", False):
        lacking = ["the flag --docker"]
    if lacking:
        raise RefusalError(
            f"this project does not run on the Docker engine, so it does not support {lacking[0]}\n"
            "'up' starts a Compose file there. 'down', then 'up', moves a project of Kubernetes workloads with its data"
        )


def _hands_over(project: Project, flags: SimpleNamespace) -> bool:
    """Whether a project that belongs on the engine is watched as workloads. A note then says why."""
    from sextant._compose.overrides import chosen_services
    from sextant._compose.watching.rules import obstacle

    if getattr(flags, "no_up", False) or getattr(flags, "is_dev", False):
        return False
    assert project.definition is not None, "a verb that creates has files"
    if project.asks_for_workloads():
        reason = "it asks for them"
    elif not (reason := obstacle(project, chosen_services(project.definition, flags))):
        return False
    show(f"note: this project is watched as Kubernetes workloads, as {reason}", err=True)
    if project.containers(all=True, one_offs=True):
        change = "after the build, its containers are replaced, and their files outside volumes are set aside"
        show(f"note: {change}; 'watch --no-up' keeps the containers", err=True)
    return True


def _runs_on_engine(project: Project, route: _Route, flags: SimpleNamespace) -> bool:
    services = _named_services(flags)
    if _find_containers(project, services):
        if project.definition and route.creates:
            project.definition.require_complete(services)
        return True
    from sextant._compose.locating import locate

    return locate(project, services, creates=route.creates, wakes=route.wakes)


def _find_containers(project: Project, services: list[str]) -> bool:
    """Fill in the project, if it has containers that were made from this folder's files."""
    if not (containers := project_containers(project.layout)):
        return False
    try:
        definition = load_definition(project.choice, services)
    except DevError:  # ``locate`` reports it, unless -p names a project of other files
        return False
    if not definition or not (place := find_place(containers, definition)):
        return False
    project.definition, project.name, project.place = definition, definition.name, place
    return True


def _named_services(flags: SimpleNamespace) -> list[str]:
    given = vars(flags)
    if "destination" in given:
        from sextant._compose.archives import copied_name

        return [copied_name(flags)]
    if "assignments" in given:
        return [text.partition("=")[0] for text in flags.assignments]
    return [flags.service] if given.get("service") else list(given.get("services", ()))


def _load(path: str) -> Any:
    module, _, name = path.partition(":")
    return getattr(importlib.import_module(f"{__package__}.{module}"), name)


def _interrupt(_: int) -> None:
    raise KeyboardInterrupt
