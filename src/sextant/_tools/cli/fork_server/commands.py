"""Which command lines a worker may run. The client imports this, so it imports nothing and does not use click."""

_RESOURCE_VERBS = frozenset({"get", "describe", "logs", "wait", "api-resources", "apply", "delete"})
"""``apply`` and ``delete`` read all input, and run a credential plug-in, before their first request."""
_RESOURCE_FLAGS = frozenset({"-n", "--namespace", "--context", "--kubeconfig"})
_COMPOSE_VERBS = frozenset({"ps", "logs", "ls", "images", "port", "top", "volumes", "config"})
_COMPOSE_FLAGS = frozenset(
    {"-f", "--file", "-p", "--project-name", "--profile", "--env-file", "--project-directory", "--data-dir"}
)
_DETACHING_FLAGS = frozenset({"-d", "--detach", "--wait"})


def is_served(argv: list[str]) -> bool:
    """Whether the process with these arguments is one of the short commands."""
    name, words = argv[0].rpartition("/")[2], argv[1:]
    if name in ("sextant", "__main__.py") and _from_verb(words, _RESOURCE_FLAGS)[0] in _RESOURCE_VERBS:
        return True
    return _compose_words(argv)[0] in _COMPOSE_VERBS or is_detached_up(argv) or is_exec(argv)


def is_detached_up(argv: list[str]) -> bool:
    """Whether this is a ``compose up`` that returns. Run again after any of its steps, it does what is left."""
    verb, *words = _compose_words(argv)
    return verb == "up" and not _DETACHING_FLAGS.isdisjoint(words)


def is_exec(argv: list[str]) -> bool:
    return _compose_words(argv)[0] == "exec"


def _compose_words(argv: list[str]) -> list[str]:
    name, words = argv[0].rpartition("/")[2], argv[1:]
    if name in ("sextant", "__main__.py", "docker", "docker-compose") and words[:1] == ["compose"]:
        return _from_verb(words[1:], _COMPOSE_FLAGS)
    return _from_verb(words, _COMPOSE_FLAGS) if name == "docker-compose" else [""]


def _from_verb(words: list[str], flags: frozenset[str]) -> list[str]:
    """Drop the leading ``flags`` with their values, and ``--yes``. Without a verb, return an empty one."""
    while words and (words[0] in ("-y", "--yes") or words[0].partition("=")[0] in flags):
        words = words[2 if words[0] in flags else 1 :]
    return words or [""]
