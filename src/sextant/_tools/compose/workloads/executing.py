"""Runs a process in the container of a pod."""

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.kube.apimachinery import meta
from sextant._shared.kube.client.remotecommand import PROTOCOLS
from sextant._shared.kube.client.resources import PODS
from sextant._shared.kube.client.stdio.channels import ExecError, Stdio, converse
from sextant._shared.kube.kinds.projects import State
from sextant._shared.wire.http.messages import WebSocket
from sextant._tools.compose.cluster.runtime import NoContainerError
from sextant._tools.compose.cluster.session import Container, Session
from sextant._tools.compose.errors import NotRunningError, RefusalError, RunByDevError, failed_start
from sextant._tools.compose.requests import Process
from sextant._tools.compose.workloads.written_sources import copying_back


async def execute(session: Session, container: Container, process: Process) -> int:
    if process.is_privileged:
        raise RunByDevError("exec --privileged")
    if container.replica.state is not State.RUNNING:
        raise NotRunningError(container.service, 0, has_containers=True)
    env = [f"{name}={value}" for name, value in process.env.items()]
    given = {"user": process.user, "cwd": process.workdir, "env": env, "detach": process.is_detached}
    overrides = {key: value for key, value in given.items() if value}
    is_attached = not process.is_detached
    streams = stream_fields(
        has_stdin=process.has_stdin and is_attached, has_terminal=process.has_terminal and is_attached
    )
    return await run_in(session, container, {"cmd": process.command, **streams}, overrides)


def stream_fields(*, has_stdin: bool, has_terminal: bool) -> dict[str, bool]:
    return {"stdin": has_stdin, "stdout": True, "stderr": not has_terminal, "tty": has_terminal}


async def run_in(
    session: Session, container: Container, request: JSONObject, overrides: JSONObject, *, must_copy_back: bool = False
) -> int:
    """Run a CRI ``ExecRequest`` on this process's stdio, and return its exit code."""
    replica = container.replica
    has_stdin = request["stdin"]
    kubeconfigs = [session.layout.kubeconfig]
    async with copying_back(session.client, replica.pod, replica.container, kubeconfigs, is_required=must_copy_back):
        try:
            socket = await open_exec(session, container, request, overrides)
        except RefusalError as error:
            return failed_start(str(error))
        try:
            return await converse(socket, Stdio.own(passes_stdin=has_stdin), is_raw=request["tty"] and has_stdin)
        except ExecError as error:
            return failed_start(str(error))


async def open_exec(session: Session, container: Container, request: JSONObject, overrides: JSONObject) -> WebSocket:
    """Start a CRI ``ExecRequest``. On another node than the local one that takes the API, which has no overrides."""
    pod = container.replica.pod
    try:
        return await session.runtime.stream("Exec", {"containerId": container.id, **request, **overrides})
    except NoContainerError as error:
        if overrides:
            raise RefusalError(f"{container.name} does not run on this machine's first node: {error}") from error
    query = [("container", container.replica.container), *(("command", word) for word in request["cmd"])]
    query += [(name, "true") for name in ("stdin", "stdout", "stderr", "tty") if request.get(name)]
    path = PODS.path(meta.namespace(pod), meta.name(pod), "exec")
    return await session.client.websocket(path, query, subprotocols=PROTOCOLS)
