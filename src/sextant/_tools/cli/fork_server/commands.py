"""Which command lines a worker may run. The client imports this, so it imports nothing and does not use click."""

_RESOURCE_VERBS = frozenset({"get", "describe", "logs", "wait", "api-resources", "apply", "delete"})
"""``apply`` and ``delete`` read all input, and run a credential plug-in, before their first request."""
_RESOURCE_FLAGS = frozenset({"-n", "--namespace", "--context", "--kubeconfig"})
_COMPOSE_VERBS = frozenset({"ps", "logs", "ls", "images", "port", "top", "volumes", "config"})
_COMPOSE_FLAGS = frozenset(
    {"-f", "--file", "-p", "--project-name", "--profile", "--env-file", "--project-directory", "--data-dir"}
)
_PLAIN_UP_FLAGS = frozenset({"-d", "--detach", "--wait", "--no-deps", "--no-build", "--remove-orphans"})


def is_served(argv: list[str]) -> bool:
    """Whether the process with these arguments is one of the short commands."""
    name, words = argv[0].rpartition("/")[2], argv[1:]
    if name in ("sextant", "__main__.py") and _from_verb(words, _RESOURCE_FLAGS)[0] in _RESOURCE_VERBS:
        return True
    return _compose_words(argv)[0] in _COMPOSE_VERBS or is_plain_up(argv)


def is_plain_up(argv: list[str]) -> bool:
    """Whether this is a ``compose up -d`` that may find nothing to do. It is handed back as soon as it finds work."""
    verb, *words = _compose_words(argv)
    flags = {word for word in words if word.startswith("-")}
    return verb == "up" and flags <= _PLAIN_UP_FLAGS and not flags.isdisjoint({"-d", "--detach", "--wait"})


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
