"""The ``auth``, ``user`` and ``role`` commands: etcd's authentication and RBAC."""

import os
import sys
from collections.abc import Callable, Coroutine, Iterator, Sequence
from typing import Any

import click

from sextant._systems.etcd.engine import prefix_end
from sextant._systems.etcd.etcd_client import Permission, PermissionType
from sextant._systems.etcd.ranges import TO_THE_END
from sextant._tools.cli.commands.store.client import Client
from sextant._tools.cli.commands.store.keys import key_range
from sextant._tools.cli.commands.store.printers import Line
from sextant._tools.cli.commands.store.settings import Group, Settings

type Change = Callable[[Client], Coroutine[Any, Any, None]]


def carry_out(settings: Settings, change: Change, line: str) -> int:
    """Run ``change`` with an etcd client, print the confirmation ``line``, and return the exit code."""

    async def work(client: Client) -> None:
        await change(client)
        settings.show(client, [line])

    return settings.run(work)


# auth


@click.group(cls=Group)
def auth() -> None:
    """Enable or disable authentication.

    \b
    Examples:
      sextant store user add root && sextant store auth enable
      sextant store --user root auth status
    """


@auth.command()
@click.pass_obj
def enable(settings: Settings) -> int:
    """Enable authentication. The user root must exist, and is granted the root role.

    \b
    Examples:
      sextant store user add root && sextant store auth enable
    """

    async def work(client: Client) -> None:
        await client.auth_enable()
        click.echo("Authentication Enabled")

    return settings.run(work)


@auth.command()
@click.pass_obj
def disable(settings: Settings) -> int:
    """Disable authentication.

    \b
    Examples:
      sextant store auth disable --user root
    """

    async def work(client: Client) -> None:
        await client.auth_disable()
        click.echo("Authentication Disabled")

    return settings.run(work)


@auth.command("status")
@click.pass_obj
def auth_status(settings: Settings) -> int:
    """Print whether authentication is enabled.

    \b
    Examples:
      sextant store auth status --user root
    """

    async def work(client: Client) -> None:
        found = await client.auth_status()
        enabled = str(found.is_enabled).lower()
        settings.show(client, [f"Authentication Status: {enabled}", f"AuthRevision: {found.revision}"])

    return settings.run(work)


# users


@click.group(cls=Group)
def user() -> None:
    """Add, change and delete users.

    \b
    Examples:
      sextant store user add reader
      sextant store user grant-role reader readers
      sextant store user get reader --detail
    """


@user.command("add")
@click.argument("name", metavar="NAME[:PASSWORD]")
@click.option("--new-user-password", default="", metavar="PASSWORD", help="The password, instead of prompting for it.")
@click.option(
    "--no-password", is_flag=True, help="Create a user that authenticates only by a client certificate's common name."
)
@click.option(
    "--interactive/--no-interactive", default=True, help="Prompt for the password, or read it from standard input."
)
@click.pass_obj
def user_add(settings: Settings, name: str, new_user_password: str, no_password: bool, interactive: bool) -> int:
    """Add a user. With --new-user-password or --no-password, a colon is part of the name.

    \b
    Examples:
      sextant store user add reader
    """
    password = new_user_password
    if not password and not no_password:
        name, separator, password = name.partition(":")
        if not name:
            raise click.UsageError("empty user name is not allowed")
        if not separator:
            password = _new_password(name, interactive=interactive)
    return carry_out(
        settings, lambda client: client.user_add(name, password, no_password=no_password), f"User {name} created"
    )


def _new_password(name: str, *, interactive: bool) -> str:
    if not interactive:
        return sys.stdin.readline().strip()
    password: str = click.prompt(f"Password of {name}", hide_input=True, err=True)
    if password != click.prompt(f"Type password of {name} again for confirmation", hide_input=True, err=True):
        raise click.UsageError("given passwords are different")
    return password


@user.command("passwd")
@click.argument("name")
@click.option(
    "--interactive/--no-interactive", default=True, help="Prompt for the password, or read it from standard input."
)
@click.pass_obj
def user_passwd(settings: Settings, name: str, interactive: bool) -> int:
    """Change a user's password.

    \b
    Examples:
      sextant store user passwd reader
    """
    password = _new_password(name, interactive=interactive)
    return carry_out(settings, lambda client: client.user_change_password(name, password), "Password updated")


@user.command("delete")
@click.argument("name")
@click.pass_obj
def user_delete(settings: Settings, name: str) -> int:
    """Delete a user.

    \b
    Examples:
      sextant store user delete reader
    """
    return carry_out(settings, lambda client: client.user_delete(name), f"User {name} deleted")


@user.command("grant-role")
@click.argument("name")
@click.argument("role")
@click.pass_obj
def user_grant_role(settings: Settings, name: str, role: str) -> int:
    """Grant a role to a user.

    \b
    Examples:
      sextant store user grant-role reader readers
    """
    line = f"Role {role} is granted to user {name}"
    return carry_out(settings, lambda client: client.user_grant_role(name, role), line)


@user.command("revoke-role")
@click.argument("name")
@click.argument("role")
@click.pass_obj
def user_revoke_role(settings: Settings, name: str, role: str) -> int:
    """Revoke a role from a user.

    \b
    Examples:
      sextant store user revoke-role reader readers
    """
    line = f"Role {role} is revoked from user {name}"
    return carry_out(settings, lambda client: client.user_revoke_role(name, role), line)


@user.command("list")
@click.pass_obj
def user_list(settings: Settings) -> int:
    """List all users.

    \b
    Examples:
      sextant store user list -w json
    """

    async def work(client: Client) -> None:
        settings.show(client, await client.users())

    return settings.run(work)


@user.command("get")
@click.argument("name")
@click.option("--detail", is_flag=True, help="Also print the roles' permissions.")
@click.pass_obj
def user_get(settings: Settings, name: str, detail: bool) -> int:
    """Print a user's roles.

    \b
    Examples:
      sextant store user get reader --detail
    """

    async def work(client: Client) -> None:
        roles = await client.user_roles(name)
        if not detail:
            settings.show(client, [f"User: {name}", " ".join(["Roles:", *roles])])
            return
        click.echo(f"User: {name}")
        for role in roles:
            click.echo()
            settings.show(client, role_lines(role, await client.role_permissions(role)))

    return settings.run(work)


# roles


@click.group(cls=Group)
def role() -> None:
    """Manage roles and their permissions.

    \b
    Examples:
      sextant store role add readers
      sextant store role grant-permission readers read /public/ --prefix
      sextant store role get readers
    """


@role.command("add")
@click.argument("name")
@click.pass_obj
def role_add(settings: Settings, name: str) -> int:
    """Add a role without permissions.

    \b
    Examples:
      sextant store role add readers
    """
    return carry_out(settings, lambda client: client.role_add(name), f"Role {name} created")


@role.command("delete")
@click.argument("name")
@click.pass_obj
def role_delete(settings: Settings, name: str) -> int:
    """Delete a role and revoke it from its users.

    \b
    Examples:
      sextant store role delete readers
    """
    return carry_out(settings, lambda client: client.role_delete(name), f"Role {name} deleted")


@role.command("list")
@click.pass_obj
def role_list(settings: Settings) -> int:
    """List all roles.

    \b
    Examples:
      sextant store role list -w json
    """

    async def work(client: Client) -> None:
        settings.show(client, await client.roles())

    return settings.run(work)


@role.command("get")
@click.argument("name")
@click.pass_obj
def role_get(settings: Settings, name: str) -> int:
    """Print a role's permissions.

    \b
    Examples:
      sextant store role get readers
    """

    async def work(client: Client) -> None:
        settings.show(client, role_lines(name, await client.role_permissions(name)))

    return settings.run(work)


@role.command("grant-permission")
@click.argument("name")
@click.argument("kind", metavar="read|write|readwrite")
@click.argument("words", nargs=-1, required=True, metavar="KEY [END_KEY]")
@click.option("--prefix", is_flag=True, help="For every key that starts with KEY.")
@click.option("--from-key", is_flag=True, help="For every key from KEY on.")
@click.pass_obj
def grant_permission(settings: Settings, /, name: str, kind: str, words: tuple[str, ...], **given: bool) -> int:
    """Grant a role read or write permission on keys.

    \b
    Examples:
      sextant store role grant-permission readers read /public/ --prefix
    """
    if kind.upper() not in PermissionType.__members__:
        raise click.UsageError(f"invalid permission type: {kind} (want read, write or readwrite)")
    permission = Permission(PermissionType[kind.upper()], *permitted_range(words, **given))
    return carry_out(settings, lambda client: client.role_grant_permission(name, permission), f"Role {name} updated")


@role.command("revoke-permission")
@click.argument("name")
@click.argument("words", nargs=-1, required=True, metavar="KEY [END_KEY]")
@click.option("--prefix", is_flag=True, help="For every key that starts with KEY.")
@click.option("--from-key", is_flag=True, help="For every key from KEY on.")
@click.pass_obj
def revoke_permission(settings: Settings, /, name: str, words: tuple[str, ...], **given: bool) -> int:
    """Revoke a permission from a role. The key range must match the grant exactly.

    \b
    Examples:
      sextant store role revoke-permission readers /public/ --prefix
    """
    key, range_end = permitted_range(words, **given)
    what = f"key {words[0]}"
    if range_end:
        end = "<open ended>" if range_end == TO_THE_END else f"{os.fsdecode(range_end)})"
        what = f"range [{words[0]}, {end}"
    line = f"Permission of {what} is revoked from role {name}"
    return carry_out(settings, lambda client: client.role_revoke_permission(name, key, range_end), line)


def permitted_range(words: Sequence[str], *, prefix: bool, from_key: bool) -> tuple[bytes, bytes]:
    """Convert a permission's key arguments, ``--prefix`` and ``--from-key`` to a ``(key, range_end)`` pair."""
    key, range_end = key_range(words, prefix=prefix, from_key=from_key)
    return key or b"\0", range_end


def role_lines(name: str, permissions: Sequence[Permission]) -> Iterator[Line]:
    """Yield a role's permissions as output lines. The ``root`` role implicitly has all."""
    yield f"Role {name}"
    if name == "root" and not permissions:
        permissions = [Permission(PermissionType.READWRITE, b"", TO_THE_END)]
    for title, kind in (("KV Read:", PermissionType.READ), ("KV Write:", PermissionType.WRITE)):
        yield title
        for permission in permissions:
            if permission.type in {kind, PermissionType.READWRITE}:
                yield b"\t" + _range_text(permission.key, permission.range_end)


def _range_text(key: bytes, range_end: bytes) -> bytes:
    if not range_end:
        return key
    text = b"[%b, %b" % (key, b"<open ended>" if range_end == TO_THE_END else range_end + b")")
    return text + (b" (prefix %b)" % key if key and prefix_end(key) == range_end else b"")
