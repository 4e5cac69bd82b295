"""Keeps the files that a container writes into its sources, such as a migration, a database or an upload.

A project without a Dockerfile is written to run in its folder, but runs in a copy, which ends with its container.
``accounting`` gives each file that has changed there one outcome, and ``copier`` carries it out:

- It is *copied* to the ``folder``, where it replaces only a version that the container has had. Otherwise, or if it is
  not known to be data, it gets another name beside that file.
- It is *set aside* in one of the ``archives``, when its container ends.
- It is *disposable* by the project's ``declarations``.

A file for which that fails is *left behind*. ``application_data`` then keeps its container, unless the user objects.
All this takes file sync's supervisor. Other containers' files are only set aside: ``salvaged`` by this machine's
runtime, or else ``fetched``.

A command's changes are found by digests before and after it. For the application's own, the container lists its
*settled* versions: those of the image, of syncs and of earlier copies. The container is not trusted: it cannot write
through links, makes nothing executable, and deletes nothing.
"""

from sextant._tools.project.copy_back.copier import CopyBack, Occasion
from sextant._tools.project.copy_back.sources import Sources, copy_scope, database_digests

__all__ = ["CopyBack", "Occasion", "Sources", "copy_scope", "database_digests"]
