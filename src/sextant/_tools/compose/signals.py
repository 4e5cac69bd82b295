"""The signals that end a command, and passing them on to a container instead."""

import contextlib
import itertools
import signal
from collections.abc import Callable, Iterable, Iterator

ENDING = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
_FORWARDED = (*ENDING, signal.SIGQUIT, signal.SIGUSR1, signal.SIGUSR2)


@contextlib.contextmanager
def handling(numbers: Iterable[signal.Signals], handle: Callable[[int], object]) -> Iterator[None]:
    """Handle signals during the block. Under ``nohup``, SIGHUP stays ignored."""
    with contextlib.ExitStack() as restore:
        for number in numbers:
            if number != signal.SIGHUP or signal.getsignal(number) is not signal.SIG_IGN:
                earlier = signal.signal(number, lambda received, _: handle(received))
                restore.callback(signal.signal, number, earlier)
        yield


def interrupting() -> contextlib.AbstractContextManager[None]:
    """Let each of the ``ENDING`` signals raise ``KeyboardInterrupt`` during the block."""

    def interrupt(_: int) -> None:
        raise KeyboardInterrupt

    return handling(ENDING, interrupt)


def forwarding(
    send: Callable[[signal.Signals], object], *, kills_at_third: bool = False
) -> contextlib.AbstractContextManager[None]:
    """Pass the signals that would end this process to ``send``.

    A container's first process may ignore all but SIGKILL.
    """
    endings = itertools.count(1)

    def forward(number: int) -> None:
        is_last = kills_at_third and number in ENDING and next(endings) >= 3
        send(signal.SIGKILL if is_last else signal.Signals(number))

    return handling(_FORWARDED, forward)
