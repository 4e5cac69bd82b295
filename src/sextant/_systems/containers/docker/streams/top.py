"""Lists a container's processes with the machine's ``ps``, as Docker does."""

import asyncio
import re
from collections.abc import Collection

from sextant._shared.foundation.formats.jsonio import JSONObject
from sextant._shared.foundation.linux.cgroups import CgroupTree
from sextant._shared.foundation.programs import run_program
from sextant._systems.containers.docker.errors import DockerError
from sextant._systems.containers.runtime.pods.state import Container as Task
from sextant._systems.containers.runtime.system.processes import container_pids


def validate_ps_arguments(ps_arguments: str) -> None:
    for column, title in re.findall(r"\s(\S*)=\s*(PID\S*)", ps_arguments):
        if column != "pid":  # the processes would be chosen by that column
            raise DockerError(f'specifying "{column}={title}" is not allowed')


async def list_processes(cgroups: CgroupTree, task: Task, ps_arguments: str) -> JSONObject:
    pids = await asyncio.to_thread(_pids, cgroups, task)
    argv = ["ps", *ps_arguments.split()]
    try:
        outcome = await run_program(*argv, "-q" + ",".join(pids))
        if outcome.code:  # some options rule out -q
            outcome = await run_program(*argv)
    except (OSError, ValueError) as error:
        raise DockerError(f"ps: {error}") from error
    if outcome.code:
        reason = outcome.err.decode(errors="replace").partition("\n")[0]
        raise DockerError(f"ps: {reason or f'exit status {outcome.code}'}")
    return _parse_table(outcome.out.decode(errors="replace"), pids)


def _pids(cgroups: CgroupTree, task: Task) -> set[str]:
    """Return the processes of a task's cgroup or, if it has none, of its mount namespace."""
    if cgroups.exists(task.cgroups_path):
        return set(map(str, cgroups.pids(task.cgroups_path)))
    return set(map(str, container_pids(task.pid)))


def _parse_table(text: str, pids: Collection[str]) -> JSONObject:
    titles, *rows = (line.split() for line in text.split("\n"))
    if "PID" not in titles:
        raise DockerError("Couldn't find PID field in ps output")
    pid_column, last_column = titles.index("PID"), len(titles) - 1
    processes = []
    is_selected = False
    for row in rows:
        if len(row) <= pid_column:
            continue
        if row[pid_column] != "-":  # which marks a thread of the process above
            is_selected = row[pid_column] in pids
        if is_selected:
            processes.append([*row[:last_column], " ".join(row[last_column:])])
    return {"Processes": processes or None, "Titles": titles}
