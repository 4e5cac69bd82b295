"""The logs of a container's earlier runs. Docker has one log for all runs; Kubernetes deletes each with its run."""

from pathlib import Path

MAX_RUNS = 100
MAX_BYTES = 10 << 20


def attempts_before(directory: Path, attempt: int) -> list[int]:
    """Return the earlier restart counts that have a log in a container's ``directory``, oldest first."""
    stems = {path.name.partition(".")[0] for path in directory.glob("*.log*")}
    return sorted(int(stem) for stem in stems if stem.isdecimal() and int(stem) < attempt)


def trim_history(directory: Path, attempt: int, max_runs: int) -> None:
    """Delete the oldest logs of the runs before ``attempt``, until the rest is within the limits."""
    size = 0
    for count, earlier in enumerate(reversed(attempts_before(directory, attempt)), 1):
        files = list(directory.glob(f"{earlier}.log*"))
        size += sum(file.stat().st_size for file in files)
        if count > max_runs or size > MAX_BYTES:
            for file in files:
                file.unlink(missing_ok=True)
