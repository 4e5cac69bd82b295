"""The fork server, which spares short commands their imports. Mercurial's ``chg`` works in the same way.

Three processes take part in a command::

    client ── socket ──> server ── fork ──> worker

- The *client* is the ``sextant`` that the user has started. It hands over its arguments, environment, folder and
  descriptors, passes on its signals, and ends as the worker ends.
- The *server* has the commands' modules imported. It only accepts and forks, so it never holds a command's data. The
  cluster's supervisor starts it when a client has missed it, and it exits when it is unused or its code is outdated.
- The *worker* checks that it is as good as a new process of this client (``fitness``), and runs the command.

If the client is not served, it runs the command itself. A worker may also *hand back* a command that turns out to need
what only the client has, and the client then runs it from the start. So only commands that can be repeated at such a
point are served (``guards``).
"""
