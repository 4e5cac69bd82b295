"""The registry follows its htpasswd file."""

import bcrypt

from sextant._shared.images.registry.users import Users
from sextant._shared.images.remote.auth import Credentials


async def test_a_removed_user_is_refused_at_once_and_a_broken_file_admits_nobody(tmp_path):
    async def admitted():
        return [name for name in ("a", "bb") if await users.authenticate(Credentials(name, "secret").basic)]

    hashed = bcrypt.hashpw(b"secret", bcrypt.gensalt(4)).decode()
    file = tmp_path / "htpasswd"
    file.write_text(f"a:{hashed}")
    users = Users(file)
    assert await admitted() == ["a"]
    for text, expected in ((f"bb:{hashed}", ["bb"]), ("bb:plain", []), (f"a:{hashed}", ["a"])):
        file.write_text(text)
        assert await admitted() == expected
    file.unlink()
    assert await admitted() == []
