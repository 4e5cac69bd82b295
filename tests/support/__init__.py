"""Fixtures and helpers that several test folders share."""

from tests.support.peers import activate

# Before any module of this package looks for a program.
activate()
